import ApusPrimitives
import Testing

@testable import ApusNodeCore

@Suite struct ParentWatchersTests {
    private static let names = ["a", "b"].compactMap { NodeName($0) }
    private static func task(_ number: UInt64) -> TaskID { TaskID(high: number, low: 1 << 63) }

    @Test func watchersOfATaskAreReturnedOnce() {
        var watchers = ParentWatchers()
        #expect(!watchers.isWatched(Self.task(1)))
        for name in Self.names.reversed() { watchers.add(name, of: Self.task(1), in: LedgerID(1)) }
        #expect(watchers.isWatched(Self.task(1)))
        #expect(watchers.takeWatchers(of: Self.task(1)) == Self.names)
        #expect(watchers.takeWatchers(of: Self.task(1)).isEmpty && !watchers.isWatched(Self.task(1)))
    }

    @Test func watchersAreRemovedWithTheirLedger() {
        var watchers = ParentWatchers()
        for number in 1...3 as ClosedRange<UInt64> {
            watchers.add(Self.names[0], of: Self.task(number), in: LedgerID(UInt32(number)))
        }
        #expect(watchers.takeWatchers(exceptOfLedgers: [LedgerID(1), LedgerID(3)]) != nil)
        #expect((1...3).map { watchers.isWatched(Self.task($0)) } == [true, false, true])
        #expect(watchers.takeWatchers(exceptOfLedgers: [LedgerID(1), LedgerID(3)]) == nil)
    }

    @Test func watchedTasksAreBounded() {
        var watchers = ParentWatchers()
        for number in 1...5 as ClosedRange<UInt64> {
            watchers.add(Self.names[0], of: Self.task(number), in: LedgerID(UInt32(number % 2)), limit: 3)
        }
        watchers.add(Self.names[1], of: Self.task(2), in: LedgerID(0), limit: 3)
        #expect((1...5).map { watchers.isWatched(Self.task($0)) } == [true, true, true, false, false])
        #expect(
            watchers.takeWatchers(of: Self.task(2)) == Self.names,
            "another watcher of an already watched task uses no capacity")
    }
}
