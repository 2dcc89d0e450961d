import ApusPrimitives
import Glibc

/// Makes inputs for parsers by changing valid ones. A seed decides all of it, so what a test finds, it finds again.
///
/// `APUS_THOROUGH=1` makes 20 times as many rounds, and `APUS_SEED` names another seed.
public struct Mutator {
    /// What is accepted becomes a sample for further changes, up to so many.
    private static let mostSamples = 500
    private static let bytes: [UInt8] = [0, 1, 2, 0x0A, 0x0D, 0x20, 0x7F, 0x80, 0xBF, 0xC3, 0xF0, 0xFE, 0xFF]
    /// Numbers at the ends of their types, and characters that Swift joins with their neighbours or takes for others.
    private static let hardWords = [
        "0", "-1", "65535", "65536", "4294967296", "9223372036854775807", "-9223372036854775808",
        "18446744073709551616", "1e999", "0.0000001", "\r\n", "\u{301}", "\u{FEFF}", "\u{212A}", "\u{130}", "\u{1F600}",
    ]

    private var random: SeededGenerator
    private var samples: [[UInt8]]
    private let words: [[UInt8]]

    /// - Parameters:
    ///   - samples: valid inputs; one at least.
    ///   - words: of the language that is parsed.
    public init(_ samples: [[UInt8]], words: [String] = []) {
        random = SeededGenerator(seed: Self.setting("APUS_SEED") ?? 1)
        self.samples = samples
        self.words = (words + Self.hardWords).map { Array($0.utf8) }
    }

    public init(texts: [String], words: [String] = []) { self.init(texts.map { Array($0.utf8) }, words: words) }

    private static func setting(_ name: String) -> UInt64? { getenv(name).flatMap { UInt64(String(cString: $0)) } }

    /// How many rounds to make.
    public static func rounds(_ usual: Int) -> Int { setting("APUS_THOROUGH") == 1 ? 20 * usual : usual }

    /// Calls `isAccepted` with an input for each round.
    ///
    /// - Returns: how many it has accepted. If that is none, or all, the test has tried only one half.
    public mutating func run(_ usual: Int, _ isAccepted: ([UInt8]) throws -> Bool) async rethrows -> Int {
        var accepted = 0
        for round in 0..<Self.rounds(usual) {
            // Other tests wait for a thread, and some of them watch the clock.
            if round % 50 == 0 { await Task.yield() }
            let input = next()
            guard try isAccepted(input) else { continue }
            accepted += 1
            if samples.count < Self.mostSamples { samples.append(input) }
        }
        return accepted
    }

    /// The same for parsers of texts.
    public mutating func runTexts(_ usual: Int, _ isAccepted: (String) throws -> Bool) async rethrows -> Int {
        try await run(usual) { try isAccepted(String(decoding: $0, as: UTF8.self)) }
    }

    /// A sample with one to three changes.
    public mutating func next() -> [UInt8] { changed(samples[number(below: samples.count)]) }

    public mutating func changed(_ sample: [UInt8]) -> [UInt8] {
        var bytes = sample
        for _ in 0..<max(1, number(below: 4)) { change(&bytes) }
        return bytes
    }

    /// The bytes as a network may deliver them.
    public mutating func pieces(of bytes: [UInt8]) -> [[UInt8]] {
        let longest = [1, 3, 16, 200][number(below: 4)]
        var pieces: [[UInt8]] = []
        var rest = bytes[...]
        while !rest.isEmpty {
            let piece = rest.prefix(1 + number(below: longest))
            pieces.append(Array(piece))
            rest = rest.dropFirst(piece.count)
        }
        return pieces
    }

    public mutating func number(below limit: Int) -> Int { Int(random.next() % UInt64(limit)) }

    private mutating func change(_ bytes: inout [UInt8]) {
        guard !bytes.isEmpty else { return bytes = words[number(below: words.count)] }
        let place = number(below: bytes.count)
        let some = place..<min(bytes.count, place + 1 + number(below: 8))
        switch number(below: 10) {
        case 0: bytes[place] ^= 1 << UInt8(number(below: 8))
        case 1: bytes[place] = UInt8(number(below: 256))
        case 2: bytes[place] = Self.bytes[number(below: Self.bytes.count)]
        case 3: bytes[place] &+= number(below: 2) == 0 ? 1 : 255
        case 4: bytes.removeSubrange(some)
        case 5: bytes.insert(contentsOf: Array(bytes[some]), at: place)
        case 6: bytes.insert(contentsOf: words[number(below: words.count)], at: number(below: bytes.count + 1))
        case 7:
            let other = samples[number(below: samples.count)]
            bytes.replaceSubrange(place..., with: other.dropFirst(number(below: other.count + 1)))
        default:
            // A whole word for another one leaves the rest readable, and so reaches what lies behind the syntax.
            func isOfWord(_ byte: UInt8) -> Bool { (0x30...0x39).contains(byte) || (0x61...0x7A).contains(byte | 0x20) }
            let start = bytes[..<place].lastIndex { !isOfWord($0) }.map { $0 + 1 } ?? 0
            let end = bytes[place...].firstIndex { !isOfWord($0) } ?? bytes.count
            bytes.replaceSubrange(start..<end, with: words[number(below: words.count)])
        }
    }
}
