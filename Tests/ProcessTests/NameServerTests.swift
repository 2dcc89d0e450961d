import ApusAPIModel
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    @Suite(.enabled("mount namespaces are permitted") { await SmallDisk.arePermitted }) struct NameServers {
        /// All calls of a node share a loop. One that has given up must not wait for the thread that looks up its name.
        @Test func aCallThatGivesUpOnANameHoldsUpNobody() async throws {
            try await LocalCluster.run(.init(nodes: 1, hasSilentNameServer: true)) { cluster in
                let body =
                    #"{"task_type": "http", "max_retries": 0, "payload": {"url": "http://slow.example.org/", "timeout": 1}}"#
                let answer = try await cluster.nodes[0].send(.post, "/api/tasks?wait=5", body: body)
                try #require(answer.status == 200, "a node's loop waits for a name server")
                let task = try JSONDecoder().decode(TaskDocument.self, from: Data(answer.body))
                #expect(task.status == "failed")
            }
        }
    }
}
