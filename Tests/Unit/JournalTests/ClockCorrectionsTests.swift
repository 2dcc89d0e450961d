import ApusPrimitives
import Testing

@testable import ApusJournal

/// Tests how record timestamps are corrected when the machine's wall clock was wrong.
@Suite struct ClockCorrectionsTests {
    private static let day: Int64 = 86_400_000_000

    private static func recordTimestamps(_ volume: MemoryVolume) throws -> [UInt64] {
        var dates: [UInt64] = []
        _ = try Journal.recover(volume, identity: owner) { item in
            if case .record(_, _, let writtenAt, _) = item { dates.append(writtenAt) }
        }
        return dates
    }

    /// The smallest shift is that of a leap second.
    @Test(arguments: [day, -day, -1_000_000]) func wallClockChangeDoesNotChangeRecordAges(_ shift: Int64) throws {
        let first = try JournalFixture()
        let start = first.scheduler.microsecondsSince1970
        #expect(first.append())
        first.scheduler.advance(.seconds(10))
        first.journal.recordWallClockAdjustmentIfNeeded()
        first.scheduler.wallClockOffset = shift
        first.scheduler.advance(.seconds(10))
        first.journal.recordWallClockAdjustmentIfNeeded()
        #expect(first.append())
        first.scheduler.advance(.seconds(1))
        // Measured by the corrected clock, both records have their true age.
        let correctedStart = UInt64(Int64(start) + shift)
        let expected = [correctedStart, correctedStart + 20_000_000]
        #expect(try Self.recordTimestamps(first.volume.afterCrash(.everything, first.scheduler)) == expected)

        // The next process starts with the correct clock and needs no correction. Earlier records keep their
        // corrections.
        let second = try JournalFixture(on: first.volume)
        #expect(second.append())
        second.scheduler.advance(.seconds(1))
        let dates = try Self.recordTimestamps(second.volume.afterCrash(.everything, second.scheduler))
        #expect(dates == expected + [second.scheduler.microsecondsSince1970 - 1_000_000])
    }

    @Test func correctionsForRemovedSegmentsAreDropped() {
        func segmentStart(_ segment: UInt64) -> JournalPosition { JournalPosition(segment: segment, offset: 128) }
        var dates = ClockCorrections([])
        dates.addCorrection(microseconds: 0, from: segmentStart(1))
        #expect(dates.isEmpty && dates.bytes.isEmpty)
        dates.addCorrection(microseconds: 5, from: segmentStart(2))
        dates.addCorrection(microseconds: 0, from: segmentStart(4))
        dates.addCorrection(microseconds: -7, from: segmentStart(6))
        #expect(ClockCorrections(dates.bytes) == dates)
        #expect((1...6).map { dates.correctedTimestamp(100, at: segmentStart($0)) } == [100, 105, 105, 100, 100, 93])
        dates.removeCorrections(before: segmentStart(4))
        #expect((4...6).map { dates.correctedTimestamp(100, at: segmentStart($0)) } == [100, 100, 93])
        dates.addCorrection(microseconds: 0, from: segmentStart(6))
        dates.removeCorrections(before: segmentStart(6))
        #expect(dates.isEmpty)
        #expect(ClockCorrections(Array("2 128 5\nnonsense\n".utf8)).isEmpty)
    }
}
