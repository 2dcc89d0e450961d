import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

@Suite(.secondTier) struct MemoryLimitTests {
    private let storageBytes = 120_000

    private func makeCluster(nodes: Int) throws -> APICluster {
        try APICluster(nodes: nodes) { ($0.memoryBytes, $0.hasRedis) = (200_000, false) }
    }

    /// Submits tasks to the first node until it responds with 503, and returns their IDs.
    private func fill(_ cluster: APICluster, with body: String = #"{"task_type": "work"}"#) throws -> [String] {
        var ids: [String] = []
        while true {
            let response = try cluster.request("POST", "/api/tasks", body, at: 0)
            if response.status == 503 { return ids }
            ids.append(try #require(response["id"], "\(response.text)"))
            try #require(ids.count < 1000, "the cluster never rejected a task")
        }
    }

    @Test func aFullClusterHasRoomForAFailoverAndAcceptsTasksAgain() throws {
        let cluster = try makeCluster(nodes: 3)
        cluster.world.run(for: .seconds(8))
        let ids = try fill(cluster)
        for node in 0..<3 {
            #expect(try cluster.sumOfMetric("apus_memory_stored_bytes", at: node) < storageBytes * 11 / 20)
        }
        #expect(try cluster.request("GET", "/api/cluster").text.contains("near its memory limit"))
        cluster.world.nodes[1].crash(.kill)
        try cluster.waitUntilReplicated()
        #expect(try cluster.runReadyTasks().count == ids.count)
        cluster.world.run(for: .seconds(3))
        #expect(try fill(cluster).count > ids.count / 3, "finished tasks must make room")
    }

    @Test func deadLettersTakePrecedenceOverNewTasks() throws {
        let cluster = try makeCluster(nodes: 1)
        let ids = try (0..<70).map { _ in try cluster.submit(#""max_retries": 0"#) }
        try cluster.runReadyTasks(failing: ["null"])
        cluster.world.run(for: .seconds(3))
        #expect(try ids.allSatisfy { try cluster.get($0)["status"] == "failed" })
        #expect(try cluster.request("GET", "/api/cluster").text.contains("purge dead letters"))
    }

    @Test func theStepsOfFailedWorkflowsAreFreedByTheAdvisedPurge() throws {
        let cluster = try makeCluster(nodes: 1)
        let steps = (0..<9).map { #"{"ref": "s\#($0)", "task_type": "work"}"# }.joined(separator: ",")
        func submitWorkflow() throws -> Int {
            try cluster.request("POST", "/api/workflows", #"{"tasks": [\#(steps)]}"#).status
        }
        for _ in 0..<30 where try submitWorkflow() == 202 { try cluster.runReadyTasks(failing: ["s8"]) }
        _ = try fill(cluster)
        #expect(try cluster.report(at: 0).text.contains("purge dead letters"))
        try cluster.post("/api/dead-letters/purge")
        try cluster.wait(for: "room") { try submitWorkflow() == 202 }
    }

    /// Fills the node, and makes its memory critical with long error messages. Returns the tasks that failed, and those
    /// that are still leased.
    private func makeMemoryCritical(in cluster: APICluster) throws -> (failed: [LeasedTask], leased: [LeasedTask]) {
        _ = try fill(cluster)
        let failure = TaskFailure(
            type: "outage", message: String(repeating: "e", count: 4000), isRetryable: true, retryAfter: 600_000)
        let tasks = try cluster.leaseReadyTasks()
        for task in tasks.prefix(20) { try cluster.reportOutcome(task.lease, .failed(failure)) }
        return (Array(tasks.prefix(20)), Array(tasks.dropFirst(20)))
    }

    @Test func failuresOfAFullBacklogAreShortened() throws {
        let cluster = try makeCluster(nodes: 1)
        let tasks = try makeMemoryCritical(in: cluster).failed
        let lengths = try tasks.map { try cluster.get("\($0.lease.attempt.id)")["error.message"]?.count ?? 0 }
        #expect(lengths.last == Limits.errorBytesWhenCritical)
    }

    @Test(arguments: [0, 1]) func criticalMemoryTakesNoLargeValues(excess: Int) throws {
        let cluster = try makeCluster(nodes: 1)
        let wait = try cluster.post("/api/tasks", #"{"task_type": "apus.wait"}"#)
        let lease = try #require(makeMemoryCritical(in: cluster).leased.first).lease
        let value = "\"" + String(repeating: "v", count: Limits.valueBytesWhenCritical - 2 + excess) + "\""
        let checkpoint = try cluster.request("POST", "/api/leases/\(lease)/progress", #"{"checkpoint": \#(value)}"#)
        #expect(checkpoint.status == (excess == 0 ? 200 : 503))
        try cluster.reportOutcome(lease, .completed(Array(value.utf8)))
        #expect(cluster.world.largeResultCount == excess)
        try cluster.post("/api/tasks/\(wait)/complete", #"{"result": \#(value)}"#)
        #expect(cluster.world.largeResultCount == 2 * excess)
    }

    @Test func aWaitMayKeepItsCheckpointButNotEnlargeItWhileMemoryIsCritical() throws {
        let cluster = try makeCluster(nodes: 1)
        try cluster.submit()
        let lease = try #require(cluster.leaseReadyTasks().first).lease
        let checkpoint = Array(repeating: UInt8(ascii: "1"), count: 2000)
        try cluster.post("/api/leases/\(lease)/progress", #"{"checkpoint": "\#(String(repeating: "c", count: 1998))"}"#)
        _ = try makeMemoryCritical(in: cluster)
        #expect(throws: APICluster.Failure.self) {
            try cluster.reportOutcome(lease, .suspended(Suspension(delay: 1000, checkpoint: checkpoint + "1".utf8)))
        }
        try cluster.reportOutcome(lease, .suspended(Suspension(delay: 1000, checkpoint: checkpoint)))
    }

    @Test func aFullBacklogStaysWithinTheLimitThroughManyRetries() throws {
        let cluster = try makeCluster(nodes: 2)
        let ids = try fill(cluster, with: #"{"task_type": "work", "max_retries": 25}"#)
        let failure = TaskFailure(
            type: "outage", message: String(repeating: "e", count: 80), isRetryable: true, retryAfter: 1000)
        for _ in 0..<8 {
            let outcomes = try cluster.leaseReadyTasks().map { ($0.lease, LeaseOutcome.failed(failure)) }
            _ = try cluster.callService { await $0.workers.reportOutcomes(outcomes) }
            cluster.world.run(for: .milliseconds(1100))
            for node in 0..<2 {
                try #require(try cluster.sumOfMetric("apus_memory_stored_bytes", at: node) < storageBytes)
            }
        }
        #expect(try cluster.runReadyTasks().count == ids.count)
    }

    @Test(arguments: ["memory", "max-queued", #"{"max_length": 8}"#, #"{"max_bytes": 40000}"#])
    func aClusterThatIsFullOfNestedWorkflowsRunsThem(limit: String) throws {
        let cluster =
            try limit == "memory"
            ? makeCluster(nodes: 1) : APICluster(nodes: 1) { if limit == "max-queued" { $0.maxQueued = 8 } }
        if limit.hasPrefix("{") { try #require(cluster.request("PATCH", "/api/queues/default", limit).status == 200) }
        let step = #"{"task_type": "run_number", "payload": "\#(String(repeating: "p", count: 2000))"}"#
        _ = try fill(
            cluster, with: #"{"task_type": "apus.workflow", "delay": 3, "payload": {"chain": [\#(step), \#(step)]}}"#)
        try cluster.wait(for: "an empty queue", upTo: .seconds(120)) { try cluster.backlogs().owned == [0] }
        #expect(try cluster.request("GET", "/api/dead-letters")["tasks"] == "[]")
    }

    @Test func aFullClusterTakesTheSignalsAndFilesOfAcceptedTasksOnly() throws {
        let cluster = try makeCluster(nodes: 2)
        _ = try fill(cluster)
        let value = "\"\(String(repeating: "v", count: 2000))\""
        for (number, task) in try cluster.leaseReadyTasks().prefix(2).enumerated() {
            #expect(
                try cluster.request("POST", "/api/files", value, headers: ["Apus-Lease": "\(task.lease)"]).status == 201
            )
            try cluster.reportOutcome(task.lease, .suspended(Suspension(signals: ["go\(number)"])))
            try cluster.post("/api/signals/go\(number)", value)
            try cluster.wait(for: "\(task.lease.attempt.id)", toBe: "pending")
        }
        for path in ["/api/signals/unawaited", "/api/files"] {
            #expect(try cluster.request("POST", path, value).status == 503)
        }
    }

    @Test func anOwnerObeysTheLowerLimitOfItsSecondary() throws {
        let cluster = try APICluster(nodes: 2) { $0.memoryBytesByNode = [1: 200_000] }
        cluster.world.run(for: .seconds(2))
        _ = try fill(cluster)
        #expect(
            (storageBytes / 3..<storageBytes * 11 / 20).contains(
                try cluster.sumOfMetric("apus_memory_stored_bytes", at: 1)))
    }

    @Test(arguments: [(200_000, false), (20_000_000, true)])
    func aBacklogMovesOnlyToANodeWithRoom(memoryBytes: Int, moves: Bool) throws {
        let cluster = try APICluster(nodes: 2) { $0.memoryBytesByNode = [2: memoryBytes] }
        try cluster.submitToEachNode(400)
        cluster.world.addNode().start()
        cluster.world.run(for: .seconds(12))
        #expect(try (cluster.backlogs().stored[2] > 0) == moves)
        #expect(try !cluster.report(at: 0).text.contains("memory limit"))
    }
}
