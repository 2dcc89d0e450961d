import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests that consumers with different task type and queue filters share one global order.
@Suite struct ReadyQueueFilterTests {
    private static func makeItem(
        _ id: UInt64, _ type: String, key: String = "", queue: String = "default", priority: Int = 5
    ) -> ReadyQueue.Item {
        ReadyQueue.Item(
            id: Sample.task(id), ledger: Sample.ledger, priority: Priority(priority) ?? .normal,
            enqueuedAt: Sample.instant(Int64(id)), ticket: .init(run: 1, attempts: 0, changes: 0), queue: queue,
            fairnessKey: key, type: type)
    }

    private static func makeQueue(_ items: [ReadyQueue.Item]) -> ReadyQueue {
        items.reduce(into: ReadyQueue()) { $0.insert($1) }
    }

    private static func popItems(
        _ count: Int, of types: NameSet, in queues: NameSet = [], _ queue: inout ReadyQueue
    ) -> [ReadyQueue.Item] {
        (0..<count).compactMap { _ in queue.popNextItem(matching: queue.makeFilter(ofTypes: types, inQueues: queues)) }
    }

    @Test func fairnessKeysAlternateAcrossTaskTypes() {
        var queue = Self.makeQueue(
            (1...30).map { Self.makeItem($0, $0 % 2 == 0 ? "x" : "y", key: "large") }
                + (31...33).map { Self.makeItem($0, "z", key: "small") })
        let taken = Self.popItems(6, of: ["x", "y", "z"], &queue)
        #expect(taken.map(\.fairnessKey) == ["large", "small", "large", "small", "large", "small"])
        #expect(taken.filter { $0.fairnessKey == "large" }.map(\.id) == (1...3).map(Sample.task))
    }

    /// Starts of one task type must neither use the turns of keys that wait with another type, nor delay keys that
    /// arrive later.
    @Test func startsOfOneTypeDoNotUseTheTurnsOfAnotherType() {
        var queue = Self.makeQueue(
            (1...400).map { Self.makeItem($0, "x", key: "a") } + (401...800).map { Self.makeItem($0, "y", key: "a") }
                + (801...1200).map { Self.makeItem($0, "y", key: "b") })
        #expect(Self.popItems(300, of: ["x"], &queue).count == 300)
        for id in 1201...1203 as ClosedRange<UInt64> { queue.insert(Self.makeItem(id, "y", key: "c")) }
        let taken = Self.popItems(9, of: ["y"], &queue).map(\.fairnessKey)
        #expect(taken.count { $0 == "c" } == 3 && taken.count { $0 == "a" } == 3, "\(taken)")
    }

    /// A queue with dedicated workers is neither ahead of nor behind other queues when unrestricted workers arrive.
    @Test func dedicatedWorkersOfOneQueueDoNotSkewQueueFairness() {
        var queue = Self.makeQueue((1...900).map { Self.makeItem($0, "x", queue: ["a", "b", "c"][Int($0 % 3)]) })
        #expect(Self.popItems(200, of: ["x"], in: ["a"], &queue).allSatisfy { $0.queue == "a" })
        queue.insert(Self.makeItem(901, "x", queue: "d"))
        let taken = Self.popItems(12, of: ["x"], &queue).map(\.queue)
        #expect(taken.prefix(5).contains("d"), "\(taken)")
        for name in ["a", "b", "c"] { #expect((3...4).contains(taken.count { $0 == name }), "\(taken)") }
    }

    /// Each consumer receives its matching tasks in the global order of priority and age.
    @Test(arguments: 1...10 as ClosedRange<UInt64>) func filteredPopsFollowTheGlobalOrder(seed: UInt64) {
        var random = SeededGenerator(seed: seed)
        var waiting = (1...300).map {
            Self.makeItem(
                $0, ["x", "y", "z"][.random(in: 0...2, using: &random)],
                queue: ["a", "b"][.random(in: 0...1, using: &random)],
                priority: .random(in: 1...10, using: &random))
        }
        var queue = Self.makeQueue(waiting.shuffled(using: &random))
        queue.setBlocked(true, queue: "b")
        while !waiting.isEmpty {
            let types: NameSet = [["x"], ["x", "y"], ["z", "none"]][.random(in: 0...2, using: &random)]
            let expected = waiting.filter { types.contains($0.type) && $0.queue == "a" }.min {
                ReadyQueueTests.expectedSortKey($0) < ReadyQueueTests.expectedSortKey($1)
            }
            #expect(queue.popNextItem(matching: queue.makeFilter(ofTypes: types)) == expected)
            waiting.removeAll { $0 == expected || $0.queue == "b" }
        }
        queue.setBlocked(false, queue: "b")
        #expect(queue.peekItems(limit: 1000).count == queue.count)
    }

    @Test func takingATaskOutOfOrderUsesItsKeysTurn() {
        var queue = Self.makeQueue(
            (1...4).map { Self.makeItem($0, "x", key: "a") } + (5...8).map { Self.makeItem($0, "x", key: "b") })
        let filter = queue.makeFilter(ofTypes: ["x"])
        let isTaken = (1...2).map { _ in queue.tryRemoveOutOfOrder(Self.makeItem(2, "x", key: "a"), for: filter) }
        #expect(isTaken == [true, false])
        #expect(Self.popItems(3, of: ["x"], &queue).map(\.fairnessKey) == ["b", "a", "b"])
        queue.setBlocked(true, queue: "default")
        let isBlockedTaken = queue.tryRemoveOutOfOrder(Self.makeItem(8, "x", key: "b"), for: filter)
        #expect(!isBlockedTaken)
    }

    /// A ledger may have tasks of several types under one fairness key.
    @Test func removingALedgerRemovesItsTasksOfEveryType() {
        var queue = Self.makeQueue((1...6).map { Self.makeItem($0, $0 % 2 == 0 ? "x" : "y", key: "a") })
        var other = Self.makeItem(7, "x", key: "b")
        other.ledger = LedgerID(99)
        queue.insert(other)
        queue.removeAll(of: Sample.ledger)
        #expect(queue.count == 1 && queue.types.typesWithTasks(in: ["y"]).isEmpty)
        #expect(queue.popNextItem(matching: queue.makeFilter(ofTypes: ["x", "y"])) == other)
        #expect(queue.head == nil && queue.types.typesWithTasks(in: ["x", "y"]).isEmpty)
    }
}
