import ApusAPIModel
import ApusAPIReports
import ApusMutator
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Administrative requests that one node forwards to another.
    @Suite(.secondTier) struct NodeAdministration {
        @Test func anyNodeChangesLogLevelOfAnotherNode() async throws {
            try await LocalCluster.run(.init(nodes: 2)) { cluster in
                let (entryNode, other) = (cluster.nodes[0], cluster.nodes[1])
                func logContents() throws -> String { try String(contentsOfFile: other.log, encoding: .utf8) }
                let response = try await entryNode.send(
                    .put, "/api/nodes/\(other.name)/log-level", body: #"{"level": "trace", "for": 60}"#)
                #expect(response.status == 200, "\(response.problem)")
                try await cluster.waitUntil("the node logs the change") {
                    try logContents().contains("log level changed")
                }
                let rejected = try await entryNode.send(
                    .put, "/api/nodes/\(other.name)/log-level", body: #"{"level": "loud"}"#)
                #expect(rejected.status == 422)
            }
        }

        @Test func anyNodeDrainsAndRemovesAnyMember() async throws {
            try await LocalCluster.run { cluster in
                let (entryNode, drained, leavingNode) = (cluster.nodes[0], cluster.nodes[1], cluster.nodes[2])
                let ids = try await leavingNode.submit(50, "sleep", #"{"milliseconds": 50}"#)
                let leaveResponse = try await entryNode.send(.post, "/api/nodes/\(leavingNode.name)/leave")
                #expect(leaveResponse.status == 202)
                #expect(
                    try leaveResponse.decodeSuccessBody(as: StatusDocument.self)
                        == StatusDocument(status: "leaving", node: leavingNode.name))
                try await cluster.waitUntil("the node has exited") { !leavingNode.isAlive }
                let tasks = try await cluster.awaitOutcomes(of: ids, from: [entryNode, drained])
                #expect(tasks.allSatisfy { $0.status == "completed" && $0.interruptions == 0 })

                let draining = try await entryNode.send(.post, "/api/nodes/\(drained.name)/drain")
                #expect(draining.status == 202)
                #expect(
                    try draining.decodeSuccessBody(as: StatusDocument.self)
                        == StatusDocument(status: "draining", node: drained.name))
                try await cluster.waitUntil("the node accepts no more tasks") {
                    try await drained.send(.get, "/readyz").status == 503
                }
                #expect(drained.isAlive)

                let unknown = try await entryNode.send(.post, "/api/nodes/node-9/drain")
                #expect(unknown.status == 404)
                #expect("\(unknown.problem)".contains("node-1"), "\(unknown.problem)")
                // A node can also drain itself.
                #expect(try await entryNode.send(.post, "/api/nodes/\(entryNode.name)/drain").status == 202)
                try await cluster.waitUntil("no node accepts tasks") {
                    try await entryNode.send(.get, "/readyz").status == 503
                }
            }
        }
    }
}
