import ApusPrimitives
import ApusWorkStealing
import Testing

/// Returns the ID of the test node with the given number.
func node(_ number: Int) -> NodeID {
    guard let name = NodeName("node-\(number)") else { preconditionFailure("invalid name") }
    return NodeID(name: name, generation: Generation(1))
}

func instantAtSeconds(_ value: Double) -> Instant { .zero + .nanoseconds(Int64(value * 1e9)) }

@Suite struct ThiefTests {
    private func localLoad(
        slots: Int = 4, free: Int = 4, turning: Int? = nil, held: Int = 0, heldWork: Duration = .zero, ready: Int = 0,
        head: UInt8 = 0,
        isPaused: Bool = false
    ) -> Thief.LocalLoad {
        Thief.LocalLoad(
            freeSlots: free, soonFreeSlots: turning ?? slots - free, held: held, heldWork: heldWork,
            ready: ready, headPriority: head,
            isPaused: isPaused)
    }

    private func makeThief(_ count: Int) -> Thief {
        var thief = Thief(seed: 1)
        thief.setVictims((2..<2 + count).map(node))
        return thief
    }

    @Test func idleNodeSendsAStealRequestToEveryPeer() {
        var thief = makeThief(3)
        let requests = thief.makeStealRequests(for: localLoad(), at: .zero)
        #expect(requests.map(\.victim) == [node(2), node(3), node(4)])
        #expect(requests.allSatisfy { $0.wanted == 4 && $0.minimumPriority == 1 })
    }

    @Test func stealRequestsAreResentOnlyAfterTheyExpire() {
        var thief = makeThief(2)
        let before = thief.makeStealRequests(for: localLoad(), at: .zero)
        #expect(before.count == 2)
        let between = thief.makeStealRequests(for: localLoad(), at: instantAtSeconds(0.9))
        #expect(between.isEmpty)
        let after = thief.makeStealRequests(for: localLoad(), at: instantAtSeconds(1))
        #expect(after.count == 2)
    }

    @Test func stealRequestsAreSentToALimitedNumberOfPeers() {
        var thief = makeThief(Limits.victims + 5)
        let result = thief.makeStealRequests(for: localLoad(), at: .zero)
        #expect(result.count == Limits.victims)
    }

    @Test func busierOfTwoRandomVictimsIsChosen() {
        var requestCounts: [NodeID: Int] = [:]
        for seed in 0..<200 as Range<UInt64> {
            var thief = Thief(seed: seed)
            thief.setVictims([node(2), node(3)])
            thief.updateLoad(LoadDigest(ready: 10), of: node(2))
            thief.updateLoad(LoadDigest(ready: 100), of: node(3))
            for request in thief.makeStealRequests(for: localLoad(free: 0), at: .zero) {
                requestCounts[request.victim, default: 0] += 1
            }
        }
        // With two random draws from two victims, the busier victim is missed one time in four.
        #expect((130...170).contains(requestCounts[node(3), default: 0]))
        #expect(requestCounts[node(2), default: 0] + requestCounts[node(3), default: 0] == 200)
    }

    @Test func nodeRequestsTasksBeforeItBecomesIdle() {
        var thief = makeThief(1)
        thief.updateLoad(LoadDigest(ready: 100), of: node(2))
        // With 4 slots and 50 ms per task, 25 ms of work is two tasks.
        let result = thief.makeStealRequests(for: localLoad(free: 0), at: .zero)
        #expect(result.map(\.wanted) == [2])
    }

    @Test func nodeDoesNotStealIfNoSlotIsExpectedToFreeUp() {
        var thief = makeThief(1)
        thief.updateLoad(LoadDigest(ready: 100), of: node(2))
        let stuck = thief.makeStealRequests(for: localLoad(free: 0, turning: 0), at: .zero)
        #expect(stuck.isEmpty)
        let turning = thief.makeStealRequests(for: localLoad(free: 0, turning: 2), at: .zero)
        #expect(turning.map(\.wanted) == [1])
    }

    @Test func shortTasksAreStolenInBatches() {
        var thief = makeThief(1)
        thief.updateLoad(LoadDigest(ready: 100_000), of: node(2))
        for _ in 0..<100 { thief.recordTaskDuration(.milliseconds(1)) }
        let wanted = thief.makeStealRequests(for: localLoad(free: 0), at: .zero).first?.wanted ?? 0
        #expect((90...110).contains(wanted))
    }

    @Test func stealBatchSizeIsCapped() {
        var thief = makeThief(1)
        thief.updateLoad(LoadDigest(ready: 100_000), of: node(2))
        for _ in 0..<1000 { thief.recordTaskDuration(.zero) }
        let result = thief.makeStealRequests(for: localLoad(free: 0), at: .zero)
        #expect(result.map(\.wanted) == [Limits.stolenTasks])
    }

    @Test func nodeWithEnoughStolenWorkRequestsNoMore() {
        var thief = makeThief(1)
        thief.updateLoad(LoadDigest(ready: 100), of: node(2))
        let result = thief.makeStealRequests(for: localLoad(free: 0, held: 2, heldWork: .milliseconds(100)), at: .zero)
        #expect(result.isEmpty)
    }

    @Test func noNewRequestIsSentWhileAGrantIsExpected() {
        var thief = makeThief(2)
        thief.updateLoad(LoadDigest(ready: 100), of: node(2))
        let first = thief.makeStealRequests(for: localLoad(free: 0), at: .zero)
        #expect(first.count == 1)
        let before = thief.makeStealRequests(for: localLoad(free: 0), at: instantAtSeconds(0.01))
        #expect(before.isEmpty)
        thief.recordGrant(taskCount: 1, from: node(2), load: LoadDigest(ready: 98))
        let after = thief.makeStealRequests(for: localLoad(free: 0), at: instantAtSeconds(0.02))
        #expect(after.count == 1)
    }

    @Test(arguments: [(UInt8(5), true), (6, true), (4, false), (3, false), (0, false)])
    func busyNodeStealsOnlyTasksOfMuchHigherPriority(head: UInt8, steals: Bool) {
        var thief = makeThief(1)
        thief.updateLoad(LoadDigest(ready: 5, headPriority: head), of: node(2))
        let requests = thief.makeStealRequests(for: localLoad(free: 1, ready: 10, head: 3), at: .zero)
        #expect(requests.isEmpty == !steals)
        if steals { #expect(requests[0].minimumPriority == 5) }
    }

    /// Otherwise a local task would fill the slot as soon as it is free.
    @Test func muchHigherPriorityTaskIsRequestedBeforeASlotIsFree() {
        var thief = makeThief(1)
        thief.updateLoad(LoadDigest(ready: 5, headPriority: 9), of: node(2))
        let unknown = thief.makeStealRequests(for: localLoad(free: 0, turning: 0, ready: 10, head: 3), at: .zero)
        #expect(unknown.isEmpty, "the time until a slot is free is unknown")
        let holding = thief.makeStealRequests(for: localLoad(free: 0, held: 1, ready: 10, head: 3), at: .zero)
        #expect(holding.isEmpty, "a task is already here")
        let requests = thief.makeStealRequests(for: localLoad(free: 0, ready: 10, head: 3), at: .zero)
        #expect(requests.map(\.wanted) == [1])
    }

    @Test func pausedNodeSendsNoStealRequests() {
        var thief = makeThief(2)
        let result = thief.makeStealRequests(for: localLoad(isPaused: true), at: .zero)
        #expect(result.isEmpty)
    }

    @Test func removedPeersReceiveNoStealRequests() {
        var thief = makeThief(2)
        thief.setVictims([node(3)])
        let result = thief.makeStealRequests(for: localLoad(), at: .zero)
        #expect(result.map(\.victim) == [node(3)])
    }
}

@Suite struct StealRequestQueueTests {
    @Test func requestsAreServedInArrivalOrder() {
        var queue = StealRequestQueue()
        queue.enqueueRequest(from: node(2), taskCount: 3, minimumPriority: 1, at: .zero)
        queue.enqueueRequest(from: node(3), taskCount: 3, minimumPriority: 1, at: .zero)
        let before = queue.nextRequest(readyTaskCount: 1, at: .zero)
        #expect(before?.request.thief == node(2))
        queue.recordGrant(taskCount: 1, remainingReadyTasks: 1)
        let after = queue.nextRequest(readyTaskCount: 1, at: .zero)
        #expect(after?.request.thief == node(3))
    }

    @Test func partlyServedRequestStaysQueuedOnlyIfNoTasksRemain() {
        var queue = StealRequestQueue()
        queue.enqueueRequest(from: node(2), taskCount: 3, minimumPriority: 1, at: .zero)
        queue.recordGrant(taskCount: 1, remainingReadyTasks: 0)
        let result = queue.nextRequest(readyTaskCount: 9, at: .zero)
        #expect(result?.request.wanted == 2)
        queue.recordGrant(taskCount: 1, remainingReadyTasks: 8)
        #expect(queue.isEmpty)
    }

    @Test(arguments: [(ready: 1, limit: 1), (2, 1), (3, 1), (30, 10), (300, 50)])
    func grantIsLimitedToAFairShareOfReadyTasks(ready: Int, limit: Int) {
        var queue = StealRequestQueue()
        queue.enqueueRequest(from: node(2), taskCount: 50, minimumPriority: 1, at: .zero)
        queue.enqueueRequest(from: node(3), taskCount: 50, minimumPriority: 1, at: .zero)
        let result = queue.nextRequest(readyTaskCount: ready, at: .zero)
        #expect(result?.limit == limit)
    }

    @Test func requestStaysQueuedWhileNoTaskIsReady() {
        var queue = StealRequestQueue()
        queue.enqueueRequest(from: node(2), taskCount: 1, minimumPriority: 1, at: .zero)
        let result = queue.nextRequest(readyTaskCount: 0, at: .zero)
        #expect(result == nil)
        #expect(!queue.isEmpty)
    }

    @Test func requestExpiresAfterOneSecond() {
        var queue = StealRequestQueue()
        queue.enqueueRequest(from: node(2), taskCount: 1, minimumPriority: 1, at: .zero)
        let before = queue.nextRequest(readyTaskCount: 1, at: instantAtSeconds(0.99))
        #expect(before != nil)
        let after = queue.nextRequest(readyTaskCount: 1, at: instantAtSeconds(1))
        #expect(after == nil)
        #expect(queue.isEmpty)
    }

    @Test func aLaterRequestReplacesTheEarlierOne() {
        var queue = StealRequestQueue()
        queue.enqueueRequest(from: node(2), taskCount: 1, minimumPriority: 1, at: .zero)
        queue.enqueueRequest(from: node(2), taskCount: 9, minimumPriority: 7, at: .zero)
        let before = queue.nextRequest(readyTaskCount: 100, at: .zero)
        #expect(before?.request.wanted == 9)
        let after = queue.nextRequest(readyTaskCount: 100, at: .zero)
        #expect(after?.request.minimumPriority == 7)
        queue.enqueueRequest(from: node(2), taskCount: 0, minimumPriority: 1, at: .zero)
        #expect(queue.isEmpty)
    }

    @Test func fullyServedRequestIsRemoved() {
        var queue = StealRequestQueue()
        queue.enqueueRequest(from: node(2), taskCount: 2, minimumPriority: 1, at: .zero)
        queue.recordGrant(taskCount: 2, remainingReadyTasks: 0)
        #expect(queue.isEmpty)
    }

    @Test func removingAThiefDropsItsRequest() {
        var queue = StealRequestQueue()
        queue.enqueueRequest(from: node(2), taskCount: 2, minimumPriority: 1, at: .zero)
        queue.removeRequest(from: node(2))
        #expect(queue.isEmpty)
    }

    @Test func queuedRequestsAreLimitedInNumber() {
        var queue = StealRequestQueue()
        for number in 0..<Limits.members + 10 {
            queue.enqueueRequest(from: node(number), taskCount: 1, minimumPriority: 1, at: .zero)
        }
        var served = 0
        while queue.nextRequest(readyTaskCount: 1, at: .zero) != nil {
            queue.recordGrant(taskCount: 1, remainingReadyTasks: 1)
            served += 1
        }
        #expect(served == Limits.members)
    }
}
