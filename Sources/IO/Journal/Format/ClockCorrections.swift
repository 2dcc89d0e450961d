import ApusPrimitives

/// By how much the wall clock was wrong when groups were dated: what the file `clock` says.
///
/// A journal dates its groups by a clock that never steps: the wall clock of its opening, and CLOCK_BOOTTIME since. When the
/// wall clock is set later, the difference is written down for all groups from the opening on, and added when they are read.
/// So a machine whose clock was wrong at first does not make its tasks older, or younger, at the next start.
///
/// The file has a line for each time that counts: the segment and the offset from which on it does, and the microseconds to be
/// added. It is there only where a clock was set.
struct ClockCorrections: Hashable, Sendable {
    static let file = "clock"
    /// A smaller difference is one of clocks that run a little differently.
    static let tolerance = Duration.seconds(1)

    private struct Correction: Hashable, Sendable {
        var from: JournalPosition
        var microseconds: Int64
    }

    /// Ascending.
    private var corrections: [Correction] = []

    init() {}

    /// What cannot be read corrects nothing: ages are then as the clocks of that time had them.
    init(_ bytes: [UInt8]) {
        for line in String(decoding: bytes, as: UTF8.self).split(separator: "\n") {
            let numbers = line.split(separator: " ").compactMap { Int64($0) }
            guard numbers.count == 3, let segment = UInt64(exactly: numbers[0]), let offset = Int(exactly: numbers[1])
            else {
                corrections = []
                return
            }
            add(numbers[2], from: JournalPosition(segment: segment, offset: offset))
        }
    }

    var bytes: [UInt8] {
        Array(corrections.map { "\($0.from.segment) \($0.from.offset) \($0.microseconds)\n" }.joined().utf8)
    }

    var isEmpty: Bool { corrections.isEmpty }

    /// From `position` on groups are behind the right time by so much.
    mutating func add(_ microseconds: Int64, from position: JournalPosition) {
        corrections.removeAll { $0.from >= position }
        guard microseconds != corrections.last?.microseconds ?? 0 else { return }
        corrections.append(Correction(from: position, microseconds: microseconds))
    }

    /// What is before `position` is no part of the journal any more.
    mutating func removeCorrections(before position: JournalPosition) {
        while corrections.count > 1, corrections[1].from <= position { corrections.removeFirst() }
        if corrections.count == 1, corrections[0].microseconds == 0 { corrections = [] }
    }

    func correctedTimestamp(_ writtenAt: UInt64, at position: JournalPosition) -> UInt64 {
        let difference = corrections.last { $0.from <= position }?.microseconds ?? 0
        let (time, overflow) = Int64(clamping: writtenAt).addingReportingOverflow(difference)
        return overflow ? writtenAt : UInt64(clamping: time)
    }
}

/// The clock by which a journal dates its groups.
struct JournalClock {
    private let origin: (boottime: Instant, microseconds: UInt64)
    /// The difference that was written down last.
    private(set) var recordedOffset: Int64 = 0
    /// Since when there is another one.
    private var differsSince: Instant?

    init(boottime: Instant, microseconds: UInt64) { origin = (boottime, microseconds) }

    func microseconds(at boottime: Instant) -> UInt64 {
        origin.microseconds &+ UInt64(max(0, (boottime - origin.boottime).nanoseconds) / 1000)
    }

    /// By how much this clock is behind the one on the wall, if that has to be written down. At first it is this one that was
    /// wrong; later it may be the other, which counts only once it has lasted.
    mutating func offsetToRecord(from wall: UInt64, at boottime: Instant) -> Int64? {
        let difference = Int64(clamping: wall).subtractingReportingOverflow(Int64(clamping: microseconds(at: boottime)))
        guard !difference.overflow, case let new = difference.partialValue,
            (new - recordedOffset).magnitude > UInt64(ClockCorrections.tolerance.nanoseconds / 1000)
        else {
            differsSince = nil
            return nil
        }
        let since = differsSince ?? boottime
        differsSince = since
        guard since - origin.boottime < Self.startupPeriod || boottime - since > Self.confirmationPeriod else {
            return nil
        }
        differsSince = nil
        recordedOffset = new
        return new
    }

    /// A machine that has just been started sets its clock by then.
    private static let startupPeriod = Duration.seconds(600)
    private static let confirmationPeriod = Duration.seconds(3600)
}
