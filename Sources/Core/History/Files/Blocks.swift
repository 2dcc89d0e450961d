/// The block format of history and archive files. A file is a sequence of checksummed blocks, so a torn write or
/// corruption loses only the affected block.
///
///     FF C0 50 01 · length, 4 bytes · checksum, 4 bytes · body
///
/// Integers are little-endian. The first two bytes never occur in UTF-8 text, so a reader can use them to find the next
/// block.
enum Blocks {
    static let headerBytes = 12
    private static let magic: UInt32 = 0x0150_C0FF

    static func makeBlock(containing body: [UInt8]) -> [UInt8] {
        let sum = body.withUnsafeBytes(checksum)
        let header = (magic.littleEndian, UInt32(clamping: body.count).littleEndian, sum.littleEndian)
        return withUnsafeBytes(of: header) { Array($0) } + body
    }

    /// Returns the byte ranges of the bodies of all intact blocks, in file order.
    static func validBodyRanges(in file: [UInt8]) -> [Range<Int>] {
        file.withUnsafeBytes { bytes in
            func loadUInt32(at offset: Int) -> UInt32 {
                UInt32(littleEndian: bytes.loadUnaligned(fromByteOffset: offset, as: UInt32.self))
            }
            var found: [Range<Int>] = []
            var offset = 0
            while offset + headerBytes <= bytes.count {
                let body = offset + headerBytes..<offset + headerBytes + Int(loadUInt32(at: offset + 4))
                guard loadUInt32(at: offset) == magic, body.upperBound <= bytes.count,
                    checksum(UnsafeRawBufferPointer(rebasing: bytes[body])) == loadUInt32(at: offset + 8)
                else {
                    offset += 1
                    continue
                }
                found.append(body)
                offset = body.upperBound
            }
            return found
        }
    }

    /// Computes a multiplicative checksum, eight bytes at a time. Speed matters, because a search verifies every block
    /// that it reads.
    private static func checksum(_ bytes: UnsafeRawBufferPointer) -> UInt32 {
        var sum = UInt64(bytes.count) &+ 1
        var offset = 0
        while offset < bytes.count {
            let isWhole = offset + 8 <= bytes.count
            let word =
                isWhole
                ? UInt64(littleEndian: bytes.loadUnaligned(fromByteOffset: offset, as: UInt64.self))
                : UInt64(bytes[offset])
            sum = (sum ^ word) &* 0x9E37_79B9_7F4A_7C15
            sum ^= sum >> 32
            offset += isWhole ? 8 : 1
        }
        return UInt32(truncatingIfNeeded: sum)
    }
}
