#if !AsyncHTTPClient
import Foundation

#if canImport(FoundationNetworking)
import FoundationNetworking
#endif

/// HTTP connections of `URLSession`. They close once the pool is released.
final class ConnectionPool: Sendable {
    private let session: URLSession

    init() {
        let settings = URLSessionConfiguration.ephemeral
        // The caller enforces timeouts. Those of Foundation limit only idle time.
        settings.timeoutIntervalForRequest = 86_400
        settings.httpMaximumConnectionsPerHost = HTTPTransport.maxConnections
        // Responses must be current. Also, on Linux, cancelling a request during its cache lookup crashes the process.
        settings.urlCache = nil
        // The default queue shares its threads with Swift's global executor, which user code can occupy.
        let completions = OperationQueue()
        completions.maxConcurrentOperationCount = 1
        completions.underlyingQueue = LibraryExecutor.shared.queue
        session = URLSession(configuration: settings, delegate: nil, delegateQueue: completions)
    }

    deinit { session.finishTasksAndInvalidate() }

    /// Starts a request, and returns a function that cancels it. `response` may never be fulfilled after that.
    func start(_ request: ClusterRequest, at url: URL, response: PendingResponse) throws -> @Sendable () -> Void {
        var message = URLRequest(url: url)
        (message.httpMethod, message.httpBody) = (request.method, request.body)
        for (name, value) in request.headers { message.setValue(value, forHTTPHeaderField: name) }
        let task = session.dataTask(with: message) { body, head, error in
            guard let body, let head = head as? HTTPURLResponse else {
                response.fulfill(
                    with: .failure(Unavailable(reason: (error ?? URLError(.badServerResponse)).localizedDescription)))
                return
            }
            let keyShards = head.value(forHTTPHeaderField: NodeResponse.keyShardsHeader)
            response.fulfill(with: .success(NodeResponse(status: head.statusCode, keyShards: keyShards, body: body)))
        }
        #if canImport(FoundationNetworking)
        task.delegate = ResendDetector {
            response.fulfill(with: .failure(Unavailable(reason: "the connection was closed")))
        }
        #endif
        task.resume()
        return { task.cancel() }
    }
}

#if canImport(FoundationNetworking)
/// Detects that libcurl is resending a request, which it does if a reused connection closes before the response. Foundation
/// cannot rewind the body, so the resent request would have none, and would hang until it timed out.
private final class ResendDetector: NSObject, URLSessionTaskDelegate {
    private let onResend: @Sendable () -> Void

    init(onResend: @escaping @Sendable () -> Void) { self.onResend = onResend }

    func urlSession(
        _ session: URLSession, task: URLSessionTask,
        needNewBodyStream completionHandler: @escaping @Sendable (InputStream?) -> Void
    ) {
        // Supplying a stream crashes Foundation, and so does cancelling the task on this queue.
        completionHandler(nil)
        onResend()
    }
}
#endif
#endif
