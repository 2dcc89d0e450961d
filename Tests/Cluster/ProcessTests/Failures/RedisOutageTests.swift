import ApusAPIModel
import ApusMutator
import ApusPrimitives
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Redis stops, restarts empty, or is flushed. No node may die, no task may be lost, and all results must
    /// eventually reach Redis.
    @Suite(.secondTier) struct RedisOutage {
        @Test func tasksRunDuringRedisOutageAndResultsAreWrittenAfterwards() async throws {
            try await LocalCluster.run { cluster in
                let payload = #"{"milliseconds": 50}"#
                var ids = try await cluster.nodes[0].submit(200, "sleep", payload)
                try await cluster.waitUntil("some results are in Redis") {
                    try cluster.redis.results(of: ids.map(\.description), cluster: cluster.name) >= 20
                }
                try await cluster.redis.kill()

                for node in cluster.nodes { ids += try await node.submit(50, "sleep", payload) }
                let tasks = try await cluster.awaitOutcomes(of: ids)
                #expect(tasks.allSatisfy { $0.status == "completed" && $0.interruptions == 0 })
                for node in cluster.nodes {
                    let alive = try await node.cluster().members.filter { $0.state == "alive" }
                    #expect(alive.count == cluster.nodes.count, "members are found by gossip")
                }

                try await cluster.redis.start()
                try await expectAllResults(ids, cluster, "after Redis restarted empty")
                _ = try cluster.redis.execute("FLUSHALL")
                try await expectAllResults(ids, cluster, "after Redis was flushed")
                try await cluster.awaitHealthy()
            }
        }

        @Test func redisErrorIsQuotedInWarningsAndLogs() async throws {
            try await LocalCluster.run { cluster in
                #expect(try await cluster.nodes[0].cluster().warnings == [])
                _ = try cluster.redis.execute("CONFIG", "SET", "maxmemory", "1")
                try await cluster.waitUntil("all nodes report the Redis error") {
                    let document = try await cluster.nodes[0].cluster()
                    return document.status == "degraded"
                        && document.warnings.contains {
                            $0.hasPrefix("node-1, node-2, node-3 cannot use Redis")
                                && $0.contains("OOM command not allowed")
                        }
                }
                #expect(try await MetricsScrape(cluster.nodes[1]).value("apus_registry_connected") == 0)
                #expect(
                    try String(contentsOfFile: cluster.nodes[2].log, encoding: .utf8).contains(
                        "OOM command not allowed"))
                let ids = try await cluster.nodes[0].submit(20, "noop", "null")
                _ = try await cluster.awaitOutcomes(of: ids)
                _ = try cluster.redis.execute("CONFIG", "SET", "maxmemory", "0")
                try await expectAllResults(ids, cluster, "after Redis had free memory again")
                try await cluster.waitUntil("all warnings have cleared") {
                    try await cluster.nodes[0].cluster().status == "healthy"
                }
            }
        }

        @Test func nodeJoinsThroughSeedsWhileRedisIsDown() async throws {
            try await LocalCluster.run { cluster in
                let node = cluster.nodes[1]
                try await node.kill()
                try await cluster.redis.kill()
                try await cluster.awaitHealthy([cluster.nodes[0], cluster.nodes[2]], within: .seconds(10))
                try node.start()
                try await cluster.awaitHealthy(within: .seconds(20))
            }
        }

        private func expectAllResults(_ ids: [TaskID], _ cluster: LocalCluster, _ when: String) async throws {
            let startTime = ContinuousClock.now
            let names = ids.map(\.description)
            try await cluster.waitUntil("all results are in Redis \(when)", within: .seconds(40)) {
                try cluster.redis.results(of: names, cluster: cluster.name) == names.count
            }
            reportMeasurement(
                "\(names.count) results are in Redis again \(formatDuration(ContinuousClock.now - startTime)) \(when)")
        }
    }
}
