import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests round-robin scheduling among queues and fairness keys, and the handling of blocked queues.
@Suite struct FairnessTests {
    private static func makeItem(
        _ id: UInt64, _ queue: String = "default", key: String = "", priority: Int = 5, at: Int64 = 0
    ) -> ReadyQueue.Item {
        ReadyQueue.Item(
            id: Sample.task(id), ledger: Sample.ledger, priority: Priority(priority) ?? .normal,
            enqueuedAt: Sample.instant(at), ticket: .init(run: 1, attempts: 0, changes: 0), queue: queue,
            fairnessKey: key)
    }

    /// Pops up to `limit` items and returns their labels, concatenated in pop order.
    private static func popOrder(_ queue: inout ReadyQueue, _ name: (ReadyQueue.Item) -> String, limit: Int = .max)
        -> String
    {
        var order = ""
        var count = 0
        while count < limit, let item = queue.popNextItem() {
            order += name(item)
            count += 1
        }
        return order
    }

    @Test func floodingFairnessKeyDoesNotDelayOtherKeys() {
        var queue = ReadyQueue()
        for id in 1...6 as ClosedRange<UInt64> { queue.insert(Self.makeItem(id, key: "a", at: Int64(id))) }
        for id in 7...8 as ClosedRange<UInt64> { queue.insert(Self.makeItem(id, key: "b", at: Int64(id))) }
        queue.insert(Self.makeItem(9, at: 9))
        #expect(Self.popOrder(&queue, { $0.fairnessKey.isEmpty ? "-" : $0.fairnessKey }) == "ab-abaaaa")
    }

    @Test func tasksWithTheSameKeyStartInArrivalOrder() {
        var queue = ReadyQueue()
        for id in [3, 1, 2] as [UInt64] { queue.insert(Self.makeItem(id, key: "a", at: Int64(id))) }
        queue.insert(Self.makeItem(9, key: "b", at: 0))
        var taken: [TaskID] = []
        while let item = queue.popNextItem() { if item.fairnessKey == "a" { taken.append(item.id) } }
        #expect(taken == [1, 2, 3].map(Sample.task))
    }

    @Test func keyThatEmptiesAndRefillsGetsNoExtraTurns() {
        var queue = ReadyQueue()
        for id in 1...10 as ClosedRange<UInt64> { queue.insert(Self.makeItem(id, key: "a", at: Int64(id))) }
        var order = ""
        for id in 20...29 as ClosedRange<UInt64> {
            queue.insert(Self.makeItem(id, key: "b", at: Int64(id)))
            // Key b has only one task at a time, but must still wait for its turn like key a.
            while let item = queue.popNextItem() {
                order += item.fairnessKey
                if item.fairnessKey == "b" { break }
            }
        }
        #expect(order.hasPrefix("abababababab"))
    }

    @Test(arguments: [(1, 1, "abab"), (3, 1, "aaab"), (1, 3, "abbb")] as [(UInt16, UInt16, String)])
    func queuesAreServedInProportionToTheirWeights(a: UInt16, b: UInt16, pattern: String) {
        var queue = ReadyQueue()
        queue.setSchedulingWeight(a, ofQueue: "a")
        queue.setSchedulingWeight(b, ofQueue: "b")
        for id in 1...400 as ClosedRange<UInt64> {
            queue.insert(Self.makeItem(id, id <= 200 ? "a" : "b", at: Int64(id)))
        }
        let order = Self.popOrder(&queue, { $0.queue }, limit: 200)
        let share = order.count { $0 == "a" }
        let expected = 200 * Int(a) / Int(a + b)
        #expect(abs(share - expected) <= 1, "\(order)")
        #expect(order.dropFirst(20).prefix(12).sorted() == (pattern + pattern + pattern).sorted())
    }

    @Test func priorityAndAgeTakePrecedenceOverFairness() {
        var queue = ReadyQueue()
        queue.insert(Self.makeItem(1, "a", priority: 5, at: 0))
        queue.insert(Self.makeItem(2, "b", priority: 9, at: 10))
        queue.insert(Self.makeItem(3, "b", key: "k", priority: 1, at: -9 * Limits.agingWeight.milliseconds))
        #expect(Self.popOrder(&queue, { "\($0.priority.rawValue)" }) == "195")
    }

    @Test func blockedQueueIsSkippedAndAccumulatesNoTurns() {
        var queue = ReadyQueue()
        queue.setBlocked(true, queue: "a")
        for id in 1...1000 as ClosedRange<UInt64> { queue.insert(Self.makeItem(id, "a", at: -10_000_000)) }
        queue.insert(Self.makeItem(2001, "b", priority: 1, at: 5))
        queue.insert(Self.makeItem(2002, "b", priority: 2, at: 5))
        #expect(queue.head?.id == Sample.task(2002))
        #expect(Self.popOrder(&queue, { $0.queue }) == "bb")
        #expect(queue.count == 1000)
        queue.setBlocked(false, queue: "a")
        queue.insert(Self.makeItem(3000, "b", at: 5))
        #expect(Self.popOrder(&queue, { $0.queue }, limit: 3) == "aba")
        queue.setBlocked(true, queue: "a")
        #expect(queue.head == nil)
    }

    @Test func puttingATaskBackRefundsItsTurn() {
        var queue = ReadyQueue()
        for id in 1...3 as ClosedRange<UInt64> {
            queue.insert(Self.makeItem(id, key: "a", at: Int64(id)))
            queue.insert(Self.makeItem(10 + id, key: "b", at: Int64(10 + id)))
        }
        let taken = (0..<4).compactMap { _ in queue.popNextItem() }
        #expect(taken.map(\.fairnessKey) == ["a", "b", "a", "b"])
        // Puts back every second task.
        queue.putBack([taken[0], taken[2]])
        #expect(Self.popOrder(&queue, { $0.fairnessKey }) == "aaba")
    }

    @Test func itemsAheadMatchesTheActualPopOrder() throws {
        var random = SeededGenerator(seed: 3)
        var queue = ReadyQueue()
        queue.setSchedulingWeight(3, ofQueue: "q1")
        var items: [ReadyQueue.Item] = []
        for id in 1...300 as ClosedRange<UInt64> {
            let item = Self.makeItem(
                id, "q\(Int.random(in: 0...2, using: &random))", key: "k\(Int.random(in: 0...4, using: &random))",
                priority: .random(in: 1...10, using: &random), at: .random(in: 0...400_000, using: &random))
            queue.insert(item)
            items.append(item)
        }
        let chosen = items[150]
        let ahead = queue.itemsAhead(of: chosen, limit: 1000)
        var order: [TaskID] = []
        while let item = queue.popNextItem(), item.id != chosen.id { order.append(item.id) }
        #expect(ahead.map(\.id) == order)
        #expect(!order.isEmpty)
    }

    /// Removing a ledger removes its tasks from every queue, key and priority level, and leaves the tasks of other
    /// ledgers.
    @Test func removingALedgerRemovesOnlyItsTasks() {
        var queue = ReadyQueue()
        let other = LedgerID(99)
        for id in 1...40 as ClosedRange<UInt64> {
            var item = Self.makeItem(id, "q\(id % 3)", key: "k\(id % 2)", priority: Int(id % 4) + 1, at: Int64(id))
            if id % 5 == 0 { item.ledger = other }
            queue.insert(item)
        }
        queue.setBlocked(true, queue: "q1")
        queue.removeAll(of: Sample.ledger)
        #expect(queue.count == 8)
        queue.setBlocked(false, queue: "q1")
        var left: [ReadyQueue.Item] = []
        while let item = queue.popNextItem() { left.append(item) }
        #expect(left.map(\.id).sorted() == (1...8).map { Sample.task(5 * $0) })
        #expect(left.allSatisfy { $0.ledger == other })
    }

    /// A removed task must not delay other tasks through its age or its turn.
    @Test func removedTaskAffectsNeitherAgingNorTurns() {
        var queue = ReadyQueue()
        let old = Self.makeItem(1, key: "a", priority: 1, at: -Limits.agingWeight.milliseconds * 20)
        let behind = (2...5 as ClosedRange<UInt64>).map { Self.makeItem($0, key: "b", priority: 1, at: Int64($0)) }
        for item in [old] + behind { queue.insert(item) }
        queue.insert(Self.makeItem(6, key: "a", priority: 1, at: 6))
        queue.insert(Self.makeItem(7, priority: 2, at: 7))
        #expect(queue.head == old)
        queue.remove(behind[1])
        queue.remove(old)
        #expect(queue.oldestEnqueueTime(inQueue: "default") == Sample.instant(2))
        #expect(Self.popOrder(&queue, { "\($0.priority.rawValue)\($0.fairnessKey) " }) == "2 1a 1b 1b 1b ")
        #expect(queue.count == 0)
    }

    // MARK: TaskOwner

    private static func makeSpec(_ queue: String, key: String? = nil) -> TaskSpec {
        var spec = TaskOwnerTests.makeSpec()
        spec.queue = queue
        spec.fairnessKey = key
        return spec
    }

    /// Cancelled tasks are not charged to their fairness key, so the key's next task starts in its normal turn.
    @Test func cancelledTasksDoNotUseTheirKeysTurns() throws {
        let harness = OwnerHarness(slots: 1, maxQueued: 10_000)
        var cancelled: [TaskID] = []
        for key in ["a", "b"] {
            for _ in 0..<100 {
                let id = try harness.submit(Self.makeSpec("q", key: key))[0]
                if key == "a" { cancelled.append(id) }
            }
        }
        let last = try harness.submit(Self.makeSpec("q", key: "a"))[0]
        for id in cancelled { _ = harness.cancel(id) }
        #expect(harness.owner.firstInvariantViolation() == nil)
        harness.owner.setFreeSlots(2)
        #expect(harness.runTurn().starts.contains { $0.id == last })
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    /// After a waiting task's priority changes, the task's age counts only at its new priority.
    @Test func reprioritizedTaskNoLongerAgesItsOldPriorityLevel() throws {
        let harness = OwnerHarness(slots: 1)
        var spec = Self.makeSpec("q", key: "a")
        spec.priority = try #require(Priority(8))
        harness.now = harness.now + Limits.agingWeight * 2
        let first = try harness.submit(spec)[0]
        harness.now = harness.now - Limits.agingWeight * 2
        spec.fairnessKey = "b"
        let moved = try harness.submit(spec)[0]
        harness.now = harness.now + Limits.agingWeight / 2
        spec.priority = try #require(Priority(7))
        let lower = try harness.submit(spec)[0]
        #expect(harness.applyChange(.change(priority: .low, delay: nil), for: moved) == .done)
        #expect(harness.owner.firstInvariantViolation() == nil)
        harness.owner.setFreeSlots(2)
        #expect(harness.runTurn().starts.map(\.id) == [lower, first])
    }

    /// The owner detects the expiry when the task's turn comes, and gives that turn to the key's next task.
    @Test func expiredTaskDoesNotUseItsKeysTurn() throws {
        let harness = OwnerHarness(slots: 1)
        var spec = Self.makeSpec("q", key: "a")
        spec.expiry = 1000
        let expiring = try harness.submit(spec)[0]
        let next = try harness.submit(Self.makeSpec("q", key: "a"))[0]
        _ = try harness.submit(Self.makeSpec("q", key: "b"))
        harness.now = harness.now + .seconds(2)
        #expect(harness.runTurn().starts.map(\.id) == [next])
        #expect(harness.status(expiring) == .expired)
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    @Test func pausedQueueStartsAndGrantsNothingAndIsReportedAsTheWaitCause() throws {
        let harness = OwnerHarness(slots: 1)
        let ids = try harness.submit(Self.makeSpec("a"), Self.makeSpec("a"), Self.makeSpec("b"))
        harness.owner.setQueueRules(["a": QueueRules(isPaused: true)])
        #expect(harness.owner.readyCount == 1)
        #expect(harness.runTurn().starts.map(\.id) == [ids[2]])
        #expect(harness.owner.readyCount == 0)
        #expect(harness.owner.headPriority == nil)
        #expect(harness.grantToThief(5).isEmpty)
        #expect(harness.owner.waitCause(of: try #require(harness.task(ids[0]))) == .queuePaused)
        harness.owner.setQueueRules([:])
        #expect(harness.owner.readyCount == 2)
        #expect(harness.grantToThief(1).map(\.id) == [ids[1]], "the first task is reserved for a local slot")
        #expect(harness.owner.waitCause(of: try #require(harness.task(ids[0]))) == .next)
    }

    @Test func taskCancelledWhilePausedIsNotReadyAfterTheQueueResumes() throws {
        let harness = OwnerHarness(slots: 1)
        harness.owner.setQueueRules(["a": QueueRules(isPaused: true)])
        let ids = try harness.submit(Self.makeSpec("a"), Self.makeSpec("a"))
        #expect(harness.owner.readyCount == 0)
        _ = harness.cancel(ids[0])
        harness.owner.setQueueRules([:])
        #expect(harness.owner.readyCount == 1)
        #expect(harness.runTurn().starts.map(\.id) == [ids[1]])
        #expect(harness.owner.readyCount == 0)
    }

    @Test func queueEnforcesItsMaxLengthAndReportsRemainingCapacity() throws {
        let harness = OwnerHarness(slots: 1)
        harness.owner.setQueueRules(["a": QueueRules(maxLength: 3)])
        _ = try harness.submit(Self.makeSpec("a"), Self.makeSpec("b"), Self.makeSpec("a"))
        #expect(throws: OwnerRejection.queueFull("a", capacity: 1)) {
            try harness.submit(Self.makeSpec("a"), Self.makeSpec("a"))
        }
        let id = try harness.submit(Self.makeSpec("a"))[0]
        #expect(throws: OwnerRejection.queueFull("a", capacity: 0)) { try harness.submit(Self.makeSpec("a")) }
        _ = try harness.submit(Self.makeSpec("b"))
        _ = harness.cancel(id)
        _ = try harness.submit(Self.makeSpec("a"))
    }

    @Test func queueEnforcesItsMaxBytes() throws {
        let harness = OwnerHarness(slots: 0)
        func makeSpec(_ bytes: Int) -> TaskSpec {
            var spec = Self.makeSpec("a")
            spec.payload = Array(repeating: 0x31, count: bytes)
            return spec
        }
        let small = makeSpec(100)
        harness.owner.setQueueRules(["a": QueueRules(maxBytes: 3 * small.cost)])
        #expect(harness.owner.prefixLengthWithinQueueLimits(of: Array(repeating: small, count: 5)) == 3)
        let ids = try harness.submit(small, Self.makeSpec("b"), small)
        #expect(harness.owner.unfinishedTaskBytes(inQueue: "a") == 2 * small.cost)
        #expect(throws: OwnerRejection.queueFull("a", capacity: 0)) { try harness.submit(makeSpec(101)) }
        _ = try harness.submit(small)
        #expect(throws: OwnerRejection.queueFull("a", capacity: 0)) { try harness.submit(makeSpec(0)) }
        for id in ids { _ = harness.cancel(id) }
        #expect(harness.owner.unfinishedTaskBytes(inQueue: "a") == small.cost)

        // An empty queue accepts one task that exceeds the byte limit. Otherwise the client could never submit that
        // task.
        let other = OwnerHarness(slots: 0)
        other.owner.setQueueRules(["a": QueueRules(maxBytes: 10)])
        #expect(throws: OwnerRejection.queueFull("a", capacity: 1)) { try other.submit(small, small) }
        _ = try other.submit(makeSpec(1000))
        #expect(throws: OwnerRejection.queueFull("a", capacity: 0)) { try other.submit(makeSpec(0)) }
        other.owner.setQueueRules(["a": QueueRules(maxBytes: 0)])
        #expect(other.owner.prefixLengthWithinQueueLimits(of: [small]) == 0)
        other.owner.setQueueRules([:])
        #expect(other.owner.prefixLengthWithinQueueLimits(of: [small]) == 1)
        #expect(other.owner.firstInvariantViolation() == nil)
    }

    @Test func reportedQueuePositionAccountsForFairness() throws {
        let harness = OwnerHarness(slots: 1)
        for _ in 0..<5 { _ = try harness.submit(Self.makeSpec("a", key: "flood")) }
        let id = try harness.submit(Self.makeSpec("a", key: "small"))[0]
        let cause = harness.owner.waitCause(of: try #require(harness.task(id)))
        #expect(cause == .behind(1, isMore: false))
    }
}
