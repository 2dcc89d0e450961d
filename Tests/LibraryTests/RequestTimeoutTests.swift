import Apus
import Foundation
import Testing

@Suite struct RequestTimeoutTests {
    /// Responds with the time that the request was given.
    private struct TimeoutEcho: ClusterTransport {
        func send(_ request: ClusterRequest, within timeout: Duration) async throws -> Data {
            Data("\(timeout.seconds)".utf8)
        }
    }

    @Test func longPollThroughCallGetsItsWaitInAddition() async throws {
        var client = Client(cluster: TimeoutEcho())
        client.timeout = .seconds(30)
        func seconds(_ path: String, _ body: [String: Int]? = nil) async throws -> Double {
            try await RawJSON(validating: client.call("POST", path, body)).decode(Double.self).rounded()
        }
        #expect(try await seconds("/api/tasks") == 10)
        #expect(try await seconds("/api/tasks/1?a=b&wait=45") == 55)
        #expect(try await seconds("/api/leases", ["wait": 20]) == 30)
    }
}
