import Apus
import ApusMutator
import ApusTesting
import ApusWebServer
import Foundation
import HTTPTypes
import Synchronization
import Testing

extension ProcessTests {
    /// Batch submission over HTTP, including lost responses.
    @Suite(.secondTier) struct SwiftBatches {
        struct Load: TaskParameters {
            static let taskType = "load"
            var text: String
        }

        struct Unknown: TaskParameters { static let taskType = "unknown" }

        private final class RequestCounter: Sendable { let count = Atomic(0) }

        /// Serves `cluster` over HTTP while `body` runs.
        ///
        /// - Parameter lostResponses: The number of initial requests that the cluster processes but that fail with
        ///   status 504.
        /// - Returns: The number of requests received.
        private func withLossyNode(
            _ cluster: TestCluster, lostResponses: Int, _ body: (Client) async throws -> Void
        ) async throws -> Int {
            let counter = RequestCounter()
            try await withFakeNode { request in
                let isLost = counter.count.add(1, ordering: .relaxed).newValue <= lostResponses
                do {
                    let response = try await cluster.send(
                        ClusterRequest(request.method.rawValue, request.head.target, Data(request.body)),
                        within: .seconds(10))
                    return isLost ? Response(status: .gatewayTimeout) : Response(status: .ok, body: Array(response))
                } catch {
                    return Response(status: .unprocessableContent)
                }
            } _: { url in
                try await body(Client(url))
            }
            return counter.count.load(ordering: .relaxed)
        }

        private var cluster: TestCluster {
            var handlers = Handlers()
            handlers.add(Load.self) { _, _ in }
            return TestCluster(handlers)
        }

        /// The 9 MB of payloads need two requests.
        @Test func batchIsSubmittedOnceDespiteLostResponses() async throws {
            let cluster = cluster
            let texts = (0..<9).map { "\($0)" + String(repeating: "x", count: 1_000_000) }
            let requests = try await withLossyNode(cluster, lostResponses: 2) { client in
                let tasks = try await client.submit(contentsOf: texts.lazy.map(Load.init))
                #expect(Set(tasks.map(\.id)).count == 9)
            }
            #expect(requests == 2 + 2)
            #expect(try await cluster.submitted(Load.self).map(\.text) == texts)
        }

        @Test func batchWithIdempotencyKeyIsSubmittedOnce() async throws {
            let cluster = cluster
            let options = TaskOptions(idempotencyKey: "import-7")
            let first = try await cluster.client.submit(
                contentsOf: [Load(text: "a"), Load(text: "a")], options: options)
            let again = try await cluster.client.submit(
                contentsOf: [Load(text: "a"), Load(text: "a")], options: options)
            #expect(first.map(\.id) == again.map(\.id) && first[0].id != first[1].id)
            #expect(try await cluster.client.submit(contentsOf: [Load]()).isEmpty)
        }

        /// Some tasks of the batch are accepted, and the caller needs to know which.
        @Test func partialRejectionReportsAcceptedAndRejectedTasks() async throws {
            await #expect(throws: Refused.self) { try await cluster.client.submit(contentsOf: [Unknown(), Unknown()]) }
            let responses = [
                #"{"results": [{"id": "1"}, {"error": {"status": 503, "detail": "full"}}, {"error": {"status": 422, "detail": "no"}}]}"#,
                #"{"results": [{"error": {"status": 409, "type": "/docs#key-pending", "detail": "under way"}}]}"#,
                #"{"results": [{"id": "2"}]}"#,
            ]
            let client = Client(cluster: ScriptedTransport(responses: responses))
            let error = await #expect(throws: PartlyRefused.self) {
                try await client.submit(contentsOf: ["a", "b", "c"].map(Load.init))
            }
            #expect(error?.accepted == [0: "1", 1: "2"])
            #expect(error?.refused.mapValues { "\($0)" } == [2: "request rejected (HTTP 422): no"])
            #expect(
                error?.description.hasPrefix("1 of 3 tasks were not accepted; the first error is at index 2") == true)
        }

        /// Returns the given responses in order.
        private final class ScriptedTransport: ClusterTransport {
            private let responses: Mutex<[String]>

            init(responses: [String]) { self.responses = Mutex(responses) }

            func send(_ request: ClusterRequest, within timeout: Duration) async throws -> Data {
                responses.withLock { Data($0.removeFirst().utf8) }
            }
        }
    }
}
