#if !AsyncHTTPClient
import Foundation
import Synchronization

#if canImport(FoundationNetworking)
import FoundationNetworking
#endif

/// HTTP connections of `URLSession`. They close once the pool is released.
final class ConnectionPool: Sendable {
    private let session: URLSession
    private let delegate = SessionDelegate()

    init() {
        let settings = URLSessionConfiguration.ephemeral
        // The caller enforces timeouts. Those of Foundation limit only idle time.
        settings.timeoutIntervalForRequest = 86_400
        settings.httpMaximumConnectionsPerHost = HTTPTransport.maxConnections
        // Responses must be current. Also, on Linux, cancelling a request during its cache lookup crashes the process.
        settings.urlCache = nil
        // The default queue shares its threads with Swift's global executor, which user code can occupy.
        let events = OperationQueue()
        events.maxConcurrentOperationCount = 1
        events.underlyingQueue = LibraryExecutor.shared.queue
        session = URLSession(configuration: settings, delegate: delegate, delegateQueue: events)
    }

    deinit { session.finishTasksAndInvalidate() }

    /// Starts a request, and returns a function that cancels it. `transfer` may never get a result after that.
    func start(_ request: ClusterRequest, at url: URL, transfer: Transfer) throws -> @Sendable () -> Void {
        var message = URLRequest(url: url)
        (message.httpMethod, message.httpBody) = (request.method, request.body)
        for (name, value) in request.headers { message.setValue(value, forHTTPHeaderField: name) }
        let task = session.dataTask(with: message)
        delegate.add(transfer, for: task)
        task.resume()
        return { [delegate] in
            delegate.finish(task) { _ in nil }
            task.cancel()
        }
    }
}

/// Passes the events of a session's requests to their transfers. On Linux, a request with a completion handler reports
/// no progress, and the delegate of a single request gets no response.
private final class SessionDelegate: NSObject, URLSessionDataDelegate {
    /// By task identifier.
    private let running = Mutex<[Int: (transfer: Transfer, body: Data)]>([:])

    func add(_ transfer: Transfer, for task: URLSessionTask) {
        running.withLock { $0[task.taskIdentifier] = (transfer, Data()) }
    }

    /// - Parameter result: Receives the response body, and returns nil for a cancelled request.
    func finish(_ task: URLSessionTask, result: (Data) -> Result<NodeResponse, Unavailable>?) {
        guard let (transfer, body) = running.withLock({ $0.removeValue(forKey: task.taskIdentifier) }),
            let result = result(body)
        else { return }
        transfer.result.fulfill(with: result)
    }

    func urlSession(
        _ session: URLSession, task: URLSessionTask, didSendBodyData bytesSent: Int64, totalBytesSent: Int64,
        totalBytesExpectedToSend: Int64
    ) {
        running.withLock { $0[task.taskIdentifier]?.transfer.count(bytes: Int(bytesSent)) }
    }

    func urlSession(_ session: URLSession, dataTask: URLSessionDataTask, didReceive data: Data) {
        running.withLock { running in
            guard let index = running.index(forKey: dataTask.taskIdentifier) else { return }
            let transfer = running.values[index].transfer
            transfer.receive(data, appendingTo: &running.values[index].body)
        }
    }

    func urlSession(_ session: URLSession, task: URLSessionTask, didCompleteWithError error: (any Error)?) {
        finish(task) { body in
            guard error == nil, let head = task.response as? HTTPURLResponse else {
                return .failure(Unavailable(reason: (error ?? URLError(.badServerResponse)).localizedDescription))
            }
            let keyShards = head.value(forHTTPHeaderField: NodeResponse.keyShardsHeader)
            return .success(NodeResponse(status: head.statusCode, keyShards: keyShards, body: body))
        }
    }

    /// libcurl resends a request if a reused connection closes before the response. Foundation cannot rewind the body,
    /// so the resent request would have none, and would hang until it timed out.
    func urlSession(
        _ session: URLSession, task: URLSessionTask,
        needNewBodyStream completionHandler: @escaping @Sendable (InputStream?) -> Void
    ) {
        // Supplying a stream crashes Foundation, and so does cancelling the task on this queue.
        completionHandler(nil)
        finish(task) { _ in .failure(Unavailable(reason: "the connection was closed")) }
    }
}
#endif
