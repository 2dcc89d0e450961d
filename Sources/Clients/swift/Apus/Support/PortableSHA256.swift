/// SHA-256 (FIPS 180-4), for the keys of `WaitCounter`. It protects nothing, and a cryptography package would triple
/// the library's build time.
package enum PortableSHA256 {
    private static let primes = (2...311).filter { number in !(2..<number).contains { number.isMultiple(of: $0) } }

    /// The first 32 bits of the fractional part of a prime's square or cube root.
    private static func constant(prime: Int, root: Int) -> UInt32 {
        let target = UInt128(prime) << (32 * root)
        let scaled = (0..<36).reversed().reduce(UInt128(0)) { known, bit in
            let guess = known | 1 << bit
            return (root == 2 ? guess * guess : guess * guess * guess) <= target ? guess : known
        }
        return UInt32(truncatingIfNeeded: scaled)
    }

    private static let initialState = primes.prefix(8).map { constant(prime: $0, root: 2) }
    private static let roundConstants = primes.map { constant(prime: $0, root: 3) }

    package static func hexDigest(of text: String) -> String {
        var message = Array(text.utf8) + [0x80]
        message += [UInt8](repeating: 0, count: (120 - message.count % 64) % 64)
        message += withUnsafeBytes(of: UInt64(text.utf8.count * 8).bigEndian, Array.init)
        let state = stride(from: 0, to: message.count, by: 64).reduce(initialState) {
            compress($0, block: message[$1..<$1 + 64])
        }
        return state.map { String(UInt64($0) | 1 << 32, radix: 16).dropFirst() }.joined()
    }

    private static func compress(_ state: [UInt32], block: ArraySlice<UInt8>) -> [UInt32] {
        func mix(_ word: UInt32, rotations: Int...) -> UInt32 {
            rotations.reduce(0) { $0 ^ (word >> $1 | word << (32 - $1)) }
        }
        var words = stride(from: block.startIndex, to: block.endIndex, by: 4).map { start in
            block[start..<start + 4].reduce(UInt32(0)) { $0 << 8 | UInt32($1) }
        }
        for index in 16..<64 {
            let (early, late) = (words[index - 15], words[index - 2])
            let sum: UInt32 = (mix(early, rotations: 7, 18) ^ early >> 3) &+ (mix(late, rotations: 17, 19) ^ late >> 10)
            words.append(sum &+ words[index - 16] &+ words[index - 7])
        }
        var work = state
        for (word, constant) in zip(words, roundConstants) {
            let choice: UInt32 = (work[4] & work[5]) ^ (~work[4] & work[6])
            let majority: UInt32 = (work[0] & work[1]) ^ (work[2] & (work[0] ^ work[1]))
            let sum: UInt32 = work[7] &+ mix(work[4], rotations: 6, 11, 25) &+ choice &+ constant &+ word
            work[3] &+= sum
            work = [sum &+ mix(work[0], rotations: 2, 13, 22) &+ majority] + work.dropLast()
        }
        return zip(state, work).map { $0 &+ $1 }
    }
}
