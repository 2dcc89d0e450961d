import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Who is there of the workers, and types that are declared before their first one comes.
    @Suite struct Attendance {
        /// A worker that asks once, and waits; as a process, so that it can be killed.
        private func ask(_ node: TestNode, _ name: String, _ more: [String], _ supervisor: Supervisor) throws
            -> ProcessIdentity
        {
            let body = #"{"worker": "\#(name)", "task_types": ["resize"], "max": 4, "wait": 60}"#
            let worker = try launchDetached(
                "/usr/bin/env", ["curl", "-s", "--json", body] + more + [node.url + "/api/leases"],
                environment: Binary.environment, log: supervisor.folder + "/\(name)")
            try supervisor.adopt(worker)
            return worker
        }

        @Test func everyNodeKnowsWhoIsThereAndWhoIsNotAnyMore() async throws {
            try await LocalCluster.run { cluster in
                let supervisor = try Supervisor()
                do {
                    try await look(at: cluster, supervisor)
                } catch {
                    try await supervisor.end()
                    throw error
                }
                try await supervisor.end()
            }
        }

        private func look(at cluster: LocalCluster, _ supervisor: Supervisor) async throws {
            func workers(_ node: TestNode) async throws -> [WorkerDocument] {
                try await node.get("/api/workers", as: WorkersDocument.self).workers ?? []
            }
            let nodes = cluster.nodes
            let card = #"Apus-Worker: host="web-3", pid=77, slots=8, stuck=2, app="shop 41", library="python 1.2""#
            let new = try ask(nodes[0], "web-3-7f3a", ["-H", card], supervisor)
            _ = try ask(nodes[1], "old", [], supervisor)
            try await cluster.await("all nodes list both") {
                for node in nodes where try await workers(node).map(\.name) != ["old", "web-3-7f3a"] { return false }
                return true
            }
            let both = try await workers(nodes[2])
            #expect(both.map(\.state) == ["alive", "alive"] && both.map(\.node) == ["node-2", "node-1"])
            #expect(both.map(\.slots) == [4, 8] && both.map(\.stuck) == [0, 2])
            #expect(both[1].host == "web-3" && both[1].app == "shop 41" && both[1].library == "python 1.2")
            #expect(both[0].taskTypes == ["resize"] && both[0].host == nil)
            try await cluster.awaitAlert(at: nodes[2], saying: "worker web-3-7f3a has 2 stuck handlers")
            #expect(try await nodes[2].cluster().warnings == [])

            new.signal(SIGKILL)
            let killed = ContinuousClock.now
            try await cluster.await("it is silent") {
                try await workers(nodes[2]).first { $0.name == "web-3-7f3a" }?.state == "silent"
            }
            measured("a killed worker is told of as silent after \(formatDuration(.now - killed, digits: 1))")
            #expect(ContinuousClock.now - killed < .seconds(10))

            // The other one is given a task, and all know which.
            let task = try await nodes[2].submit("resize", "1")
            try await cluster.await("it is at work") {
                try await workers(nodes[0]).first { $0.name == "old" }?.running.map(\.taskID) == [task.id]
            }
        }

        /// Without that a deploy that sets an endpoint, and submits at once, fails now and then.
        @Test func whatOneNodeHasAnsweredOfATypeHoldsAtAll() async throws {
            let supervisor = try Supervisor()
            let secrets = supervisor.folder + "/secrets"
            try "whsec_\(Data(repeating: 7, count: 32).base64EncodedString())\n".write(
                toFile: secrets, atomically: true, encoding: .utf8)
            try await LocalCluster.run(LocalCluster.Options(ofAll: ["--callback-secrets", secrets])) { cluster in
                for number in 0..<9 {
                    let (first, others) = (cluster.nodes[number % 3], cluster.nodes)
                    let endpoint = try await first.send(
                        .patch, "/api/task-types/e\(number)", body: #"{"endpoint": "http://127.0.0.1:9/none"}"#)
                    #expect(endpoint.status == 200)
                    for node in others { _ = try await node.accept(#"{"task_type": "e\#(number)", "delay": 600}"#) }
                    let lease = try await first.send(
                        .post, "/api/leases", body: #"{"worker": "w", "task_types": ["s\#(number)"]}"#)
                    #expect(lease.status == 200)
                    for node in others { _ = try await node.accept(#"{"task_type": "s\#(number)", "delay": 600}"#) }
                }
            }
            try await supervisor.end()
        }

        @Test func aDeclaredTypeIsTakenBeforeItsFirstWorkerComes() async throws {
            try await LocalCluster.run { cluster in
                let nodes = cluster.nodes
                let task = #"{"task_type": "resize", "payload": 1}"#
                #expect(try await nodes[0].send(.post, "/api/tasks", body: task).status == 422)
                // Then any node takes it, at once and without the header.
                let declaration = #"{"types": {"resize": {"timeout": 7}}}"#
                #expect(try await nodes[0].send(.put, "/api/apps/shop", body: declaration).status == 200)
                for node in nodes.reversed() { _ = try await node.accept(task) }
                let id = try await nodes[1].accept(task).id
                #expect(try await nodes[2].task(id).timeout == 7)
                let why = try await nodes[2].send(.get, "/api/tasks/\(id)/why")
                #expect(
                    String(decoding: why.body, as: UTF8.self).contains(
                        #"No worker has served type \"resize\" since it was declared"#),
                    "\(String(decoding: why.body, as: UTF8.self))")
            }
        }
    }
}
