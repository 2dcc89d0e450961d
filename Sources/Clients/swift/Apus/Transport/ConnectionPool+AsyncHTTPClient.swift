#if AsyncHTTPClient
import AsyncHTTPClient
import Foundation
import NIOCore
import NIOHTTP1
import NIOPosix

/// HTTP connections of AsyncHTTPClient. They close once the pool is released.
final class ConnectionPool: Sendable {
    /// Not the shared event loops, on which the application's code could delay lease renewal.
    private static let eventLoop = MultiThreadedEventLoopGroup(numberOfThreads: 1)

    private let client: HTTPClient

    init() {
        var configuration = HTTPClient.Configuration()
        configuration.connectionPool.concurrentHTTP1ConnectionsPerHostSoftLimit = HTTPTransport.maxConnections
        // A refused connection must fail at once, so that the request moves to the next node.
        configuration.connectionPool.retryConnectionEstablishment = false
        // Submissions have their own spans, and polls need none.
        configuration.tracing.tracer = nil
        client = HTTPClient(eventLoopGroup: Self.eventLoop, configuration: configuration)
    }

    deinit {
        // Dropped: the error, which reports only a second shutdown.
        client.shutdown(queue: LibraryExecutor.shared.queue) { [client] _ in withExtendedLifetime(client) {} }
    }

    /// Starts a request, and returns a function that cancels it.
    ///
    /// It avoids the async API, which needs threads of Swift's global executor.
    func start(_ request: ClusterRequest, at url: URL, response: PendingResponse) throws -> @Sendable () -> Void {
        let message = try HTTPClient.Request(
            url: url, method: HTTPMethod(rawValue: request.method),
            headers: HTTPHeaders(request.headers.map { ($0, $1) }),
            body: request.body.map { .byteBuffer(ByteBuffer(bytes: $0)) })
        let task = client.execute(request: message, delegate: ResponseAccumulator(request: message))
        task.futureResult.whenComplete { result in
            response.fulfill(with: result.map(NodeResponse.init).mapError { Unavailable(reason: "\($0)") })
        }
        return { task.cancel() }
    }
}

extension NodeResponse {
    fileprivate init(_ response: HTTPClient.Response) {
        self.init(
            status: Int(response.status.code), keyShards: response.headers.first(name: Self.keyShardsHeader),
            body: response.body?.withUnsafeReadableBytes { Data($0) } ?? Data())
    }
}
#endif
