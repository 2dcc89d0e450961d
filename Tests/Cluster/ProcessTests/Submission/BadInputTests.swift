import ApusAPIModel
import ApusMutator
import HTTPTypes
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Invalid requests get a problem document and leave the node working.
    @Suite(.secondTier) struct BadInput {
        private struct Case {
            var method = HTTPRequest.Method.post
            var path = "/api/tasks"
            var body: String?
            var status: UInt
            /// The expected pointer of the first error. Nil skips the check.
            var pointer: String?
        }

        private static let cases = [
            Case(body: #"{"task_type": "echo""#, status: 400),
            Case(body: "", status: 400),
            Case(body: "[]", status: 422),
            Case(body: "{}", status: 422, pointer: "/task_type"),
            Case(body: #"{"task_type": "echo", "priority": 11}"#, status: 422, pointer: "/priority"),
            Case(body: #"{"task_type": "echo", "prioritty": 1}"#, status: 422, pointer: "/prioritty"),
            Case(body: #"{"task_type": "echo", "queue": "A queue"}"#, status: 422, pointer: "/queue"),
            Case(body: #"{"task_type": "ecko"}"#, status: 422, pointer: "/task_type"),
            Case(body: #"{"task_type": "echo", "payload": "\#(String(repeating: "x", count: 1 << 20))"}"#, status: 422),
            Case(method: .get, path: "/api/tasks/01980f4e-5b6a-7c3d-8e9f-0123456789ab", status: 404),
            Case(method: .get, path: "/api/tasks?limit=0", status: 422, pointer: "?limit"),
            Case(method: .get, path: "/api/nothing", status: 404),
            Case(method: .put, path: "/api/tasks", body: "{}", status: 405),
        ]

        @Test func invalidRequestsReturnProblemDocuments() async throws {
            try await LocalCluster.run(.init(nodes: 1, slots: 1)) { cluster in
                let node = cluster.nodes[0]
                for testCase in Self.cases {
                    let response = try await node.send(testCase.method, testCase.path, body: testCase.body)
                    let label = "\(testCase.method) \(testCase.path) \(truncateText(testCase.body ?? "", to: 60))"
                    #expect(response.status == testCase.status, "\(label)")
                    let problem = try response.decodeBodyIgnoringStatus(as: ProblemDocument.self)
                    #expect(problem.status == Int(testCase.status), "\(label)")
                    #expect(!problem.title.isEmpty && !problem.detail.isEmpty, "\(label)")
                    if let pointer = testCase.pointer { #expect(problem.errors.first?.pointer == pointer, "\(label)") }
                }
                let accepted = try await node.submit("echo", "1")
                #expect(try await cluster.awaitOutcomes(of: [accepted.id]).first?.status == "completed")
            }
        }
    }
}
