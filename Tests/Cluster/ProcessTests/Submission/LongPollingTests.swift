import ApusAPIModel
import ApusMutator
import ApusPrimitives
import HTTPTypes
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// A submission or query can wait for a task's outcome on any node, even across a failover.
    @Suite(.secondTier) struct LongPolling {
        @Test func submitWithWaitReturnsOutcomeOr202AfterTimeout() async throws {
            try await LocalCluster.run { cluster in
                for node in cluster.nodes.prefix(2) {
                    let done = try await node.send(
                        .post, "/api/tasks?wait=20", body: #"{"task_type": "echo", "payload": [1]}"#)
                    #expect(done.status == 200)
                    let task = try done.decodeSuccessBody(as: TaskDocument.self)
                    #expect(task.status == "completed")
                    #expect(task.result?.text == "[1]")
                    let late = try await node.send(
                        .post, "/api/tasks?wait=0.2",
                        body: #"{"task_type": "sleep", "payload": {"seconds": 2}, "delay": 600}"#)
                    #expect(late.status == 202)
                    let accepted = try late.decodeSuccessBody(as: AcceptedDocument.self)
                    try await node.endDelay(of: accepted.id)
                    let same = try await cluster.nodes[2].get(
                        "/api/tasks/\(accepted.id)?wait=20", as: TaskDocument.self)
                    #expect(same.status == "completed")
                }
            }
        }

        @Test func longPollSurvivesCrashOfTaskOwner() async throws {
            try await LocalCluster.run { cluster in
                let (owner, other, third) = (cluster.nodes[0], cluster.nodes[1], cluster.nodes[2])
                // The delay keeps the task unfinished until its owner has been killed.
                let id = try await owner.submit([#"{"task_type": "echo", "payload": 7, "delay": 3}"#])[0]
                async let first = other.get("/api/tasks/\(id)?wait=25", as: TaskDocument.self)
                async let second = third.get("/api/tasks/\(id)?wait=25", as: TaskDocument.self)
                try await owner.kill()
                for task in [try await first, try await second] {
                    #expect(task.status == "completed")
                    #expect(task.result?.text == "7")
                }
            }
        }
    }
}
