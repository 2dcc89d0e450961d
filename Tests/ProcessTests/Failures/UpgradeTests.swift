import ApusAPIModel
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// A cluster goes on while its nodes get the next version, one after another.
    @Suite struct Upgrade {
        private static let perStep = 50

        /// Some are due only when other nodes have been replaced, too: they go through nodes that do not know the new field.
        private static func signed(_ step: Int) -> [String] {
            (0..<perStep).map { number in
                #"{"task_type": "echo", "payload": \#(number), "delay": \#(number % 5 * 2), "submitted_by": "step \#(step)"}"#
            }
        }

        /// The next version can do what the earlier one has never heard of.
        @Test func aTypeOfTasksThatComesNodeByNodeMakesNoDeadLetter() async throws {
            let supervisor = try Supervisor()
            let program = supervisor.folder + "/twice"
            try "#!/bin/sh\ncat && exec sleep 0.05\n".write(toFile: program, atomically: true, encoding: .utf8)
            try FileManager.default.setAttributes([.posixPermissions: 0o755], ofItemAtPath: program)
            let task = #"{"task_type": "exec", "payload": {"program": "twice", "input": 7}, "max_retries": 0}"#
            try await LocalCluster.run { cluster in
                #expect(try await cluster.nodes[0].send(.post, "/api/tasks", body: task).status == 422)
                var ids: [TaskID] = []
                var nodes = cluster.nodes
                for step in nodes.indices {
                    #expect(try await nodes[step].terminate(within: .seconds(30)) == 0)
                    nodes[step] = nodes[step].with(["--programs", supervisor.folder])
                    try nodes[step].start()
                    try await cluster.awaitHealthy(nodes, within: .seconds(20))
                    // Through a node that cannot run them, too, but for the last step.
                    for other in [nodes[step], nodes[(step + 1) % 3]] {
                        try await cluster.await("\(other.name) knows the type") {
                            try await other.send(.post, "/api/tasks", body: task).status == 202
                        }
                        ids += try await other.submit(Array(repeating: task, count: 30))
                    }
                }
                let tasks = try await cluster.outcomes(of: ids, from: nodes)
                #expect(tasks.allSatisfy { $0.status == "completed" && $0.result?.text == "7" })
                let letters = try await nodes[0].send(.get, "/api/tasks?status=failed")
                #expect(String(decoding: letters.body, as: UTF8.self).hasPrefix(#"{"tasks":[]"#))
            }
            try await supervisor.end()
        }

        @Test(.enabled(if: Binary.Version.hasEarlier)) func nodeByNodeUnderLoad() async throws {
            try await LocalCluster.run(.init(version: .earlier)) { cluster in
                let load = Load(cluster)
                var signed: [(id: TaskID, step: Int)] = []
                try await load.whileIt {
                    for (step, node) in cluster.nodes.enumerated() {
                        #expect(try await node.terminate(within: .seconds(30)) == 0)
                        try node.start()
                        try await cluster.awaitHealthy(within: .seconds(20))
                        signed += try await node.submit(Self.signed(step)).map { ($0, step) }
                    }
                }
                measured("each node replaced by the next version under load: \(load.summary)")
                let tasks = try await cluster.outcomes(of: load.accepted)
                #expect(tasks.allSatisfy { $0.status == "completed" })
                for task in tasks { load.tell(task, by: "the end") }
                #expect(load.contradictions.isEmpty, "\(load.contradictions.prefix(3))")
                #expect(load.refusals.isEmpty)
                #expect(load.unreadyCount <= 2 * cluster.nodes.count, "only a node that has just started is not ready")

                // What only the next version knows has gone through nodes of the earlier one, and is still there.
                let ended = try await cluster.outcomes(of: signed.map(\.id))
                let steps = Dictionary(uniqueKeysWithValues: signed.map { ($0.id, $0.step) })
                for task in ended {
                    #expect(task.status == "completed")
                    #expect(task.submittedBy == steps[task.id].map { "step \($0)" }, "\(task.id)")
                }
                for node in cluster.nodes { #expect(try await node.cluster().lost == 0) }
            }
        }
    }
}
