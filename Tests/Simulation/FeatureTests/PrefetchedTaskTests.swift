import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// Tests other features on a task that a worker has prefetched and not started.
@Suite(.secondTier) struct PrefetchedTaskTests {
    private let cluster: APICluster
    private let lease: WorkerLease
    private let held: [WorkerLease]
    private var id: String { "\(lease.attempt.id)" }

    init() throws {
        cluster = try APICluster(nodes: 3)
        for _ in 0..<5 { try cluster.submit(#""max_retries": 1, "expires_in": 100"#, at: 0) }
        let worker = try PollingWorker("w", at: cluster.world.nodes[1], prefetch: 8, isSlow: true)
        try cluster.wait(for: "the leases") { worker.received.count == 5 }
        lease = try #require(worker.received.first { $0.isPrefetched }).lease
        held = worker.received.map(\.lease).reversed()
    }

    /// Fails the task's next attempt, and expects that its only retry is still available.
    private func expectUnusedRetry() throws {
        var next: LeasedTask?
        try cluster.wait(for: "the next lease", upTo: .seconds(90)) {
            next = try cluster.leaseReadyTasks().first { $0.lease.attempt.id == lease.attempt.id }
            if next == nil { cluster.world.run(for: .seconds(1)) }
            return next != nil
        }
        let failure = TaskFailure(type: "t", message: "m", isRetryable: true)
        try cluster.reportOutcome(try #require(next).lease, .failed(failure))
        #expect(["scheduled", "pending"].contains(try cluster.get(id)["status"]))
    }

    /// Sends the request of a worker without a free slot, at a node that has to contact the owner about its leases.
    private func prefetchAhead(unstarted: String = "1") throws -> APICluster.Response {
        let holding = held.map { "\"\($0)\"" }.joined(separator: ",")
        return try cluster.request(
            "POST", "/api/leases",
            #"{"worker": "w", "task_types": ["work"], "max": 4, "wait": 10, "holding": [\#(holding)]}"#,
            at: 2, headers: ["Apus-Prefetch": "8", "Apus-Unstarted": unstarted])
    }

    @Test func theAttemptAfterItsReturnIsTheFirstInItsEvents() throws {
        try cluster.reportOutcome(lease, .released)
        try expectUnusedRetry()
        let history = try cluster.request("GET", "/api/tasks/\(id)/events")
        #expect(history["events.5.event"] == "attempt_failed" && history["events.5.attempt"] == "1", "\(history.text)")
    }

    @Test func listingItAsUnstartedNeitherStartsNorRevokesIt() throws {
        let start = cluster.world.now
        #expect(try prefetchAhead()["leases"] == "[]")
        #expect(cluster.world.now - start < .seconds(1))
        #expect(try cluster.get(id)["status"] == "processing")
        #expect(try cluster.get(id)["started_at"] == "null")
        #expect(try cluster.get("\(held[1].attempt.id)")["started_at"] != "null")
    }

    @Test(arguments: [#""delivery": "at_most_once""#, #""timeout": 0.9"#])
    func prefetchingAheadEndsAtATaskThatMustNotWait(fields: String) throws {
        let ids = try ["", "", fields, ""].map { try cluster.submit($0, at: 0) }
        let response = try prefetchAhead()
        #expect(ids.map(response.text.contains) == [true, true, false, false])
        #expect(response.text.split(separator: #""prefetched":true"#).count == 3)
    }

    @Test func itsCancellationReachesTheWorkerOnceItIsListedAsStarted() throws {
        #expect(try cluster.request("DELETE", "/api/tasks/\(id)").status < 300)
        #expect(try prefetchAhead()["stop"] == "[]")
        let start = cluster.world.now
        #expect(try prefetchAhead(unstarted: "0")["stop"]?.contains("cancelled") == true)
        #expect(cluster.world.now - start < .milliseconds(500))
    }

    @Test(arguments: [("5", 200), ("6", 400), ("-1", 400), ("x", 400)])
    func theUnstartedLeasesMustBeListed(header: String, status: Int) throws {
        #expect(try prefetchAhead(unstarted: header).status == status)
    }

    @Test func cancellationTakesEffectWhenItIsReturned() throws {
        #expect(try cluster.request("DELETE", "/api/tasks/\(id)").status < 300)
        try cluster.reportOutcome(lease, .released)
        try cluster.wait(for: id, toBe: "cancelled")
    }

    @Test func itStillExpiresAfterItIsReturned() throws {
        try cluster.reportOutcome(lease, .released)
        cluster.world.run(for: .seconds(100))
        try cluster.wait(for: id, toBe: "expired")
    }

    @Test func returningItUsesNoRetry() throws {
        try cluster.reportOutcome(lease, .released)
        try expectUnusedRetry()
    }

    @Test func losingItsOwnerAndItsWorkerUsesNoRetry() throws {
        cluster.world.nodes[0].crash(.kill)
        try expectUnusedRetry()
    }

    @Test func restoringItFromABackupUsesNoRetry() throws {
        try cluster.replaceByRestoredBackup()
        try expectUnusedRetry()
    }
}
