import Apus
import ApusHTTPAPI
import Foundation
import Synchronization

/// Sends API requests directly to the node in this process, without a network connection.
final class InProcessTransport: ClusterTransport {
    private let api = Mutex<DirectAPI?>(nil)

    /// Attaches the node's API. The node is created after the handlers that use this transport.
    func connect(to api: DirectAPI) { self.api.withLock { $0 = api } }

    func sendOnce(
        _ method: String, _ path: String, _ body: Data?, headers: [String: String], within timeout: Duration
    ) async throws -> Data {
        guard let api = api.withLock({ $0 }) else { throw Unavailable(reason: "the node has not started") }
        let headers = headers.merging(TracePropagation.headers) { own, _ in own }
        let response = await api.sendRequest(method: method, path: path, body: Array(body ?? Data()), headers: headers)
        let data = Data(response.body)
        guard response.status >= 300 else { return data }
        throw ProblemDetails.makeError(httpStatus: response.status, responseBody: data)
    }

    /// Retries on the same node until the timeout elapses, because there is no other node to try.
    func sendWithRetry(
        _ method: String, _ path: String, _ body: Data?, headers: [String: String], within timeout: Duration,
        extraResponseTime: Duration
    ) async throws -> Data {
        let deadline = ContinuousClock.now + timeout
        while true {
            do {
                return try await sendOnce(method, path, body, headers: headers, within: timeout + extraResponseTime)
            } catch let error as Unavailable {
                guard .now < deadline else { throw error }
            }
            try await Task.sleep(for: .milliseconds(100))
        }
    }
}
