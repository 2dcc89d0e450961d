#if AsyncHTTPClient
import AsyncHTTPClient
import Foundation
import NIOCore
import NIOHTTP1
import NIOPosix
import Synchronization

/// HTTP connections of AsyncHTTPClient. They close once the pool is released.
final class ConnectionPool: Sendable {
    /// Not the shared event loops, on which the application's code could delay lease renewal.
    private static let eventLoop = MultiThreadedEventLoopGroup(numberOfThreads: 1)
    private static let partBytes = 64 << 10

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
    func start(_ request: ClusterRequest, at url: URL, transfer: Transfer) throws -> @Sendable () -> Void {
        let body = request.body.map { data in
            HTTPClient.Body.stream(contentLength: Int64(data.count)) { Self.write(data, to: $0) }
        }
        let message = try HTTPClient.Request(
            url: url, method: HTTPMethod(rawValue: request.method),
            headers: HTTPHeaders(request.headers.map { ($0, $1) }), body: body)
        let task = client.execute(request: message, delegate: TransferDelegate(transfer))
        task.futureResult.whenComplete { result in
            transfer.result.fulfill(with: result.mapError { Unavailable(reason: "\($0)") })
        }
        return { task.cancel() }
    }

    /// Writes in parts, because the delegate learns only of whole parts that have been sent.
    private static func write(_ data: Data, to writer: HTTPClient.Body.StreamWriter) -> EventLoopFuture<Void> {
        let written = writer.write(.byteBuffer(ByteBuffer(bytes: data.prefix(partBytes))))
        guard data.count > partBytes else { return written }
        // Continuing in a new task of the event loop keeps the stack shallow.
        return written.flatMapWithEventLoop { _, loop in
            loop.flatSubmit { write(data.dropFirst(partBytes), to: writer) }
        }
    }
}

private final class TransferDelegate: HTTPClientResponseDelegate {
    typealias Task = HTTPClient.Task<NodeResponse>

    private let transfer: Transfer
    private let response = Mutex<(head: HTTPResponseHead?, body: Data)>((nil, Data()))

    init(_ transfer: Transfer) { self.transfer = transfer }

    func didSendRequestPart(task: Task, _ part: IOData) { transfer.count(bytes: part.readableBytes) }

    func didReceiveHead(task: Task, _ head: HTTPResponseHead) -> EventLoopFuture<Void> {
        response.withLock { $0.head = head }
        return task.eventLoop.makeSucceededVoidFuture()
    }

    func didReceiveBodyPart(task: Task, _ buffer: ByteBuffer) -> EventLoopFuture<Void> {
        response.withLock { response in
            buffer.withUnsafeReadableBytes { transfer.receive($0, appendingTo: &response.body) }
        }
        return task.eventLoop.makeSucceededVoidFuture()
    }

    func didFinishRequest(task: Task) throws -> NodeResponse {
        let (head, body) = response.withLock { $0 }
        guard let head else { throw HTTPClientError.remoteConnectionClosed }
        return NodeResponse(
            status: Int(head.status.code), keyShards: head.headers.first(name: NodeResponse.keyShardsHeader), body: body
        )
    }
}
#endif
