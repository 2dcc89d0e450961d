import ApusAPIModel
import ApusMutator
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// `kill -9` of all nodes. Every acknowledged task is on disk and is recovered after the restart.
    @Suite(.secondTier) struct Restart {
        enum Scenario: String, CaseIterable {
            case allComeBack
            case oneDiskIsLost
            case onlyTwoComeBack
        }

        private static let tasksPerNode = 500

        /// Returns short tasks, of which one fifth are delayed and one fifth have a high priority.
        private static func mixedTasks(_ count: Int) -> [String] {
            (0..<count).map { number in
                let extra = number % 5 == 1 ? #", "delay": 4"# : number % 5 == 2 ? #", "priority": 9"# : ""
                return #"{"task_type": "sleep", "payload": {"milliseconds": 40, "count_file": "runs.txt"}\#(extra)}"#
            }
        }

        /// `onlyTwoComeBack` takes about 30 s, because a cold start waits for the third node.
        @Test(arguments: ProcessTests.isThorough ? Scenario.allCases : [.allComeBack, .oneDiskIsLost])
        func whenAllNodesAreKilledNoTaskIsLost(_ scenario: Scenario) async throws {
            let seed = UInt64.random(in: .min ... .max)
            print("seed: \(seed)")
            var random = SeededGenerator(seed: seed)
            try await LocalCluster.run { cluster in
                var ids: [TaskID] = []
                for node in cluster.nodes { ids += try await node.submit(Self.mixedTasks(Self.tasksPerNode)) }
                let completed = try await cluster.awaitCompletedTasks(perNode: 20)
                // Suspend all nodes first. Otherwise, a survivor could remove the first killed node from the voters,
                // and a lost disk would then be a second failure.
                for node in cluster.nodes { try node.signal(SIGSTOP) }
                for node in cluster.nodes.shuffled(using: &random) { try node.signal(SIGKILL) }
                for node in cluster.nodes { try await node.reap() }
                let before = try cluster.runs()
                #expect(before.count < ids.count / 2, "most tasks were still queued")

                var returning = cluster.nodes.shuffled(using: &random)
                switch scenario {
                case .allComeBack: break
                case .oneDiskIsLost: try returning[0].wipe()
                case .onlyTwoComeBack: returning.removeLast()
                }
                returning.shuffle(using: &random)
                let startTime = ContinuousClock.now
                try await restartNodes(returning, of: cluster, before: before, using: &random)
                if scenario == .onlyTwoComeBack {
                    // The missing node may have the only complete replica, so only an operator can go on without it.
                    try await cluster.waitUntil("the recovery succeeds", within: .seconds(60)) {
                        #expect(try await returning[0].cluster().status == "degraded")
                        return try await returning[0].send(.post, "/api/cluster/recover?give_up=true").status == 200
                    }
                }

                let tasks = try await cluster.awaitOutcomes(of: ids, from: returning, within: .seconds(90))
                reportMeasurement(
                    "\(scenario): \(ids.count) tasks, \(before.count) started before kill -9 of all nodes, the others complete "
                        + "\(formatDuration(ContinuousClock.now - startTime)) after the restart")
                #expect(tasks.count == ids.count)
                let others = tasks.filter { $0.status != "completed" }
                #expect(others.isEmpty, "\(others.prefix(3))")
                let recorded = Dictionary(uniqueKeysWithValues: completed.map { ($0.id, $0) })
                for task in tasks {
                    guard let earlier = recorded[task.id] else { continue }
                    #expect(earlier.finishedAt == task.finishedAt && earlier.worker == task.worker, "\(task.id)")
                }
                #expect(try cluster.repeatedRuns(of: completed) == [], "a completed task ran again")
                try checkRuns(try cluster.runs(), startedBefore: before.count, ids: ids)
                try await cluster.awaitHealthy(returning, within: .seconds(30))
                for node in returning { #expect(try await node.cluster().lost == 0) }
            }
        }

        /// Starts the nodes at random intervals, and checks that the first node neither accepts nor runs tasks until it
        /// has a majority.
        private func restartNodes(
            _ returning: [TestNode], of cluster: LocalCluster, before: [LocalCluster.HandlerRun],
            using random: inout SeededGenerator
        ) async throws {
            try returning[0].start()
            try await cluster.waitUntil("the first node listens") {
                (try? await returning[0].send(.get, "/livez").status) == 200
            }
            let response = try await returning[0].send(.post, "/api/tasks", body: #"{"task_type": "echo"}"#)
            #expect(response.status == 503, "a node without a majority accepts nothing")
            try await Task.sleep(for: .milliseconds(Int.random(in: 0...1500, using: &random)))
            #expect(try cluster.runs() == before, "a node without a majority runs nothing")
            for node in returning.dropFirst() {
                try node.start()
                try await Task.sleep(for: .milliseconds(Int.random(in: 0...700, using: &random)))
            }
        }

        /// Checks that no task runs twice after the restart, and that no fencing token is reused.
        private func checkRuns(_ runs: [LocalCluster.HandlerRun], startedBefore count: Int, ids: [TaskID]) throws {
            #expect(Set(runs.map(\.task)) == Set(ids.map(\.description)), "exactly the submitted tasks ran")
            #expect(Set(runs.map { "\($0.task) \($0.token)" }).count == runs.count, "a token was used twice")
            let after = Dictionary(grouping: runs.dropFirst(count), by: \.task).values.filter { $0.count > 1 }
            #expect(after.isEmpty, "run twice after the restart: \(after.prefix(3))")
            reportMeasurement("run again after the restart: \(runs.count - ids.count)")
        }

        @Test func rollingRestartUnderLoadLosesNoTasks() async throws {
            try await LocalCluster.run { cluster in
                let load = LoadGenerator(cluster)
                try await load.run {
                    for node in cluster.nodes {
                        try await cluster.waitUntil("the node has tasks") {
                            try cluster.runs().contains { $0.node == node.name }
                        }
                        try await node.kill()
                        try node.start()
                        try await cluster.awaitHealthy(within: .seconds(20))
                    }
                    #expect(try await cluster.nodes[0].terminate(within: .seconds(30)) == 0)
                    try cluster.nodes[0].start()
                    try await cluster.awaitHealthy(within: .seconds(20))
                }
                let tasks = try await cluster.awaitOutcomes(of: load.accepted)
                #expect(tasks.allSatisfy { $0.status == "completed" })
                for task in tasks { load.recordOutcome(task, source: "the end") }
                #expect(load.contradictions.isEmpty, "\(load.contradictions.prefix(3))")
                reportMeasurement("three kills and restarts under load, one after another: \(load.summary)")
            }
        }
    }
}
