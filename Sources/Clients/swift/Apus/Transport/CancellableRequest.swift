import Foundation
import Synchronization

#if canImport(FoundationNetworking)
import FoundationNetworking
#endif

/// One HTTP request that ends as soon as its Swift task is cancelled. On Linux, `URLSession` sometimes never calls the
/// completion handler of a cancelled request.
final class CancellableRequest: Sendable {
    typealias Response = (Data, URLResponse)

    private struct State {
        var result: Result<Response, any Error>?
        var waiter: CheckedContinuation<Response, any Error>?
        var task: URLSessionDataTask?
    }

    private let request: URLRequest
    private let session: URLSession
    private let state = Mutex(State())

    init(_ request: URLRequest, in session: URLSession) {
        self.request = request
        self.session = session
    }

    /// Sends the request and waits for the response. Call this method only once.
    func send() async throws -> Response {
        try await withTaskCancellationHandler {
            try await withCheckedThrowingContinuation { continuation in
                let earlyResult = state.withLock { state in
                    if state.result == nil { state.waiter = continuation }
                    return state.result
                }
                if let earlyResult { return continuation.resume(with: earlyResult) }
                let task = session.dataTask(with: request) { [self] data, response, error in
                    guard let data, let response else { return finish(.failure(error ?? URLError(.unknown))) }
                    finish(.success((data, response)))
                }
                #if canImport(FoundationNetworking)
                task.delegate = ResendDetector { [weak self] in self?.finish(.failure(URLError(.networkConnectionLost)))
                }
                #endif
                let shouldStart = state.withLock { state in
                    if state.result == nil { state.task = task }
                    return state.result == nil
                }
                if shouldStart { task.resume() } else { task.cancel() }
            }
        } onCancel: {
            finish(.failure(CancellationError()))
        }
    }

    /// Completes the request. Only the first call has any effect.
    private func finish(_ result: Result<Response, any Error>) {
        let (waiter, task) = state.withLock { state in
            guard state.result == nil else {
                return (nil, nil) as (CheckedContinuation<Response, any Error>?, URLSessionDataTask?)
            }
            state.result = result
            defer { (state.waiter, state.task) = (nil, nil) }
            return (state.waiter, state.task)
        }
        waiter?.resume(with: result)
        if case .failure = result { task?.cancel() }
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
        DispatchQueue.global().async(execute: onResend)
    }
}
#endif
