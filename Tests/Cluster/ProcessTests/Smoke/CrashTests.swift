import ApusAPIModel
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// `kill -9` of one of three nodes, while all nodes have queued and running tasks.
    @Suite(.needsClusterTools) struct Crash {
        @Test func tasksOfKilledNodeRunElsewhereAndNoneIsLost() async throws {
            try await LocalCluster.run { cluster in
                let victim = cluster.nodes[1]
                let survivors = [cluster.nodes[0], cluster.nodes[2]]
                let payload = #"{"milliseconds": 100, "count_file": "runs.txt"}"#
                var ids: [TaskID] = []
                var victimTasks: Set<TaskID> = []
                // The victim's tasks are the oldest, so they run first if the failover preserves their age.
                for node in [victim] + survivors {
                    let accepted = try await node.submit(400, "sleep", payload)
                    ids += accepted
                    if node === victim { victimTasks = Set(accepted) }
                }
                let completed = try await cluster.awaitCompletedTasks(perNode: 30)
                let killedAt = wallClockMilliseconds
                try await victim.kill()

                let tasks = try await cluster.awaitOutcomes(of: ids, from: survivors)
                #expect(tasks.count == 1200)
                #expect(
                    tasks.allSatisfy { $0.status == "completed" },
                    "\(tasks.filter { $0.status != "completed" }.prefix(3))")

                // Find the time of the failover, and the first start of one of the victim's tasks after it.
                let document = try await survivors[0].cluster()
                let failover = try #require(document.failovers.first { $0.from == victim.name }?.at.milliseconds)
                let starts = tasks.filter { victimTasks.contains($0.id) && $0.worker != victim.name }
                    .compactMap(\.startedAt?.milliseconds).filter { $0 >= failover }
                let first = try #require(starts.min(), "no task of the dead node ran after the failover")
                reportMeasurement(
                    "kill -9 of one of 3 nodes: failover after \(failover - killedAt) ms, first start of its tasks elsewhere "
                        + "after \(first - killedAt) ms; \(document.recovered) tasks recovered")
                #expect(document.recovered > 0)
                #expect(document.lost == 0)

                try checkRuns(try cluster.runs(), ids: ids, victim: victim.name)
                checkInterruptions(of: tasks, runs: try cluster.runs(), victim: victim.name)
                #expect(try cluster.repeatedRuns(of: completed) == [], "a completed task ran again")
                try await cluster.awaitHealthy(survivors, within: .seconds(10))
            }
        }

        /// Checks that tasks which only waited for one of the victim's slots do not count as interrupted.
        private func checkInterruptions(of tasks: [TaskDocument], runs: [LocalCluster.HandlerRun], victim: String) {
            let ranOnVictim = Set(runs.filter { $0.node == victim }.map(\.task))
            let others = tasks.filter { $0.interruptions > 0 && !ranOnVictim.contains($0.id.description) }.map(\.id)
            // Each of the victim's 4 slots may have been about to log its task.
            #expect(others.count <= 4, "\(others)")
        }

        /// Checks that every task ran, that the survivors ran no task twice, and that no fencing token was granted
        /// twice.
        private func checkRuns(_ runs: [LocalCluster.HandlerRun], ids: [TaskID], victim: String) throws {
            let byTask = Dictionary(grouping: runs, by: \.task)
            #expect(Set(byTask.keys) == Set(ids.map(\.description)), "every task was run")
            let again = byTask.values.filter { $0.count { $0.node != victim } > 1 }
            #expect(again.isEmpty, "run by survivors more than once: \(again.prefix(3))")
            #expect(Set(runs.map { "\($0.task) \($0.token)" }).count == runs.count, "a token was used twice")
            reportMeasurement("tasks that the killed node had started and that were rerun: \(runs.count - ids.count)")
        }

        @Test func killedNodeRejoinsAfterRestart() async throws {
            try await LocalCluster.run { cluster in
                let victim = cluster.nodes[2]
                try await victim.kill()
                try await cluster.awaitHealthy([cluster.nodes[0], cluster.nodes[1]], within: .seconds(10))
                try victim.start()
                try await cluster.awaitHealthy(within: .seconds(20))
                let ids = try await victim.submit(50, "echo", "1")
                let tasks = try await cluster.awaitOutcomes(of: ids, from: [cluster.nodes[0]])
                #expect(tasks.allSatisfy { $0.status == "completed" })
            }
        }
    }
}
