import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests ordering by priority and age.
@Suite struct ReadyQueueTests {
    static func makeItem(_ id: UInt64, _ priority: Int, _ at: Int64) -> ReadyQueue.Item {
        ReadyQueue.Item(
            id: Sample.task(id), ledger: Sample.ledger, priority: Priority(priority) ?? .normal,
            enqueuedAt: Sample.instant(at), ticket: .init(run: 1, attempts: 0, changes: 0))
    }

    static func expectedSortKey(_ item: ReadyQueue.Item) -> (Int64, Int, TaskID) {
        let weight = Limits.agingWeight.nanoseconds * Int64(item.priority.rawValue - 1)
        return (item.enqueuedAt.nanoseconds - weight, -Int(item.priority.rawValue), item.id)
    }

    /// Items inserted in any order are popped as a full sort would order them: by sort key, then by priority, then by
    /// ID.
    @Test(arguments: 1...20 as ClosedRange<UInt64>) func popOrderMatchesAFullSort(seed: UInt64) {
        var random = SeededGenerator(seed: seed)
        var queue = ReadyQueue()
        var waiting: [ReadyQueue.Item] = []
        var id: UInt64 = 0
        for _ in 0..<400 {
            if waiting.isEmpty || Bool.random(using: &random) {
                id += 1
                let item = Self.makeItem(
                    id, .random(in: 1...10, using: &random), .random(in: 0...400_000, using: &random))
                queue.insert(item)
                waiting.append(item)
            } else {
                waiting.sort { Self.expectedSortKey($0) < Self.expectedSortKey($1) }
                #expect(queue.popNextItem() == waiting.removeFirst())
            }
        }
        waiting.sort { Self.expectedSortKey($0) < Self.expectedSortKey($1) }
        for item in waiting { #expect(queue.popNextItem() == item) }
        #expect(queue.popNextItem() == nil)
    }

    @Test func lowestPriorityIsOvertakenForAtMostNineAgingIntervals() {
        var queue = ReadyQueue()
        let bound = 9 * Limits.agingWeight.milliseconds
        queue.insert(Self.makeItem(1, 1, 0))
        queue.insert(Self.makeItem(2, 10, bound + 1))
        #expect(queue.head?.id == Sample.task(1))
        queue.insert(Self.makeItem(3, 10, bound - 1))
        #expect(queue.head?.id == Sample.task(3))
    }

    @Test func itemsPutBackRegainTheirOriginalOrder() {
        var queue = ReadyQueue()
        for id in 1...6 as ClosedRange<UInt64> { queue.insert(Self.makeItem(id, 5, Int64(id))) }
        let taken = [queue.popNextItem(), queue.popNextItem(), queue.popNextItem()].compactMap { $0 }
        queue.insert(Self.makeItem(7, 5, 7))
        queue.putBack([taken[0], taken[2]])
        #expect((0..<6).compactMap { _ in queue.popNextItem()?.id } == [1, 3, 4, 5, 6, 7].map(Sample.task))
    }

    @Test func itemInsertedLateIsOrderedByItsEnqueueTime() {
        var queue = ReadyQueue()
        for id in [5, 6, 7] as [UInt64] { queue.insert(Self.makeItem(id, 5, Int64(id))) }
        queue.insert(Self.makeItem(1, 5, 1))
        queue.insert(Self.makeItem(2, 5, 6))
        #expect((0..<5).compactMap { _ in queue.popNextItem()?.id } == [1, 5, 2, 6, 7].map(Sample.task))
    }
}
