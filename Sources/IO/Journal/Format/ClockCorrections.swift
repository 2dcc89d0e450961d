import ApusPrimitives

/// Corrections for journal timestamps that were taken from a wrong wall clock. The corrections are stored in the file
/// `clock`.
///
/// The journal timestamps each group of records with a clock that never jumps: the wall-clock time when the journal was
/// opened, plus the CLOCK_BOOTTIME elapsed since. If the wall clock is adjusted later, the difference is recorded as a
/// correction. The correction is added to the timestamps of all groups written since the journal was opened, when those
/// groups are read. A clock that was wrong at startup thus does not change the age of tasks at the next start.
///
/// Each line of the file is one correction: the segment and offset from which it applies, and the microseconds to add.
/// The file exists only if the clock has been adjusted.
struct ClockCorrections: Hashable, Sendable {
    static let file = "clock"
    /// The largest difference between the journal's clock and the wall clock that counts as normal drift and needs no
    /// correction. It is less than the step of a leap second.
    static let tolerance = Duration.milliseconds(500)

    private struct Correction: Hashable, Sendable {
        var from: JournalPosition
        var microseconds: Int64
    }

    /// The clock corrections, in ascending order of journal position.
    private var corrections: [Correction] = []

    /// Parses the file. A malformed file yields no corrections, so the original timestamps are used.
    init(_ bytes: [UInt8]) {
        for line in String(decoding: bytes, as: UTF8.self).split(separator: "\n") {
            let numbers = line.split(separator: " ").compactMap { Int64($0) }
            guard numbers.count == 3, let segment = UInt64(exactly: numbers[0]), let offset = Int(exactly: numbers[1])
            else {
                corrections = []
                return
            }
            addCorrection(microseconds: numbers[2], from: JournalPosition(segment: segment, offset: offset))
        }
    }

    var bytes: [UInt8] {
        Array(corrections.map { "\($0.from.segment) \($0.from.offset) \($0.microseconds)\n" }.joined().utf8)
    }

    var isEmpty: Bool { corrections.isEmpty }

    /// Records that the timestamps of all record groups at or after `position` are `microseconds` behind the correct
    /// time.
    mutating func addCorrection(microseconds: Int64, from position: JournalPosition) {
        corrections.removeAll { $0.from >= position }
        guard microseconds != corrections.last?.microseconds ?? 0 else { return }
        corrections.append(Correction(from: position, microseconds: microseconds))
    }

    /// Removes the corrections that apply only to data before `position`, which is no longer part of the journal.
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

/// The clock with which a journal timestamps the record groups that it writes.
struct JournalClock {
    private let origin: (boottime: Instant, microseconds: UInt64)
    /// The most recently recorded offset from the wall clock, in microseconds.
    private(set) var recordedOffset: Int64 = 0
    /// When the offset from the wall clock started to differ from `recordedOffset`. Nil if it does not differ.
    private var differsSince: Instant?

    init(boottime: Instant, microseconds: UInt64) { origin = (boottime, microseconds) }

    func microsecondsSince1970(at boottime: Instant) -> UInt64 {
        origin.microseconds &+ UInt64(max(0, (boottime - origin.boottime).nanoseconds) / 1000)
    }

    /// Returns how many microseconds the journal's clock is behind the wall clock, or nil if no new offset needs to be
    /// recorded.
    ///
    /// Shortly after startup, a difference is assumed to mean that the wall clock has just been corrected, so it is
    /// returned immediately. Later, the wall clock itself may be wrong, so a difference is returned only after it has
    /// persisted for `confirmationPeriod`.
    mutating func takeNewWallClockOffset(wallClockMicroseconds wall: UInt64, at boottime: Instant) -> Int64? {
        let difference = Int64(clamping: wall).subtractingReportingOverflow(
            Int64(clamping: microsecondsSince1970(at: boottime)))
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

    /// The time within which a newly booted machine is expected to set its clock.
    private static let startupPeriod = Duration.seconds(600)
    private static let confirmationPeriod = Duration.seconds(3600)
}
