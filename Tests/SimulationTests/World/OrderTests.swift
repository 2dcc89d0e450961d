import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// One order over all owners, for workers at any node.
@Suite struct OrderTests {
    private final class Told<Value>: @unchecked Sendable { var value: Value? }

    /// A cluster that knows the type "t".
    private static func colony(_ seed: UInt64, nodes: Int = 3) throws -> Colony {
        let colony = Colony(WorldSettings(seed: seed, nodes: nodes))
        #expect(colony.untilWhole())
        #expect(try lease(colony, at: 0).isEmpty)
        colony.world.run(for: .seconds(1))
        return colony
    }

    private static func lease(
        _ colony: Colony, at node: Int, max: Int = 1, queues: [String] = [], wait: Duration = .zero
    ) throws -> [LeasedTask] {
        let worker = try #require(NodeName("worker-\(node)"))
        let request = LeaseRequest(worker: worker, taskTypes: ["t"], queues: queues, limit: max, wait: wait)
        guard case .tasks(let tasks, _) = try colony.ask(at: node, { await $0.leaseTasks(request) }) else {
            Issue.record("nothing is given")
            return []
        }
        return tasks
    }

    private static func submit(
        _ colony: Colony, at node: Int, _ count: Int, key: String? = nil, priority: Priority = .normal,
        queue: String = "default"
    ) throws {
        let specs = (0..<count).map { _ in TaskSpec(type: "t", priority: priority, queue: queue, fairnessKey: key) }
        for start in stride(from: 0, to: count, by: 500) {
            let part = Array(specs[start..<min(count, start + 500)])
            let outcomes = try colony.ask(at: node) { await $0.submit(part) }
            #expect(outcomes.allSatisfy { if case .accepted = $0 { true } else { false } })
        }
    }

    /// Workers ask at three nodes in turn, until the ten tasks of the key "small" have started.
    private static func startsUntilSmallIsDone(_ colony: Colony) throws -> Int {
        var (starts, small) = (0, 0)
        while small < 10, starts < 100 {
            small += try lease(colony, at: starts % 3).count { $0.spec.fairnessKey == "small" }
            starts += 1
        }
        return starts
    }

    @Test func theMostUrgentComesNextWhereverItLies() throws {
        let colony = try Self.colony(51)
        try Self.submit(colony, at: 0, 200, priority: .low)
        for _ in 0..<5 { #expect(try Self.lease(colony, at: 0).first?.spec.priority == .low) }
        for node in 1...2 {
            try Self.submit(colony, at: node, 1, priority: .high)
            colony.world.run(for: .milliseconds(150))
            #expect(try Self.lease(colony, at: 0).first?.spec.priority == .high)
        }
    }

    /// Ten tasks behind 3,000 of somebody else: done within 20 starts, and two more for each node.
    @Test func aSmallCustomerDoesNotWaitForALargeOneElsewhere() throws {
        let colony = try Self.colony(52)
        try Self.submit(colony, at: 0, 2000, key: "large")
        try Self.submit(colony, at: 1, 1000, key: "large")
        for _ in 0..<10 { _ = try Self.lease(colony, at: 0) }
        try Self.submit(colony, at: 2, 10, key: "small")
        colony.world.run(for: .milliseconds(150))
        #expect(try Self.startsUntilSmallIsDone(colony) <= 20 + 2 * 3)
    }

    /// Nodes choose the same task of the small one. Its owner gives them other ones of that customer, not of the one whose turn it is there.
    @Test func aSmallCustomerKeepsItsTurnsAtAnOwnerOfBoth() throws {
        let colony = try Self.colony(58)
        for node in 0..<3 { try Self.submit(colony, at: node, 100, key: "large") }
        try Self.submit(colony, at: 2, 10, key: "small")
        #expect(try Self.startsUntilSmallIsDone(colony) <= 20 + 2 * 3)
    }

    /// With 50 owners what a node knows of them is a quarter of a second old at most.
    @Test(.enabled(if: !TestScale.isQuick, "it runs in the second tier"))
    func theOrderHoldsAmongFiftyOwnersOneOfThemSlow() throws {
        let colony = try Self.colony(57, nodes: 50)
        for node in 0..<50 { try Self.submit(colony, at: node, 8, key: "large") }
        for _ in 0..<5 { _ = try Self.lease(colony, at: 0) }
        var slow = PathSettings()
        slow.latency = .milliseconds(150)
        for node in 0..<49 { colony.world.network.setPath(from: 49, to: node, slow) }
        let bound = Duration.milliseconds(300)
        for node in [1, 17, 33] {
            try Self.submit(colony, at: node, 1, priority: .high)
            colony.world.run(for: bound)
            let begin = colony.world.now
            #expect(try Self.lease(colony, at: 0).first?.spec.priority == .high, "of node \(node)")
            #expect(colony.world.now - begin < slow.latency, "the slow one is not waited for")
        }
        try Self.submit(colony, at: 25, 10, key: "small")
        colony.world.run(for: bound)
        #expect(try Self.startsUntilSmallIsDone(colony) <= 20 + 2 * 3)
    }

    /// A request for many is filled at once, from all owners, and fairly.
    @Test func aLargeRequestIsFilledFromAllOwners() throws {
        let colony = try Self.colony(53)
        try Self.submit(colony, at: 0, 400, key: "large")
        try Self.submit(colony, at: 1, 100, key: "b")
        try Self.submit(colony, at: 2, 100, key: "c")
        let tasks = try Self.lease(colony, at: 0, max: 300)
        #expect(tasks.count == 300)
        for key in ["large", "b", "c"] {
            #expect((99...101).contains(tasks.count { $0.spec.fairnessKey == key }), "\(key)")
        }
        #expect(try Self.lease(colony, at: 1, max: 1000).count == 300)
    }

    /// A node that stands still holds nobody up for longer than it takes to see it.
    @Test func aSlowOwnerIsNotWaitedFor() throws {
        let colony = try Self.colony(54)
        try Self.submit(colony, at: 0, 50)
        try Self.submit(colony, at: 1, 50)
        colony.world.nodes[2].pause()
        var slow = 0
        for _ in 0..<20 {
            let begin = colony.world.now
            #expect(try Self.lease(colony, at: 0).count == 1)
            if colony.world.now - begin > .milliseconds(40) { slow += 1 }
        }
        #expect(slow <= 1)
        colony.world.nodes[2].resume()
    }

    /// Who waits gets what comes, from wherever.
    @Test func whoWaitsIsGivenWhatComes() throws {
        let colony = try Self.colony(55)
        for node in [1, 0, 2, 1] {
            let told = Told<[LeasedTask]>()
            let worker = try #require(NodeName("waiting"))
            let request = LeaseRequest(worker: worker, taskTypes: ["t"], wait: .seconds(20))
            colony.world.nodes[0].call({ await $0.leaseTasks(request) }) { answer in
                if case .tasks(let tasks, _)? = answer { told.value = tasks }
            }
            colony.world.run(for: .seconds(2))
            #expect(told.value == nil)
            try Self.submit(colony, at: node, 1)
            #expect(colony.world.run(until: { told.value != nil }, atMost: .milliseconds(100)))
            #expect(told.value?.count == 1)
        }
    }

    /// `why` counts what really comes first, at all nodes.
    @Test func whyNamesTheNodesWhoseTasksComeFirst() throws {
        let colony = try Self.colony(56)
        try Self.submit(colony, at: 0, 9)
        try Self.submit(colony, at: 2, 3)
        colony.world.run(for: .milliseconds(500))
        let outcomes = try colony.ask(at: 1) { await $0.submit([TaskSpec(type: "t")]) }
        guard case .accepted(let task)? = outcomes.first,
            case .success(let story) = try colony.ask(
                at: 2, { await $0.result { try await $0.diagnosis(of: task.id) } })
        else {
            Issue.record("no story")
            return
        }
        let names = [0, 2].compactMap { colony.world.nodes[$0].identity?.name }
        #expect(story.explanation.reason == .behind && story.explanation.ahead == 12)
        #expect(story.explanation.detail.hasSuffix("of the same type (9 on \(names[0]), 3 on \(names[1]))."))
        for _ in 0..<12 { #expect(try Self.lease(colony, at: 1).first?.lease.attempt.id != task.id) }
        #expect(try Self.lease(colony, at: 1).first?.lease.attempt.id == task.id)
    }
}
