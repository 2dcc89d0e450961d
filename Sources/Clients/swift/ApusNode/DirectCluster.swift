import Apus
import ApusHTTPAPI
import Foundation
import Synchronization

/// The node of this process, asked as any node is, but without a connection.
final class DirectCluster: Cluster {
    private let api = Mutex<DirectAPI?>(nil)

    /// The node is made after the handlers that ask it.
    func open(_ api: DirectAPI) { self.api.withLock { $0 = api } }

    func once(
        _ method: String, _ path: String, _ body: Data?, headers: [String: String], within limit: Duration
    ) async throws -> Data {
        guard let api = api.withLock({ $0 }) else { throw Unavailable(reason: "the node has not started") }
        let headers = headers.merging(Trace.headers) { own, _ in own }
        let answer = await api.answer(method, path, Array(body ?? Data()), headers: headers)
        let data = Data(answer.body)
        guard answer.status >= 300 else { return data }
        throw Problem.error(answer.status, data)
    }

    /// There is no other node to ask: it is tried again until the time is up.
    func ask(
        _ method: String, _ path: String, _ body: Data?, headers: [String: String], within limit: Duration,
        wait: Duration
    ) async throws -> Data {
        let deadline = ContinuousClock.now + limit
        while true {
            do {
                return try await once(method, path, body, headers: headers, within: limit + wait)
            } catch let error as Unavailable {
                guard .now < deadline else { throw error }
            }
            try await Task.sleep(for: .milliseconds(100))
        }
    }
}
