import ApusAPIModel
import ApusAPIReports
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// What a node is told to do by way of another one.
    @Suite struct Orders {
        @Test func anyNodeChangesWhatAnotherOneLogs() async throws {
            try await LocalCluster.run(.init(nodes: 2)) { cluster in
                let (polled, other) = (cluster.nodes[0], cluster.nodes[1])
                func logged() throws -> String { try String(contentsOfFile: other.log, encoding: .utf8) }
                let answer = try await polled.send(
                    .put, "/api/nodes/\(other.name)/log-level", body: #"{"level": "trace", "for": 60}"#)
                #expect(answer.status == 200, "\(answer.problem)")
                try await cluster.await("it says so") { try logged().contains("log level changed") }
                let refused = try await polled.send(
                    .put, "/api/nodes/\(other.name)/log-level", body: #"{"level": "loud"}"#)
                #expect(refused.status == 422)
            }
        }

        @Test func anyNodeDrainsAndRemovesAnyMember() async throws {
            try await LocalCluster.run { cluster in
                let (polled, drained, leaver) = (cluster.nodes[0], cluster.nodes[1], cluster.nodes[2])
                let ids = try await leaver.submit(50, "sleep", #"{"milliseconds": 50}"#)
                let told = try await polled.send(.post, "/api/nodes/\(leaver.name)/leave")
                #expect(told.status == 202)
                #expect(
                    try told.document(as: StatusDocument.self) == StatusDocument(status: "leaving", node: leaver.name))
                try await cluster.await("it has ended") { !leaver.isAlive }
                let tasks = try await cluster.outcomes(of: ids, from: [polled, drained])
                #expect(tasks.allSatisfy { $0.status == "completed" && $0.interruptions == 0 })

                let draining = try await polled.send(.post, "/api/nodes/\(drained.name)/drain")
                #expect(draining.status == 202)
                #expect(
                    try draining.document(as: StatusDocument.self)
                        == StatusDocument(status: "draining", node: drained.name))
                try await cluster.await("it takes nothing more") {
                    try await drained.send(.get, "/readyz").status == 503
                }
                #expect(drained.isAlive)

                let unknown = try await polled.send(.post, "/api/nodes/node-9/drain")
                #expect(unknown.status == 404)
                #expect("\(unknown.problem)".contains("node-1"), "\(unknown.problem)")
                // It drains itself, too.
                #expect(try await polled.send(.post, "/api/nodes/\(polled.name)/drain").status == 202)
                try await cluster.await("nobody takes anything") {
                    try await polled.send(.get, "/readyz").status == 503
                }
            }
        }
    }
}
