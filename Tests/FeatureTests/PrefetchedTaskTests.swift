import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// Tests other features on a task that a worker has prefetched and not started.
@Suite struct PrefetchedTaskTests {
    private let cluster: APICluster
    private let lease: WorkerLease
    private var id: String { "\(lease.attempt.id)" }

    init() throws {
        cluster = try APICluster(nodes: 3)
        for _ in 0..<5 { try cluster.submit(#""max_retries": 1, "expires_in": 100"#, at: 0) }
        let worker = try PollingWorker("w", at: cluster.world.nodes[1], prefetch: 8, isSlow: true)
        try cluster.wait(for: "the leases") { worker.received.count == 5 }
        lease = try #require(worker.received.first { $0.isPrefetched }).lease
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
