import ApusPrimitives
import Glibc

/// A fuzzer that generates parser inputs by mutating valid samples. The seed determines every input, so failures are
/// reproducible.
///
/// `APUS_THOROUGH=1` runs 20 times as many rounds, and `APUS_SEED` sets the seed.
public struct Mutator {
    /// The maximum corpus size. Accepted inputs become samples for further mutation until the corpus is full.
    private static let maxSamples = 500
    private static let boundaryBytes: [UInt8] = [0, 1, 2, 0x0A, 0x0D, 0x20, 0x7F, 0x80, 0xBF, 0xC3, 0xF0, 0xFE, 0xFF]
    /// Numbers at the limits of integer types, and characters that Swift combines with adjacent ones or treats as equal
    /// to others.
    private static let edgeCaseWords = [
        "0", "-1", "65535", "65536", "4294967296", "9223372036854775807", "-9223372036854775808",
        "18446744073709551616", "1e999", "0.0000001", "\r\n", "\u{301}", "\u{FEFF}", "\u{212A}", "\u{130}", "\u{1F600}",
    ]

    private var random: SeededGenerator
    private var samples: [[UInt8]]
    private let words: [[UInt8]]

    /// - Parameters:
    ///   - samples: Valid inputs. At least one is required.
    ///   - words: Tokens of the parsed language, which mutations insert.
    public init(_ samples: [[UInt8]], words: [String] = []) {
        random = SeededGenerator(seed: Self.environmentValue("APUS_SEED") ?? 1)
        self.samples = samples
        self.words = (words + Self.edgeCaseWords).map { Array($0.utf8) }
    }

    public init(texts: [String], words: [String] = []) { self.init(texts.map { Array($0.utf8) }, words: words) }

    private static func environmentValue(_ name: String) -> UInt64? {
        getenv(name).flatMap { UInt64(String(cString: $0)) }
    }

    /// Returns the number of rounds to run: `defaultRounds`, or 20 times as many with `APUS_THOROUGH=1`.
    public static func rounds(_ defaultRounds: Int) -> Int {
        environmentValue("APUS_THOROUGH") == 1 ? 20 * defaultRounds : defaultRounds
    }

    /// Calls `isAccepted` with one mutated input per round.
    ///
    /// - Returns: The number of accepted inputs. If none or all were accepted, the test covered only one of the two
    ///   outcomes.
    public mutating func run(_ defaultRounds: Int, _ isAccepted: ([UInt8]) throws -> Bool) async rethrows -> Int {
        var accepted = 0
        for round in 0..<Self.rounds(defaultRounds) {
            // Yield the thread to other tests, some of which are timing-sensitive.
            if round % 50 == 0 { await Task.yield() }
            let input = next()
            guard try isAccepted(input) else { continue }
            accepted += 1
            if samples.count < Self.maxSamples { samples.append(input) }
        }
        return accepted
    }

    /// Calls `isAccepted` with one mutated input per round, decoded as UTF-8, and returns the number of accepted
    /// inputs.
    public mutating func runTexts(_ defaultRounds: Int, _ isAccepted: (String) throws -> Bool) async rethrows -> Int {
        try await run(defaultRounds) { try isAccepted(String(decoding: $0, as: UTF8.self)) }
    }

    /// Returns a random sample with one to three mutations.
    public mutating func next() -> [UInt8] { mutated(samples[randomInt(below: samples.count)]) }

    public mutating func mutated(_ sample: [UInt8]) -> [UInt8] {
        var bytes = sample
        for _ in 0..<max(1, randomInt(below: 4)) { mutate(&bytes) }
        return bytes
    }

    /// Splits the bytes into chunks of random size, as a network may deliver them.
    public mutating func randomChunks(of bytes: [UInt8]) -> [[UInt8]] {
        let maxChunkBytes = [1, 3, 16, 200][randomInt(below: 4)]
        var chunks: [[UInt8]] = []
        var remaining = bytes[...]
        while !remaining.isEmpty {
            let chunk = remaining.prefix(1 + randomInt(below: maxChunkBytes))
            chunks.append(Array(chunk))
            remaining = remaining.dropFirst(chunk.count)
        }
        return chunks
    }

    public mutating func randomInt(below limit: Int) -> Int { Int(random.next() % UInt64(limit)) }

    private mutating func mutate(_ bytes: inout [UInt8]) {
        guard !bytes.isEmpty else { return bytes = words[randomInt(below: words.count)] }
        let index = randomInt(below: bytes.count)
        let range = index..<min(bytes.count, index + 1 + randomInt(below: 8))
        switch randomInt(below: 10) {
        case 0: bytes[index] ^= 1 << UInt8(randomInt(below: 8))
        case 1: bytes[index] = UInt8(randomInt(below: 256))
        case 2: bytes[index] = Self.boundaryBytes[randomInt(below: Self.boundaryBytes.count)]
        case 3: bytes[index] &+= randomInt(below: 2) == 0 ? 1 : 255
        case 4: bytes.removeSubrange(range)
        case 5: bytes.insert(contentsOf: Array(bytes[range]), at: index)
        case 6: bytes.insert(contentsOf: words[randomInt(below: words.count)], at: randomInt(below: bytes.count + 1))
        case 7:
            let other = samples[randomInt(below: samples.count)]
            bytes.replaceSubrange(index..., with: other.dropFirst(randomInt(below: other.count + 1)))
        default:
            // Replacing a whole word keeps the input well-formed, so that it reaches the checks behind the syntax.
            func isAlphanumeric(_ byte: UInt8) -> Bool {
                (0x30...0x39).contains(byte) || (0x61...0x7A).contains(byte | 0x20)
            }
            let start = bytes[..<index].lastIndex { !isAlphanumeric($0) }.map { $0 + 1 } ?? 0
            let end = bytes[index...].firstIndex { !isAlphanumeric($0) } ?? bytes.count
            bytes.replaceSubrange(start..<end, with: words[randomInt(below: words.count)])
        }
    }
}
