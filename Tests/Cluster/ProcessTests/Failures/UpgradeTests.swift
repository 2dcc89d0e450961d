import ApusAPIModel
import ApusMutator
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// A cluster keeps working during a rolling upgrade.
    @Suite(.secondTier) struct Upgrade {
        private static let tasksPerPhase = 50

        /// Returns tasks with the `submitted_by` field. Some are delayed across later upgrade steps, so they pass
        /// through nodes that do not know the field.
        private static func tasksWithSubmitter(_ step: Int) -> [String] {
            (0..<tasksPerPhase).map { number in
                #"{"task_type": "echo", "payload": \#(number), "delay": \#(number % 5 * 2), "submitted_by": "step \#(step)"}"#
            }
        }

        /// Upgraded nodes support a task type that the remaining nodes do not know.
        @Test func rollingOutNewTaskTypeCreatesNoDeadLetters() async throws {
            let supervisor = try Supervisor()
            let program = supervisor.directory + "/twice"
            try "#!/bin/sh\ncat && exec sleep 0.05\n".write(toFile: program, atomically: true, encoding: .utf8)
            try FileManager.default.setAttributes([.posixPermissions: 0o755], ofItemAtPath: program)
            let task = #"{"task_type": "exec", "payload": {"program": "twice", "input": 7}, "max_retries": 0}"#
            try await LocalCluster.run { cluster in
                #expect(try await cluster.nodes[0].send(.post, "/api/tasks", body: task).status == 422)
                var ids: [TaskID] = []
                var nodes = cluster.nodes
                for step in nodes.indices {
                    #expect(try await nodes[step].terminate(within: .seconds(30)) == 0)
                    nodes[step] = nodes[step].overriding(["--programs", supervisor.directory])
                    try nodes[step].start()
                    try await cluster.awaitHealthy(nodes, within: .seconds(20))
                    // Except in the last step, the second node cannot run these tasks itself.
                    for other in [nodes[step], nodes[(step + 1) % 3]] {
                        try await cluster.waitUntil("\(other.name) knows the type") {
                            try await other.send(.post, "/api/tasks", body: task).status == 202
                        }
                        ids += try await other.submit(Array(repeating: task, count: 30))
                    }
                }
                let tasks = try await cluster.awaitOutcomes(of: ids, from: nodes)
                #expect(tasks.allSatisfy { $0.status == "completed" && $0.result?.text == "7" })
                let deadLetters = try await nodes[0].send(.get, "/api/tasks?status=failed")
                #expect(String(decoding: deadLetters.body, as: UTF8.self).hasPrefix(#"{"tasks":[]"#))
            }
            try await supervisor.tearDown()
        }

        @Test func unknownTaskFieldsSurviveRollingRestart() async throws {
            try await replaceEachNodeUnderLoad(from: .withoutNewestTaskField)
        }

        @Test(.enabled("runs only with --thorough") { ProcessTests.isThorough })
        func rollingUpgradeFromPreviousReleaseLosesNoTasks() async throws {
            try await replaceEachNodeUnderLoad(from: .previousRelease)
        }

        private func replaceEachNodeUnderLoad(from version: Binary.Version) async throws {
            try await LocalCluster.run(.init(version: version)) { cluster in
                let load = LoadGenerator(cluster)
                var submitted: [(id: TaskID, step: Int)] = []
                try await load.run {
                    for (step, node) in cluster.nodes.enumerated() {
                        #expect(try await node.terminate(within: .seconds(30)) == 0)
                        try node.start()
                        try await cluster.awaitHealthy(within: .seconds(20))
                        submitted += try await node.submit(Self.tasksWithSubmitter(step)).map { ($0, step) }
                        guard case .previousRelease = version else { continue }
                        let limits = #"{"per_key": {"concurrency": 1}}"#
                        #expect(try await node.send(.patch, "/api/queues/q\(step)", body: limits).status == 200)
                        let workflow = #"{"chain": [{"task_type": "echo", "ordering_key": "o"}]}"#
                        #expect(try await node.send(.post, "/api/workflows", body: workflow).status == 202)
                    }
                }
                reportMeasurement("rolling upgrade from \(version) under load: \(load.summary)")
                let tasks = try await cluster.awaitOutcomes(of: load.accepted)
                #expect(tasks.allSatisfy { $0.status == "completed" })
                for task in tasks { load.recordOutcome(task, source: "the end") }
                #expect(load.contradictions.isEmpty, "\(load.contradictions.prefix(3))")
                #expect(load.unexpectedResponses.isEmpty)
                #expect(load.unreadyCount <= 2 * cluster.nodes.count, "only a node that has just started is not ready")

                // The new field must survive passing through nodes of the earlier version.
                let finished = try await cluster.awaitOutcomes(of: submitted.map(\.id))
                let steps = Dictionary(uniqueKeysWithValues: submitted.map { ($0.id, $0.step) })
                for task in finished {
                    #expect(task.status == "completed")
                    #expect(task.submittedBy == steps[task.id].map { "step \($0)" }, "\(task.id)")
                }
                for node in cluster.nodes { #expect(try await node.cluster().lost == 0) }
            }
        }
    }
}
