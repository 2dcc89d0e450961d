import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import Testing

@testable import ApusSimulator

/// Concurrency and rate limits per fairness key, alone and together with other features.
@Suite struct KeyLimitTests {
    private let cluster: APICluster

    init() throws {
        cluster = try APICluster(nodes: 3)
        try #require(try setLimits(#"{"concurrency": 2}"#).status == 200)
    }

    private func setLimits(_ json: String) throws -> APICluster.Response {
        try cluster.request("PATCH", "/api/queues/crawl", #"{"per_key": \#(json)}"#)
    }

    /// Submits tasks through all nodes in turn.
    @discardableResult
    private func submit(_ count: Int, key: String, _ fields: String = "") throws -> [String] {
        try (0..<count).map { _ in try cluster.submit(#""queue": "crawl", "fairness_key": "\#(key)"\#(fields)"#) }
    }

    private func leaseIDs() throws -> [String] { try cluster.leaseReadyTasks().map(\.lease.attempt.id.description) }

    @Test func eachKeyHasItsOwnLimitAndTasksWithoutAKeyHaveNone() throws {
        let ids = try submit(6, key: "a")
        try submit(6, key: "b")
        for _ in 0..<3 { try cluster.submit(#""queue": "crawl""#) }
        let tasks = try cluster.leaseReadyTasks()
        #expect(tasks.map { $0.spec.fairnessKey ?? "" }.sorted() == ["", "", "", "a", "a", "b", "b"])
        let why = try cluster.request("GET", "/api/tasks/\(ids[5])/why")
        #expect(
            why["reason"] == "concurrency"
                && why["detail"] == #"Key \"a\" of queue \"crawl\" is at its concurrency limit of 2 tasks."#)
    }

    @Test func successorCountsInheritedLeases() throws {
        let ids = try submit(4, key: "a")
        let running = try cluster.leaseReadyTasks()
        try cluster.killOwner(of: ids[0])
        try submit(2, key: "a")
        #expect(try running.count == 2 && leaseIDs().isEmpty)
        try cluster.reportOutcome(running[0].lease, .completed([0x31]))
        #expect(try leaseIDs() == [ids[2]])
    }

    @Test func retryCancellationExpiryAndPriorityDecideWhichTaskIsNext() throws {
        try submit(2, key: "a", #", "retry": {"backoff": "fixed", "base": 600}"#)
        let running = try cluster.leaseReadyTasks()
        try submit(1, key: "a", #", "expires_in": 1"#)
        let waiting = try submit(3, key: "a")
        _ = try cluster.request("DELETE", "/api/tasks/\(waiting[0])")
        _ = try cluster.request("PATCH", "/api/tasks/\(waiting[2])", #"{"priority": "high"}"#)
        cluster.world.run(for: .seconds(2))
        try cluster.reportOutcome(running[0].lease, .failed(TaskFailure(type: "e", message: "m", isRetryable: true)))
        #expect(try leaseIDs() == [waiting[2]])
        try cluster.reportOutcome(running[1].lease, .completed([0x31]))
        #expect(try leaseIDs() == [waiting[1]])
        try cluster.post("/api/tasks/\(waiting[0])/retry")
        #expect(try leaseIDs().isEmpty)
    }

    @Test func rateLimitAppliesPerKeyAndIdleKeysKeepNoState() throws {
        #expect(try setLimits(#"{"concurrency": null, "rate_limit": 2}"#).status == 200)
        for key in ["a", "b", "c"] { try submit(10, key: key) }
        let start = cluster.world.now
        let worker = try PollingWorker("w", at: cluster.world.nodes[0], prefetch: 50)
        try cluster.wait(for: "all tasks") { worker.completedCount == 30 }
        #expect((Duration.milliseconds(4500)...Duration.seconds(5)).contains(cluster.world.now - start))
        try cluster.wait(for: "no limiter state", upTo: .seconds(1)) {
            cluster.world.nodes.allSatisfy { $0.inspect(\.limitedKeyCount) == 0 }
        }
    }

    @Test func limitsCanChangeButNotBeRemovedWhileTasksAreUnfinished() throws {
        try submit(5, key: "a")
        #expect(try leaseIDs().count == 2 && setLimits("null").status == 409)
        #expect(try setLimits(#"{"concurrency": 3}"#).status == 200 && leaseIDs().count == 1)
        try cluster.submit(#""queue": "other""#)
        let response = try cluster.request("PATCH", "/api/queues/other", #"{"per_key": {"concurrency": 1}}"#)
        #expect(response.status == 409 && response.text.contains("other"))
    }

    @Test(arguments: [
        ("tasks", #"{TASK, "ordering_key": "o"}"#), ("tasks", #"{TASK, "unique": {"key": "u"}}"#),
        ("workflows", #"{"tasks": [{TASK, "ref": "a"}]}"#),
    ])
    func taskWithAnotherHomeIsRejected(path: String, body: String) throws {
        let task = #""task_type": "work", "queue": "crawl", "fairness_key": "a""#
        let response = try cluster.request("POST", "/api/\(path)", body.replacing("TASK", with: task))
        #expect(response.status == 422 && response.text.contains("per_key"), "\(response.text)")
        #expect(try leaseIDs().isEmpty)
    }

    @Test func idempotencyKeyCountsWithinItsFairnessKey() throws {
        let ids = try ["a", "b"].flatMap { try submit(3, key: $0, #", "idempotency_key": "once""#) }
        #expect(Set(ids[..<3]).count == 1 && Set(ids).count == 2)
    }

    @Test func restoredTasksAreStillLimited() throws {
        try submit(5, key: "a")
        try cluster.replaceByRestoredBackup(nodes: 3)
        try submit(3, key: "a")
        #expect(try leaseIDs().count == 2)
    }

    @Test func restoreAppliesLimitsThatAreNewerThanTheBackup() throws {
        let old = try APICluster(nodes: 3) { $0.seed = 2 }
        for _ in 0..<30 { try old.submit(#""queue": "crawl", "fairness_key": "a""#) }
        let lines = try old.exportBackup()
        #expect(try cluster.callService { try? await $0.backups.restoreBackup(lines, RestoreOptions()).tasks } == 30)
        #expect(try leaseIDs().count == 2)
    }

    @Test func limitsAreRejectedWhereTheyCouldNotBeEnforced() throws {
        try cluster.submit(#""queue": "failing""#)
        #expect(try cluster.runReadyTasks(failing: ["null"]).count == 1)
        for queue in ["failing", "callbacks"] {
            #expect(
                try cluster.request("PATCH", "/api/queues/\(queue)", #"{"per_key": {"concurrency": 1}}"#).status == 409)
        }
        let app = #"{"queues": {"failing": {"per_key": {"concurrency": 1}}}}"#
        let response = try cluster.request("PUT", "/api/apps/shop?dry_run=true", app)
        #expect(response.status == 409, "\(response.text)")
    }

    @Test func removingAbsentLimitsKeepsTheFeatureLevel() throws {
        let fresh = try APICluster()
        #expect(try fresh.request("PATCH", "/api/queues/q", #"{"per_key": null}"#).status == 200)
        #expect(
            fresh.world.nodes[0].inspect { $0.view?.settings.featureLevel ?? .max < Limits.sqsFeatureLevel } == true)
    }

    @Test func heldTasksAreNoDemandForSlots() throws {
        try submit(200, key: "a")
        let running = try cluster.leaseReadyTasks()
        cluster.world.run(for: .seconds(70))
        for task in running { try cluster.reportOutcome(task.lease, .completed([0x31])) }
        let response = try cluster.request("GET", "/api/scaling?queue=crawl")
        #expect(try #require(response["queues.0.slots_wanted"].flatMap(Double.init), "\(response.text)") < 10)
    }

    @Test func messageGroupIsTheKeyOfAnSQSMessage() throws {
        try cluster.createQueue("crawl")
        for _ in 0..<4 { try cluster.send("m", to: "crawl", group: "a") }
        try submit(1, key: "a")
        #expect(try leaseIDs().count == 1 && cluster.receive(from: "crawl", visibility: 5).count == 1)
        #expect(try cluster.receive(from: "crawl").isEmpty && cluster.receive(from: "crawl", wait: 10).count == 1)
    }
}
