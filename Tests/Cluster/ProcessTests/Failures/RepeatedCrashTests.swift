import ApusAPIModel
import ApusMutator
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    @Suite(.secondTier) struct RepeatedCrashes {
        @Test func everyKillOfABusyNodeCausesAFailover() async throws {
            try await LocalCluster.run { cluster in
                for victim in cluster.nodes + cluster.nodes.prefix(2) {
                    try await expectFailover(afterKilling: victim, of: cluster)
                    try victim.start()
                    try await cluster.awaitHealthy(within: .seconds(20))
                }
            }
        }

        private func expectFailover(afterKilling victim: TestNode, of cluster: LocalCluster) async throws {
            let survivors = cluster.nodes.filter { $0 !== victim }
            let initialRuns = try cluster.runs().count
            // On a busy machine, all the other tasks can finish before the kill.
            let delayed = try await victim.submit(json: #"{"task_type": "noop", "delay": 600}"#).id
            let ids = try await victim.submit(150, "sleep", #"{"milliseconds": 100, "count_file": "runs.txt"}"#)
            try await cluster.waitUntil("the node is running tasks") { try cluster.runs().count >= initialRuns + 24 }
            let killedAt = wallClockMilliseconds
            try await victim.kill()
            try await cluster.awaitHealthy(survivors)
            try await survivors[0].endDelay(of: delayed)
            let tasks = try await cluster.awaitOutcomes(of: ids + [delayed], from: survivors)
            #expect(tasks.allSatisfy { $0.status == "completed" })
            let failovers = try await survivors[0].cluster().failovers
            let failover = try #require(
                failovers.filter { $0.from == victim.name && $0.at.milliseconds >= killedAt }.map(\.at.milliseconds)
                    .min(), "no failover since \(killedAt): \(failovers)")
            let starts = tasks.filter { $0.worker != victim.name }.compactMap(\.startedAt?.milliseconds)
            #expect(starts.contains { $0 >= failover }, "no task of the dead node ran after the failover")
        }
    }
}
