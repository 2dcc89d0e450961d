/// A deterministic random number generator for state machines: xoshiro256** (Blackman and Vigna, 2018), seeded through
/// SplitMix64.
///
/// Each state machine has its own generator, so the same seed and events produce the same effects. Production code
/// seeds it from system entropy. The generator is not cryptographically secure.
public struct SeededGenerator: RandomNumberGenerator, Sendable {
    private var a, b, c, d: UInt64

    public init(seed: UInt64) {
        var state = seed
        func next() -> UInt64 {
            state &+= 0x9E37_79B9_7F4A_7C15
            var z = state
            z = (z ^ (z >> 30)) &* 0xBF58_476D_1CE4_E5B9
            z = (z ^ (z >> 27)) &* 0x94D0_49BB_1331_11EB
            return z ^ (z >> 31)
        }
        a = next()
        b = next()
        c = next()
        d = next()
    }

    public mutating func next() -> UInt64 {
        func rotateLeft(_ value: UInt64, by bitCount: UInt64) -> UInt64 {
            (value << bitCount) | (value >> (64 - bitCount))
        }
        let result = rotateLeft(b &* 5, by: 7) &* 9
        let t = b << 17
        c ^= a
        d ^= b
        b ^= c
        a ^= d
        c ^= t
        d = rotateLeft(d, by: 45)
        return result
    }

    /// Returns a new generator whose output is independent of this generator's later output.
    public mutating func makeIndependentGenerator() -> SeededGenerator { SeededGenerator(seed: next()) }
}
