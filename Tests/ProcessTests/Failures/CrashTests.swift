import ApusAPIModel
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// `kill -9` of one node of three, with work queued and running everywhere.
    @Suite struct Crash {
        @Test func aKilledNodesTasksRunElsewhereWithinASecondAndNoneIsLost() async throws {
            try await LocalCluster.run { cluster in
                let victim = cluster.nodes[1]
                let survivors = [cluster.nodes[0], cluster.nodes[2]]
                let payload = #"{"milliseconds": 100, "count_file": "runs.txt"}"#
                var ids: [TaskID] = []
                var ofVictim: Set<TaskID> = []
                // Its tasks are the oldest, so that a takeover which keeps their age puts them before all others.
                for node in [victim] + survivors {
                    let accepted = try await node.submit(400, "sleep", payload)
                    ids += accepted
                    if node === victim { ofVictim = Set(accepted) }
                }
                try await cluster.await("all nodes are busy") {
                    let runs = try cluster.runs()
                    return runs.count >= 100 && Set(runs.map(\.node)).count == 3
                }
                let killedAt = wallClock
                try await victim.kill()

                let tasks = try await cluster.outcomes(of: ids, from: survivors)
                #expect(tasks.count == 1200)
                #expect(
                    tasks.allSatisfy { $0.status == "completed" },
                    "\(tasks.filter { $0.status != "completed" }.prefix(3))")

                // When the cluster had decided, and when a task of the dead node first started after that.
                let document = try await survivors[0].cluster()
                let takeover = try #require(document.failovers.first { $0.from == victim.name }?.at.milliseconds)
                let starts = tasks.filter { ofVictim.contains($0.id) && $0.worker != victim.name }
                    .compactMap(\.startedAt?.milliseconds).filter { $0 >= takeover }
                let first = try #require(starts.min(), "no task of the dead node was run after the takeover")
                measured(
                    "kill -9 of one of 3 nodes: takeover after \(takeover - killedAt) ms, first start of its tasks elsewhere "
                        + "after \(first - killedAt) ms; \(document.recovered) tasks recovered")
                #expect(first - killedAt < 1000)
                #expect(document.recovered > 0)
                #expect(document.lost == 0)

                try checkRuns(try cluster.runs(), ids: ids, victim: victim.name)
                let interruptions = Dictionary(grouping: tasks, by: \.interruptions).mapValues(\.count)
                // What its 4 slots ran, and what had ended in them a moment before: nobody had heard of that.
                #expect(1200 - (interruptions[0] ?? 0) <= 8, "\(interruptions)")
                try await cluster.awaitHealthy(survivors, within: .seconds(10))
            }
        }

        /// A survivor runs no task twice, none that it ran is run again elsewhere, and no token is granted twice.
        private func checkRuns(_ runs: [LocalCluster.Run], ids: [TaskID], victim: String) throws {
            let byTask = Dictionary(grouping: runs, by: \.task)
            #expect(Set(byTask.keys) == Set(ids.map(\.description)), "every task was run")
            let again = byTask.values.filter { $0.count { $0.node != victim } > 1 }
            #expect(again.isEmpty, "run by survivors more than once: \(again.prefix(3))")
            #expect(Set(runs.map { "\($0.task) \($0.token)" }).count == runs.count, "a token was used twice")
            measured("tasks that the killed node had begun and that were run again: \(runs.count - ids.count)")
        }

        /// From `kill -9` to the first start, elsewhere, of a task that the dead node owned; again and again.
        /// `APUS_CRASH_KILLS` (5) says how often.
        @Test func aDeadNodesTasksAreRunnableWithinASecond() async throws {
            let kills = ProcessInfo.processInfo.environment["APUS_CRASH_KILLS"].flatMap { Int($0) } ?? 5
            try await LocalCluster.run { cluster in
                var takeovers: [Int64] = []
                var starts: [Int64] = []
                for kill in 0..<kills {
                    let victim = cluster.nodes[kill % cluster.nodes.count]
                    let (takeover, start) = try await recovery(from: victim, of: cluster)
                    takeovers.append(takeover)
                    starts.append(start)
                    try victim.start()
                    try await cluster.awaitHealthy(within: .seconds(20))
                }
                takeovers.sort()
                starts.sort()
                let median = starts[starts.count / 2]
                let worst = starts.last ?? .max
                measured(
                    "crash to runnable over \(kills) kills: median \(median) ms, worst \(worst) ms (\(starts)); "
                        + "takeover: median \(takeovers[takeovers.count / 2]) ms, worst \(takeovers.last ?? .max) ms")
                // On a machine that is busy with other things; what it takes on an idle one is above.
                #expect(median < 600)
                #expect(worst < 2000)
            }
        }

        /// Kills a node that has work. Returns after how many milliseconds its ledger was taken over, and when a task
        /// of it first started after that.
        private func recovery(from victim: TestNode, of cluster: LocalCluster) async throws -> (Int64, Int64) {
            let survivors = cluster.nodes.filter { $0 !== victim }
            let begun = try cluster.runs().count
            let ids = try await victim.submit(150, "sleep", #"{"milliseconds": 100, "count_file": "runs.txt"}"#)
            try await cluster.await("it is at work") { try cluster.runs().count >= begun + 24 }
            let killedAt = wallClock
            try await victim.kill()
            let tasks = try await cluster.outcomes(of: ids, from: survivors)
            #expect(tasks.allSatisfy { $0.status == "completed" })
            let takeovers = try await survivors[0].cluster().failovers
            let takeover = try #require(
                takeovers.filter { $0.from == victim.name && $0.at.milliseconds >= killedAt }.map(\.at.milliseconds)
                    .min(), "no takeover since \(killedAt): \(takeovers)")
            let starts = tasks.filter { $0.worker != victim.name }.compactMap(\.startedAt?.milliseconds)
                .filter { $0 >= takeover }
            let first = try #require(starts.min(), "no task of the dead node was run after the takeover")
            return (takeover - killedAt, first - killedAt)
        }

        @Test func aKilledNodeComesBackAsAMember() async throws {
            try await LocalCluster.run { cluster in
                let victim = cluster.nodes[2]
                try await victim.kill()
                try await cluster.awaitHealthy([cluster.nodes[0], cluster.nodes[1]], within: .seconds(10))
                try victim.start()
                try await cluster.awaitHealthy(within: .seconds(20))
                let ids = try await victim.submit(50, "echo", "1")
                let tasks = try await cluster.outcomes(of: ids, from: [cluster.nodes[0]])
                #expect(tasks.allSatisfy { $0.status == "completed" })
            }
        }
    }
}
