import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// Tests how many results are stored and read at once, in the current formats and in those of the previous release.
@Suite(.secondTier) struct StoredResultTests {
    private func makeCluster(
        nodes: Int = 3, isUpgraded: Bool = false, _ configure: (inout WorldSettings) -> Void = { _ in }
    )
        throws -> APICluster
    {
        try APICluster(nodes: nodes) {
            ($0.inlineResultBytes, $0.initialFeatureLevel) = (100, isUpgraded ? 9 : nil)
            configure(&$0)
        }
    }

    /// Completes a task with each result in one request, and returns the tasks' IDs.
    private func complete(_ results: [String], in cluster: APICluster, beforeReport: () -> Void = {}) throws -> [String]
    {
        for _ in results { try cluster.submit(at: 0) }
        cluster.world.run(for: .milliseconds(300))
        let leases = try cluster.leaseReadyTasks(at: 0).map(\.lease)
        let outcomes = zip(leases, results).map { (lease: $0, outcome: LeaseOutcome.completed(Array($1.utf8))) }
        beforeReport()
        let verdicts = try cluster.callService(onNodeAt: 0) { await $0.workers.reportOutcomes(outcomes) }
        try #require(verdicts == results.map { _ in .settled(isRecorded: true, status: .completed, next: nil) })
        return leases.map { "\($0.attempt.id)" }
    }

    private let largeResults = (1...20).map { String(repeating: "\($0 % 9 + 1)", count: 100 + $0) }

    private func expectResults(_ results: [String], of ids: [String], in cluster: APICluster) throws {
        #expect(try ids.map { try cluster.get($0)["result"] } == results)
    }

    @Test func largeResultsOfOneRequestShareSyncsAndSurviveAPowerLoss() throws {
        let cluster = try makeCluster { $0.hasRedis = false }
        func syncCount() -> Int { cluster.world.nodes.reduce(0) { $0 + $1.disk.counters.syncs } }
        var before = 0
        let ids = try complete(largeResults, in: cluster) { before = syncCount() }
        #expect(syncCount() - before <= 12)
        for node in cluster.world.nodes { node.crash(.powerLoss) }
        for node in cluster.world.nodes { node.start() }
        try cluster.waitUntilReplicated()
        try expectResults(largeResults, of: ids, in: cluster)
        #expect(cluster.world.nodes.flatMap(\.resultFiles).count == 40)
    }

    @Test(arguments: [false, true]) func resultsGetAFileEachWithoutHardLinksOrDuringAnUpgrade(isUpgraded: Bool) throws {
        let cluster = try makeCluster(isUpgraded: isUpgraded) { $0.hasRedis = false }
        for node in cluster.world.nodes { node.disk.settings.supportsLinks = isUpgraded }
        try expectResults(largeResults, of: try complete(largeResults, in: cluster), in: cluster)
        #expect(cluster.world.nodes.flatMap(\.resultFiles).map(\.offset) == Array(repeating: 0, count: 40))
    }

    @Test(arguments: [false, true]) func redisReturnsTheSameDocumentAsTheOwner(isUpgraded: Bool) throws {
        let cluster = try makeCluster(isUpgraded: isUpgraded)
        let failed = try cluster.submit(
            #""max_retries": 0, "metadata": {"a": "b"}, "idempotency_key": "k", "expires_in": 90"#)
        let lease = try #require(cluster.leaseReadyTasks().first).lease
        try cluster.reportOutcome(lease, .failed(TaskFailure(type: "t", message: "m", isRetryable: true)))
        let cancelled = try cluster.submit(#""delay": 50, "priority": 9, "unique": "u""#)
        #expect(try cluster.request("DELETE", "/api/tasks/\(cancelled)").status == 200)
        let ids = try complete(["null", #"{"a": 1}"#], in: cluster) + [failed, cancelled]
        let redis = try #require(cluster.world.redis)
        try cluster.wait(for: "the writes") { redis.results.count == ids.count }
        for id in ids {
            let stored = String(decoding: redis.results[try #require(TaskID(id))]?.document ?? [], as: UTF8.self)
            #expect(try stored.hasSuffix(cluster.get(id).text.dropFirst()), "\(stored)")
        }
        let size = try #require(TaskID(ids[0]).flatMap(redis.readResult)).count
        #expect(isUpgraded ? size > 800 : size < 200, "\(size) bytes")
    }

    /// With `cachedOutcomes` 0, the results come from Redis.
    @Test(arguments: [0, 100]) func oneRequestReturnsTheResultsOfCompletedTasksOnly(cachedOutcomes: Int) throws {
        let cluster = try makeCluster { $0.retention.cachedOutcomes = cachedOutcomes }
        let completed = try complete(["null", #"{"a": 1}"#], in: cluster)
        let (cancelled, waiting) = (try cluster.submit(), try cluster.submit())
        #expect(try cluster.request("DELETE", "/api/tasks/\(cancelled)").status == 200)
        cluster.world.run(for: .seconds(1))
        let path = "/api/results?ids=\(completed[1]),\(waiting),\(TaskID(high: 1, low: 1)),\(cancelled),\(completed[0])"
        let all = #"{"results":[{"id":"\#(completed[1])","result":{"a": 1}},{"id":"\#(completed[0])","result":null}]}"#
        #expect(try cluster.request("GET", path, at: 2).text == all)
        for (queue, expected) in [("default", all), ("mail", #"{"results":[]}"#)] {
            let created = try cluster.request(
                "POST", "/api/tokens/\(queue)", #"{"scopes": ["submit"], "queues": ["\#(queue)"]}"#, at: 0)
            let token = try #require(created["token"])
            #expect(try cluster.request("GET", path, at: 0, token: token).text == expected)
        }
    }

    @Test func aRequestForResultsIsLimitedInIDsAndBytes() throws {
        let cluster = try makeCluster(nodes: 1) { $0.inlineResultBytes = Limits.inlineResultBytes }
        let id = try complete([#""\#(String(repeating: "x", count: 60_000))""#], in: cluster)[0]
        func request(idCount: Int) throws -> APICluster.Response {
            try cluster.request(
                "GET", "/api/results?ids=" + Array(repeating: id, count: idCount).joined(separator: ","))
        }
        #expect(try (1_000_000...1 << 20).contains(request(idCount: 100).body.count))
        for response in [
            try request(idCount: 101), try request(idCount: 0), try cluster.request("GET", "/api/results"),
        ] {
            #expect(response.status == 422 && response.text.contains("?ids"), "\(response.text)")
        }
    }
}
