import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// The parts of the shutdown protocol that nodes enforce, whatever library a worker uses.
@Suite(.secondTier) struct WorkerShutdownTests {
    private let cluster: APICluster

    init() throws { cluster = try APICluster(nodes: 3) }

    private func poll(holding: [String]? = [], max: Int = 1, at node: Int = 0) throws -> String? {
        let held = holding.map { #", "holding": \#($0)"# } ?? ""
        let response = try cluster.request(
            "POST", "/api/leases", #"{"worker": "w", "task_types": ["work"], "max": \#(max)\#(held)}"#, at: node)
        try #require(response.status == 200, "\(response.text)")
        return response["leases.0.lease"]
    }

    @Test(arguments: [
        ("at_most_once", true, "", "failed", "1"), ("at_most_once", false, "", "pending", "0"),
        ("at_most_once", true, #", "started": false"#, "pending", "0"),
        ("at_most_once", false, #", "started": true"#, "failed", "1"),
        ("at_least_once", false, #", "started": true"#, "pending", "1"),
    ])
    func releaseDependsOnWhetherTheAttemptStarted(
        delivery: String, isListed: Bool, flag: String, status: String, attempts: String
    ) throws {
        let id = try cluster.submit(#""delivery": "\#(delivery)""#, at: 1)
        let lease = try #require(try poll())
        if isListed { _ = try poll(holding: [lease]) }
        try cluster.post("/api/leases/outcomes", #"[{"lease": "\#(lease)", "release": true\#(flag)}]"#)
        let task = try cluster.get(id)
        #expect(task["status"] == status && task["attempt"] == attempts, "\(task.text)")
        #expect(task["error.type"] == (status == "failed" ? "interrupted" : nil))
    }

    @Test func startedNeedsARelease() throws {
        try cluster.submit()
        let lease = try #require(try poll())
        let response = try cluster.request(
            "POST", "/api/leases/outcomes", #"[{"lease": "\#(lease)", "result": 1, "started": false}]"#)
        #expect(response.status == 422 && response.text.contains("/0/started"))
    }

    @Test(arguments: [0, 1]) func stoppingWorkerEndsItsPollThroughAnyNode(node: Int) throws {
        let request = LeaseRequest(
            worker: try #require(NodeName("w")), taskTypes: ["work"], wait: .seconds(20), heldLeases: [])
        let response = cluster.startCall(at: 0) { await $0.workers.leaseTasks(request) }
        cluster.world.run(for: .seconds(1))
        #expect(response.value == nil)
        _ = try poll(holding: nil, max: 0, at: node)
        cluster.world.run(for: .milliseconds(100))
        #expect(response.value == .tasks([], stopped: []))
    }

    @Test(arguments: [false, true]) func closedConnectionShortensLeases(pollsAgain: Bool) throws {
        let id = try cluster.submit(at: 1)
        let text = try #require(try poll())
        _ = try poll(holding: [text])
        let (lease, request) = (
            try #require(WorkerLease(text)), LeaseRequest(worker: try #require(NodeName("w")), taskTypes: ["work"])
        )
        try cluster.callService(onNodeAt: 0) { $0.workers.recordDisconnect(after: request, holding: [lease]) }
        cluster.world.run(for: .milliseconds(100))
        if pollsAgain { _ = try poll(holding: [text]) }
        cluster.world.run(for: .seconds(6))
        #expect(try cluster.get(id)["status"] == (pollsAgain ? "processing" : "pending"))
    }

    @Test func renewalThatMissedTheOwnerIsRepeatedInTime() throws {
        let id = try cluster.submit(at: 1)
        let lease = try #require(try poll().flatMap { WorkerLease($0) })
        _ = try poll(holding: ["\(lease)"])
        let request = LeaseRequest(
            worker: lease.holder.name, taskTypes: ["work"], wait: .seconds(20), heldLeases: [lease])
        try cluster.callService(onNodeAt: 0) { $0.workers.recordDisconnect(after: request, holding: [lease]) }
        cluster.world.run(for: .milliseconds(100))
        cluster.world.network.cutPath(from: 0, to: 1)
        _ = cluster.startCall(at: 0) { await $0.workers.leaseTasks(request) }
        cluster.world.run(for: .milliseconds(50))
        cluster.world.network.resetConnections(between: 0, and: 1)
        cluster.world.network.healAll()
        cluster.world.run(for: .seconds(8))
        let task = try cluster.get(id)
        #expect(task["status"] == "processing" && task["attempt"] == "1", "\(task.text)")
    }

    @Test func deregistrationShortensAnUnreportedAtMostOnceLease() throws {
        let id = try cluster.submit(#""delivery": "at_most_once""#, at: 1)
        _ = try poll(holding: [try #require(try poll())])
        _ = try poll(max: 0)
        cluster.world.run(for: .seconds(6))
        #expect(try cluster.get(id)["error.type"] == "interrupted")
    }

    /// The worker's node learns of the handover later than the new owner, or earlier.
    @Test(arguments: [0, 2]) func listedLeaseSurvivesAHandover(node: Int) throws {
        let id = try cluster.submit(at: 1)
        let lease = try #require(try poll().flatMap { WorkerLease($0) })
        let request = LeaseRequest(worker: lease.holder.name, taskTypes: ["work"], heldLeases: [lease])
        cluster.world.nodes[1].leave()
        for round in 0..<2000 {
            // A list that differs from the previous one is sent to every owner.
            var (changed, other) = (request, lease)
            other.attempt.id = TaskID(high: 1, low: UInt64(round))
            changed.heldLeases?.append(other)
            _ = cluster.startCall(at: node) { [changed] in await $0.workers.leaseTasks(changed) }
            cluster.world.run(for: .microseconds(200))
        }
        cluster.world.run(for: .seconds(2))
        #expect(try cluster.get(id)["status"] == "processing")
    }

    @Test func drainingNodeRelaysRenewalsButGrantsNothing() throws {
        try cluster.submit(at: 1)
        let lease = try #require(try poll())
        try cluster.drainNode(0)
        _ = try poll(holding: [lease], max: 0)
        #expect(
            try cluster.request("POST", "/api/leases", #"{"worker": "w", "task_types": ["work"]}"#, at: 0).status == 503
        )
    }

    @Test func atMostOnceTaskSurvivesAGrantThatItsOwnerNeverSent() throws {
        let id = try cluster.submit(#""delivery": "at_most_once""#, at: 1)
        let request = LeaseRequest(worker: try #require(NodeName("w")), taskTypes: ["work"], wait: .seconds(1))
        let response = try cluster.killOwnerBeforeCommit(of: id) { node in
            cluster.startCall(at: node) { await $0.workers.leaseTasks(request) }
        }
        // The failover may be complete in time for the same request.
        guard case .tasks(let tasks, _) = response else { return #expect(Bool(false), "\(response)") }
        for task in tasks { try cluster.reportOutcome(task.lease, .completed([0x31])) }
        cluster.world.run(for: .seconds(40))
        #expect(try cluster.runReadyTasks().count + tasks.count == 1)
        #expect(try cluster.get(id)["attempt"] == "1")
    }

    @Test(arguments: [(0, 1_000), (1_000, 0)]) func leaseFromTheFutureIsNotReportedLost(
        laterTerms: UInt64, laterLedgers: UInt32
    ) throws {
        try cluster.submit()
        var lease = try #require(try poll().flatMap { WorkerLease($0) })
        lease.attempt.ledger = LedgerID(lease.attempt.ledger.rawValue + laterLedgers)
        let token = lease.attempt.token
        lease.attempt.token = FencingToken(
            run: token.run, term: Term(token.term.rawValue + laterTerms), attempt: token.attempt)
        #expect(try cluster.request("POST", "/api/leases/\(lease)/extend", #"{"lease_seconds": 60}"#).status == 503)
        #expect(try cluster.request("POST", "/api/leases/\(lease)/progress", #"{"checkpoint": 1}"#).status == 503)
    }
}
