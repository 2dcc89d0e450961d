import Apus
import ApusHTTPAPI
import Foundation
import Synchronization

/// Sends API requests directly to the node in this process, without a network connection.
final class InProcessTransport: ClusterTransport {
    private let api = Mutex<DirectAPI?>(nil)

    /// Attaches the node's API. The node is created after the handlers that use this transport.
    func connect(to api: DirectAPI) { self.api.withLock { $0 = api } }

    func send(_ request: ClusterRequest, within timeout: Duration) async throws -> Data {
        guard let api = api.withLock({ $0 }) else { throw Unavailable(reason: "the node has not started") }
        let headers = request.identifyingCaller.headers.merging(TracePropagation.headers) { own, _ in own }
        // The node does not give up on a request to another node just because its caller has.
        let pending = Promise<(status: Int, body: [UInt8])>()
        let call = Task {
            pending.fulfill(
                with: await api.sendRequest(
                    method: request.method, path: request.target, body: Array(request.body ?? Data()), headers: headers)
            )
        }
        guard let response = await pending.value(within: timeout) else {
            call.cancel()
            try Task.checkCancellation()
            throw Unavailable(reason: "the embedded node did not respond in time")
        }
        let data = Data(response.body)
        guard response.status >= 300 else { return data }
        throw ProblemDetails.makeError(httpStatus: response.status, responseBody: data)
    }
}
