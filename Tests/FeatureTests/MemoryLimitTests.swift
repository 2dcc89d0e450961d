import ApusPrimitives
import ApusSimulator
import ApusTaskLedger
import Testing

@Suite struct MemoryLimitTests {
    private let storageBytes = 120_000

    private func makeCluster(nodes: Int) throws -> APICluster {
        try APICluster(nodes: nodes) { ($0.memoryBytes, $0.hasRedis) = (200_000, false) }
    }

    /// Submits tasks to the first node until it responds with 503, and returns their IDs.
    private func fill(_ cluster: APICluster) throws -> [String] {
        var ids: [String] = []
        while true {
            let response = try cluster.request("POST", "/api/tasks", #"{"task_type": "work"}"#, at: 0)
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

    @Test func failuresOfAFullBacklogAreShortened() throws {
        let cluster = try makeCluster(nodes: 1)
        _ = try fill(cluster)
        let failure = TaskFailure(
            type: "outage", message: String(repeating: "e", count: 4000), isRetryable: true, retryAfter: 600_000)
        let tasks = try cluster.leaseReadyTasks().prefix(20)
        for task in tasks { try cluster.reportOutcome(task.lease, .failed(failure)) }
        let lengths = try tasks.map { try cluster.get("\($0.lease.attempt.id)")["error.message"]?.count ?? 0 }
        #expect(lengths.last == Limits.errorBytesWhenCritical)
    }
}
