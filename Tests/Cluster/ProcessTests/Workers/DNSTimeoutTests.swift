import ApusAPIModel
import ApusMutator
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    @Suite(.secondTier, .enabled("requires mount namespaces") { await SmallDisk.isAvailable }) struct DNSTimeouts {
        /// All outbound requests of a node share one event loop, so a request that times out must not wait for its
        /// resolver thread.
        @Test func requestTimeoutDuringDNSLookupDoesNotBlockEventLoop() async throws {
            try await LocalCluster.run(.init(nodes: 1, hasSilentNameServer: true)) { cluster in
                let body =
                    #"{"task_type": "http", "max_retries": 0, "payload": {"url": "http://slow.example.org/", "timeout": 1}}"#
                let response = try await cluster.nodes[0].send(.post, "/api/tasks?wait=5", body: body)
                try #require(response.status == 200, "a node's event loop is blocked by a name server")
                let task = try JSONDecoder().decode(TaskDocument.self, from: Data(response.body))
                #expect(task.status == "failed")
            }
        }
    }
}
