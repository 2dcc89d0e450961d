/// Identifies a ledger. Views assign the numbers, and a cluster never reuses one.
public struct LedgerID: Hashable, Comparable, Sendable, CustomStringConvertible {
    public let rawValue: UInt32

    public init(_ rawValue: UInt32) { self.rawValue = rawValue }

    public static func < (a: LedgerID, b: LedgerID) -> Bool { a.rawValue < b.rawValue }
    public var description: String { "L\(rawValue)" }
}

/// A counter that increases whenever a ledger gets a new primary process. A replica that has seen a term rejects
/// entries from lower terms.
public struct Term: Hashable, Comparable, Sendable, CustomStringConvertible {
    public let rawValue: UInt64

    public init(_ rawValue: UInt64) { self.rawValue = rawValue }

    public static let first = Term(1)
    public var next: Term { Term(rawValue &+ 1) }
    public static func < (a: Term, b: Term) -> Bool { a.rawValue < b.rawValue }
    public var description: String { String(rawValue) }
}

/// The ID of a task: a version 7 UUID (RFC 9562, section 5.7).
///
/// The ID has 48 bits of milliseconds since 1970, then a 12-bit fraction of a millisecond (method 3 of section 6.2,
/// which allows 4,096 IDs per millisecond without running ahead of the clock), then a random part. The upper 20 bits of
/// the random part are the tag of the ledger that accepted the task. The tag is only a hint for which node to query
/// first, and does not determine the owner.
public struct TaskID: Hashable, Comparable, Sendable, CustomStringConvertible {
    public let high: UInt64
    public let low: UInt64

    public init(high: UInt64, low: UInt64) {
        self.high = high
        self.low = low
    }

    /// Derives the ID of a follow-up task, such as a webhook delivery, that is created when one run of `task` finishes.
    /// Every node derives the same ID. The ID contains the time `endedAt` and the tag of `ledger`, or else that of `task`.
    public init(after task: TaskID, run: UInt32, endedAt: Timestamp, in ledger: LedgerID? = nil) {
        let tag = ledger.map(Self.tag(of:)) ?? task.ledgerTag
        var hash = SeededGenerator(seed: task.high ^ task.low &* 0x9E37_79B9_7F4A_7C15 &+ UInt64(run))
        let milliseconds = UInt64(max(0, endedAt.milliseconds)) & (1 << 48 - 1)
        high = milliseconds << 16 | 0x7000 | hash.next() & 0xFFF
        low = 1 << 63 | UInt64(tag) << Self.tagShift | hash.next() & (1 << Self.tagShift - 1)
    }

    static let tagBits: UInt64 = 20
    static let tagShift: UInt64 = 62 - tagBits

    /// The ID's time in units of 1/4096 ms since 1970, the unit that `TaskIDGenerator` counts in.
    public var ticks: UInt64 { (high >> 16) << 12 | high & 0xFFF }

    /// Returns this ID, with its time advanced if necessary to be later than that of `other`.
    public func advanced(past other: TaskID) -> TaskID {
        guard ticks <= other.ticks else { return self }
        let next = other.ticks &+ 1
        return TaskID(high: (next >> 12) << 16 | 0x7000 | next & 0xFFF, low: low)
    }

    /// The time at which the ID was generated, by the clock of the generating node.
    public var createdAt: Timestamp { Timestamp(milliseconds: Int64(high >> 16)) }

    /// The lower 20 bits of the number of the ledger that accepted the task.
    public var ledgerTag: UInt32 { UInt32(low >> Self.tagShift & (1 << Self.tagBits - 1)) }

    public static func tag(of ledger: LedgerID) -> UInt32 { ledger.rawValue & (1 << UInt32(tagBits) - 1) }

    public static func < (a: TaskID, b: TaskID) -> Bool { (a.high, a.low) < (b.high, b.low) }

    @inlinable public func hash(into hasher: inout Hasher) { hasher.combine(high ^ low) }

    /// The hash that sets and dictionaries use. Every task passes through a dozen tables, so this replaces SipHash with
    /// one multiplication. The table's secret seed enters both factors, so that a client cannot choose colliding IDs.
    // swift-format-ignore: NoLeadingUnderscores
    @inlinable public func _rawHashValue(seed: Int) -> Int {
        let secret = UInt64(truncatingIfNeeded: seed) &* 0x9E37_79B9_7F4A_7C15
        let product = (high ^ secret ^ 0xA076_1D64_78BD_642F).multipliedFullWidth(by: low ^ secret.byteSwapped)
        return Int(truncatingIfNeeded: product.high ^ product.low)
    }

    /// The ID in lowercase 8-4-4-4-12 form.
    public var description: String {
        String(unsafeUninitializedCapacity: Self.textLength) { text in
            writeUUIDString(to: text)
            return Self.textLength
        }
    }

    static let textLength = 36

    /// Writes the ID in lowercase 8-4-4-4-12 form to the first `textLength` bytes of `text`. Writes the bytes directly
    /// for speed, because each task's ID is formatted several times.
    func writeUUIDString(to text: UnsafeMutableBufferPointer<UInt8>) {
        var position = 0
        for digit in UInt64(0)..<32 {
            if digit == 8 || digit == 12 || digit == 16 || digit == 20 {
                text[position] = UInt8(ascii: "-")
                position += 1
            }
            let half = digit < 16 ? high : low
            text[position] = hexadecimalDigit(UInt8(truncatingIfNeeded: half >> (60 - 4 * (digit & 15)) & 0xF))
            position += 1
        }
    }

    /// Parses any UUID in 8-4-4-4-12 form, in upper or lower case. Returns nil for other input.
    @inlinable public init?(_ text: some StringProtocol) {
        var text = String(text)
        guard let id = text.withUTF8(TaskID.init(utf8:)) else { return nil }
        self = id
    }

    /// Not generic, because other modules would call an unspecialized version for every idempotency key and lease.
    public init?(utf8: UnsafeBufferPointer<UInt8>) {
        let dash = UInt8(ascii: "-")
        guard utf8.count == Self.textLength, utf8[8] == dash, utf8[13] == dash, utf8[18] == dash, utf8[23] == dash
        else { return nil }
        // Digits and letters alternate at random, so a branch for each would often be mispredicted.
        var invalid: UInt8 = 0
        func parse(_ range: Range<Int>, after start: UInt64 = 0) -> UInt64 {
            range.reduce(start) { value, position in
                let byte = utf8[position]
                invalid |= (byte &- 0x30 < 10 ? 0 : 1) & ((byte | 0x20) &- 0x61 < 6 ? 0 : 1)
                return value << 4 | UInt64(byte & 0xF &+ 9 &* (byte >> 6))
            }
        }
        self.init(
            high: parse(14..<18, after: parse(9..<13, after: parse(0..<8))), low: parse(24..<36, after: parse(19..<23)))
        guard invalid == 0 else { return nil }
    }
}

/// Generates task IDs that are unique and ascending within one process. Each ID's time is `max(last + 1, now)`.
public struct TaskIDGenerator: Sendable {
    private var lastTicks: UInt64 = 0
    private var random: SeededGenerator

    public init(seed: UInt64) { random = SeededGenerator(seed: seed) }

    /// Returns a new ID for a task that `ledger` accepts.
    ///
    /// - Parameter microsecondsSinceEpoch: The current wall-clock time.
    public mutating func nextID(for ledger: LedgerID, microsecondsSinceEpoch: UInt64) -> TaskID {
        let now = ((microsecondsSinceEpoch / 1000) << 12) | ((microsecondsSinceEpoch % 1000) * 4096 / 1000)
        lastTicks = max(lastTicks &+ 1, now)
        let high = (lastTicks >> 12) << 16 | 0x7000 | lastTicks & 0xFFF
        let tag = UInt64(TaskID.tag(of: ledger)) << TaskID.tagShift
        let low = 1 << 63 | tag | random.next() & (1 << TaskID.tagShift - 1)
        return TaskID(high: high, low: low)
    }
}

/// Identifies and orders the attempts of a task. Handlers receive the token so that external systems can reject older
/// attempts.
///
/// Tokens compare by run, then term, then attempt. A manual retry increases the run, and a failover increases the term.
/// A greater token of a task was therefore always granted later, even if the two granting nodes never communicated.
public struct FencingToken: Hashable, Comparable, Sendable, CustomStringConvertible {
    public let run: UInt32
    public let term: Term
    public let attempt: UInt32

    public init(run: UInt32, term: Term, attempt: UInt32) {
        self.run = run
        self.term = term
        self.attempt = attempt
    }

    public static func < (a: FencingToken, b: FencingToken) -> Bool {
        (a.run, a.term, a.attempt) < (b.run, b.term, b.attempt)
    }
    public var description: String { "\(run).\(term).\(attempt)" }
}
