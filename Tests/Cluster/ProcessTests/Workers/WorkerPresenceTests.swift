import ApusAPIModel
import ApusAPIReports
import ApusMutator
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Worker presence, and task types that are declared before their first worker connects.
    @Suite(.secondTier) struct WorkerPresence {
        /// Starts a worker that sends a single long-polling lease request. The worker is a separate process so that the
        /// test can kill it.
        private func launchPollingWorker(
            _ node: TestNode, _ name: String, _ extraArguments: [String], _ supervisor: Supervisor
        ) throws
            -> ProcessIdentity
        {
            let body = #"{"worker": "\#(name)", "task_types": ["resize"], "max": 4, "wait": 60}"#
            let worker = try launchDetached(
                executable: "/usr/bin/env",
                arguments: ["curl", "-s", "--json", body] + extraArguments + [node.url + "/api/leases"],
                environment: Binary.environment, logPath: supervisor.directory + "/\(name)")
            try supervisor.adopt(worker)
            return worker
        }

        @Test func everyNodeListsWorkersAndReportsKilledWorkerAsSilent() async throws {
            try await LocalCluster.run { cluster in
                let supervisor = try Supervisor()
                do {
                    try await checkWorkerPresence(in: cluster, supervisor)
                } catch {
                    try await supervisor.tearDown()
                    throw error
                }
                try await supervisor.tearDown()
            }
        }

        private func checkWorkerPresence(in cluster: LocalCluster, _ supervisor: Supervisor) async throws {
            func workers(_ node: TestNode) async throws -> [WorkerDocument] {
                try await node.get("/api/workers", as: WorkersDocument.self).workers ?? []
            }
            let nodes = cluster.nodes
            let workerHeader =
                #"Apus-Worker: host="web-3", pid=77, slots=8, stuck=2, app="shop 41", library="python 1.2""#
            let currentWorker = try launchPollingWorker(nodes[0], "web-3-7f3a", ["-H", workerHeader], supervisor)
            _ = try launchPollingWorker(nodes[1], "old", [], supervisor)
            try await cluster.waitUntil("all nodes list both workers") {
                for node in nodes where try await workers(node).map(\.name) != ["old", "web-3-7f3a"] { return false }
                return true
            }
            let both = try await workers(nodes[2])
            #expect(both.map(\.state) == ["alive", "alive"] && both.map(\.node) == ["node-2", "node-1"])
            #expect(both.map(\.slots) == [4, 8] && both.map(\.stuck) == [0, 2])
            #expect(both[1].host == "web-3" && both[1].app == "shop 41" && both[1].library == "python 1.2")
            #expect(both[0].taskTypes == ["resize"] && both[0].host == nil)
            try await cluster.awaitAlert(at: nodes[2], containing: "worker web-3-7f3a has 2 stuck handlers")
            #expect(try await nodes[2].cluster().warnings == [])

            currentWorker.sendSignal(SIGKILL)
            let killTime = ContinuousClock.now
            try await cluster.waitUntil("the worker is listed as silent") {
                try await workers(nodes[2]).first { $0.name == "web-3-7f3a" }?.state == "silent"
            }
            reportMeasurement(
                "a killed worker is reported as silent after \(formatDuration(.now - killTime, decimalPlaces: 1))")
            #expect(ContinuousClock.now - killTime < .seconds(10))

            // The surviving worker leases a task, and other nodes report that task as running on the worker.
            let task = try await nodes[2].submit("resize", "1")
            try await cluster.waitUntil("the worker is running a task") {
                try await workers(nodes[0]).first { $0.name == "old" }?.running.map(\.taskID) == [task.id]
            }
        }

        /// Otherwise, a deployment that sets an endpoint and immediately submits tasks would fail intermittently.
        @Test func taskTypeRegisteredOnOneNodeIsImmediatelyAcceptedByAll() async throws {
            let supervisor = try Supervisor()
            let secrets = supervisor.directory + "/secrets"
            try "whsec_\(Data(repeating: 7, count: 32).base64EncodedString())\n".write(
                toFile: secrets, atomically: true, encoding: .utf8)
            try await LocalCluster.run(LocalCluster.Options(nodeArguments: ["--callback-secrets", secrets])) {
                cluster in
                for number in 0..<9 {
                    let (first, others) = (cluster.nodes[number % 3], cluster.nodes)
                    let endpoint = try await first.send(
                        .patch, "/api/task-types/e\(number)", body: #"{"endpoint": "http://127.0.0.1:9/none"}"#)
                    #expect(endpoint.status == 200)
                    for node in others {
                        _ = try await node.submit(json: #"{"task_type": "e\#(number)", "delay": 600}"#)
                    }
                    let lease = try await first.send(
                        .post, "/api/leases", body: #"{"worker": "w", "task_types": ["s\#(number)"]}"#)
                    #expect(lease.status == 200)
                    for node in others {
                        _ = try await node.submit(json: #"{"task_type": "s\#(number)", "delay": 600}"#)
                    }
                }
            }
            try await supervisor.tearDown()
        }

        @Test func declaredTypeIsAcceptedBeforeAnyWorkerConnects() async throws {
            try await LocalCluster.run { cluster in
                let nodes = cluster.nodes
                let task = #"{"task_type": "resize", "payload": 1}"#
                #expect(try await nodes[0].send(.post, "/api/tasks", body: task).status == 422)
                // After the declaration, every node accepts the type immediately, even without the `Apus-Declared`
                // header.
                let declaration = #"{"types": {"resize": {"timeout": 7}}}"#
                #expect(try await nodes[0].send(.put, "/api/apps/shop", body: declaration).status == 200)
                for node in nodes.reversed() { _ = try await node.submit(json: task) }
                let id = try await nodes[1].submit(json: task).id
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
