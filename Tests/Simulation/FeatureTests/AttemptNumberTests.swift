import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// A handler, its task and the task's events agree on the number of an attempt.
@Suite(.secondTier) struct AttemptNumberTests {
    private let cluster: APICluster
    private let id: String

    init() throws {
        cluster = try APICluster(nodes: 3)
        id = try cluster.submit(#""max_retries": 1, "retry": {"base": 0.01}"#, at: 0)
    }

    /// Leases the task, reports the outcome, and returns the number that the worker was told.
    @discardableResult private func runAttempt(_ outcome: LeaseOutcome) throws -> UInt32 {
        var leased: LeasedTask?
        try cluster.wait(for: "a lease") {
            leased = try cluster.leaseReadyTasks().first
            return leased != nil
        }
        let task = try #require(leased)
        try cluster.reportOutcome(task.lease, outcome)
        return task.attemptNumber
    }

    private func numbers(ofEvents kinds: String...) throws -> [String?] {
        let history = try cluster.request("GET", "/api/tasks/\(id)/events")
        return (0..<30).filter { kinds.contains(history["events.\($0).event"] ?? "") }
            .map { history["events.\($0).attempt"] }
    }

    @Test(arguments: [false, true]) func returnedLeasesTakeNoNumber(failsOver: Bool) throws {
        let failure = LeaseOutcome.failed(TaskFailure(type: "t", message: "m", isRetryable: true))
        try runAttempt(.unstarted)
        #expect(try runAttempt(failure) == 1)
        try runAttempt(.unstarted)
        if failsOver { try cluster.restartNode(0) }
        #expect(try runAttempt(failure) == 2)
        #expect(try cluster.get(id)["attempt"] == "2")
        #expect(try numbers(ofEvents: "attempt_failed", "failed") == ["1", "2"])

        try cluster.post("/api/tasks/\(id)/retry")
        #expect(try [runAttempt(failure), runAttempt(failure)] == [1, 2])
        #expect(try numbers(ofEvents: "started") == ["1", "2", "1", "2"])
    }

    /// Older workers do not say whether a task that they release has started.
    @Test func aLeaseThatMayHaveStartedTakesANumber() throws {
        try runAttempt(.released)
        #expect(try runAttempt(.completed([0x31])) == 2)
        #expect(try numbers(ofEvents: "completed") == ["2"])
    }
}
