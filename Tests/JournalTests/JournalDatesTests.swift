import ApusPrimitives
import Testing

@testable import ApusJournal

/// When records are dated whose machine had a wrong clock.
@Suite struct JournalDatesTests {
    private static let day: Int64 = 86_400_000_000

    private static func dates(_ volume: MemoryVolume) throws -> [UInt64] {
        var dates: [UInt64] = []
        _ = try Journal.recover(volume, identity: owner) { item in
            if case .record(_, _, let writtenAt, _) = item { dates.append(writtenAt) }
        }
        return dates
    }

    @Test(arguments: [day, -day]) func aClockThatIsSetMakesNothingOlder(_ shift: Int64) throws {
        let first = try Bench()
        let begun = first.scheduler.microsecondsSince1970
        #expect(first.append())
        first.scheduler.advance(.seconds(10))
        first.journal.checkWallClock()
        first.scheduler.shift = shift
        first.scheduler.advance(.seconds(10))
        first.journal.checkWallClock()
        #expect(first.append())
        first.scheduler.advance(.seconds(1))
        // By the clock that is right both are as old as they are.
        let right = UInt64(Int64(begun) + shift)
        let expected = [right, right + 20_000_000]
        #expect(try Self.dates(first.volume.survivor(.everything, first.scheduler)) == expected)

        // The next process begins with the right clock, and needs no correction; what was before keeps its own.
        let second = try Bench(on: first.volume)
        #expect(second.append())
        second.scheduler.advance(.seconds(1))
        let dates = try Self.dates(second.volume.survivor(.everything, second.scheduler))
        #expect(dates == expected + [second.scheduler.microsecondsSince1970 - 1_000_000])
    }

    @Test func whatIsNoPartOfTheJournalAnyMoreIsForgotten() {
        func at(_ segment: UInt64) -> JournalPosition { JournalPosition(segment: segment, offset: 128) }
        var dates = ClockCorrections()
        dates.add(0, from: at(1))
        #expect(dates.isEmpty && dates.bytes.isEmpty)
        dates.add(5, from: at(2))
        dates.add(0, from: at(4))
        dates.add(-7, from: at(6))
        #expect(ClockCorrections(dates.bytes) == dates)
        #expect((1...6).map { dates.correctedTimestamp(100, at: at($0)) } == [100, 105, 105, 100, 100, 93])
        dates.removeCorrections(before: at(4))
        #expect((4...6).map { dates.correctedTimestamp(100, at: at($0)) } == [100, 100, 93])
        dates.add(0, from: at(6))
        dates.removeCorrections(before: at(6))
        #expect(dates.isEmpty)
        #expect(ClockCorrections(Array("2 128 5\nnonsense\n".utf8)).isEmpty)
    }
}
