import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests which task types share a group, and that changing groups keeps the turns.
@Suite struct TypeGroupsTests {
    private static func makeItem(_ id: Int, _ type: String, key: String = "") -> ReadyQueue.Item {
        ReadyQueue.Item(
            id: Sample.task(UInt64(id)), ledger: Sample.ledger, priority: .normal,
            enqueuedAt: Sample.instant(Int64(id)), ticket: .init(run: 1, attempts: 0, changes: 0), fairnessKey: key,
            type: type)
    }

    private static func pop(_ types: NameSet, from queue: inout ReadyQueue) -> ReadyQueue.Item? {
        let filter = queue.makeFilter(ofTypes: types)
        return queue.popNextItem(matching: filter)
    }

    @Test func otherTypesAreAheadOnlyIfAConsumerAcceptsBoth() {
        var queue = FilteredReadyQueue(serving: ["local"])
        let items = ["a", "b", "local", "c", "a"].enumerated().map { Self.makeItem($0, $1) }
        for item in items { queue.insert(item) }
        #expect(queue.itemsAhead(of: items[4], limit: 10).items.map(\.type) == ["a"])
        #expect(queue.itemsAhead(of: items[4], limit: 3).isMore)
        #expect(!queue.itemsAhead(of: items[4], limit: 4).isMore)
        _ = queue.nextItem(matching: .init(types: ["a", "b"]))
        #expect(queue.itemsAhead(of: items[4], limit: 10).items.map(\.type) == ["a", "b"])
    }

    @Test func groupsSplitForANewConsumerAndMergeWhenItIsGone() {
        var queue = ReadyQueue(bounds: .init(startsPerSweep: 10))
        let all = NameSet((0..<300).map { "t\($0)" })
        for id in 0..<600 { queue.insert(Self.makeItem(id, all[id % 300])) }
        #expect(Self.pop(all, from: &queue)?.id == Sample.task(0))
        #expect(queue.hasStartableTask(ofTypes: ["t7"], inQueues: []))
        #expect(queue.types.groupCount == 1)
        #expect(Self.pop(["t7"], from: &queue)?.type == "t7")
        #expect(queue.types.groupCount == 2)
        for _ in 0..<20 { _ = Self.pop(all, from: &queue) }
        #expect(queue.types.groupCount == 1 && queue.types.consumerCount == 1)
    }

    @Test func keysKeepTheirTurnsWhenAGroupSplits() {
        var queue = ReadyQueue()
        for id in 0..<24 { queue.insert(Self.makeItem(id, id % 2 == 0 ? "x" : "y", key: ["a", "b", "c"][id % 3])) }
        #expect(Self.pop(["x", "y"], from: &queue)?.fairnessKey == "a")
        let keys = (0..<4).compactMap { _ in Self.pop(["y"], from: &queue)?.fairnessKey }
        #expect(keys == ["b", "c", "a", "b"])
    }

    /// The keys keep their turns, whether the type changes groups with every task or stays in a group of its own.
    @Test(arguments: [1, 8]) func keysTakeTurnsAtALimitedType(movableParts: Int) {
        var queue = ReadyQueue(bounds: .init(movablePartsPerBlocking: movableParts))
        for id in 0..<20 { queue.insert(Self.makeItem(id, "limited", key: ["a", "b"][id % 2])) }
        for id in 20..<40 { queue.insert(Self.makeItem(id, "other", key: "c")) }
        var keys = ""
        for _ in 0..<6 {
            if let item = queue.popNextItem(), item.type == "limited" { keys += item.fairnessKey }
            queue.setBlocked(true, taskType: "limited")
            #expect(queue.popNextItem()?.type == "other")
            queue.setBlocked(false, taskType: "limited")
        }
        #expect(keys.count >= 3 && "ababab".hasPrefix(keys), "\(keys)")
        #expect(queue.types.groupCount == (movableParts == 1 ? 2 : 1))
    }

    @Test func limitedTypeWithFewPartsSharesItsGroupAgainWhenUnblocked() {
        var queue = ReadyQueue()
        for id in 0..<4 { queue.insert(Self.makeItem(id, id < 2 ? "limited" : "other")) }
        queue.setBlocked(true, taskType: "limited")
        #expect(queue.head?.type == "other" && queue.types.groupCount == 2)
        queue.setBlocked(false, taskType: "limited")
        #expect(queue.head?.type == "limited" && queue.types.groupCount == 1)
    }

    @Test func typeWithManyKeysHasItsOwnGroupUntilItHasNoTasks() {
        var queue = ReadyQueue(bounds: .init(movablePartsPerType: 4))
        queue.insert(Self.makeItem(100, "small"))
        for id in 0..<10 { queue.insert(Self.makeItem(id, "large", key: "k\(id)")) }
        #expect(queue.types.groupCount == 2 && queue.types.movablePartCount == 1)
        while queue.popNextItem() != nil {}
        #expect(queue.types.groupCount == 1 && queue.types.movablePartCount == 0)
    }

    @Test func typesWithoutTasksAreForgottenAtTheBound() {
        var queue = ReadyQueue(bounds: .init(idleTypes: 5))
        for id in 0..<20 {
            queue.insert(Self.makeItem(id, "t\(id)"))
            #expect(queue.popNextItem()?.type == "t\(id)")
            #expect(queue.types.idleTypeCount <= 5)
        }
        #expect(queue.types.type(named: "t0") == nil && queue.types.type(named: "t19") != nil)
    }
}
