import ApusCCurl
public import ApusEventLoop
import ApusPrimitives
import Glibc

/// An HTTP and HTTPS client based on libcurl. It runs on its own event loop, so that neither TLS nor a slow server
/// blocks other work.
///
/// Connections are reused. The client never resends a request, never follows redirects, and ignores proxy environment
/// variables.
public actor HTTPClient {
    /// Returns why connections to an address are forbidden, or nil if they are allowed. The error message consists of
    /// the address followed by the returned text.
    public typealias AddressFilter = @Sendable (SocketIP) -> String?

    private let rule: AddressFilter?
    private let authorities: String?
    private let loop: EventLoop
    private let multi: UnsafeMutableRawPointer
    private var transfers: [UnsafeMutableRawPointer: HTTPTransfer] = [:]  // Bound: one entry per request in progress.
    private var watchers: [Int32: SocketWatcher] = [:]  // Bound: one entry per socket that libcurl is using.
    private var timer: (any ScheduledAction)?

    public nonisolated var unownedExecutor: UnownedSerialExecutor { loop.serialExecutor }

    /// Creates a client and starts its event loop thread.
    ///
    /// - Parameters:
    ///   - name: The name of the client's thread.
    ///   - rule: Filters the addresses that the client may connect to. Nil allows all addresses.
    ///   - authorities: The path of a file with the CA certificates to trust. Nil uses the system's certificates.
    ///   - connections: The maximum number of concurrent connections. Further requests wait, and the wait counts toward
    ///     their timeout.
    public init(
        name: String, rule: AddressFilter? = nil, authorities: String? = nil,
        connections: Int = OpenFileLimit.current.maxOutboundConnections
    ) throws(SystemError) {
        self.rule = rule
        self.authorities = authorities
        loop = try EventLoop(name: name)
        curl_global_init(Int(CURL_GLOBAL_DEFAULT))
        guard let multi = curl_multi_init() else { throw SystemError(operation: "initialize libcurl", code: ENOMEM) }
        self.multi = multi
        apus_curl_limit(multi, max(1, connections))
        loop.start()
        execute { $0.installCurlCallbacks() }
    }

    /// Runs `job` on the loop. Unlike tasks, jobs run in the order in which they were submitted.
    private nonisolated func execute(_ job: @escaping @Sendable (isolated HTTPClient) -> Void) {
        loop.execute { self.assumeIsolated(job) }
    }

    private func installCurlCallbacks() {
        apus_curl_watch(
            multi,
            { _, descriptor, curlPollAction, pointer, _ in
                let client = HTTPClient.client(fromOpaquePointer: pointer)
                client.assumeIsolated { $0.watchSocket(descriptor, curlPollAction: curlPollAction) }
                return 0
            },
            { _, milliseconds, pointer in
                let client = HTTPClient.client(fromOpaquePointer: pointer)
                client.assumeIsolated { $0.setCurlTimer(milliseconds: milliseconds) }
                return 0
            }, Unmanaged.passUnretained(self).toOpaque())
    }

    private static func client(fromOpaquePointer pointer: UnsafeMutableRawPointer?) -> HTTPClient {
        guard let pointer else { preconditionFailure("A libcurl callback has no client.") }
        return Unmanaged<HTTPClient>.fromOpaque(pointer).takeUnretainedValue()
    }

    /// Closes all connections and cancels the requests in progress. No request may be sent afterwards.
    public nonisolated func shutdown() async {
        await closeConnections()
        await loop.shutdown()
    }

    private func closeConnections() {
        for easy in Array(transfers.keys) { finishTransfer(curlHandle: easy, with: .failure(.cancelled)) }
        curl_multi_cleanup(multi)
        for watcher in watchers.values { watcher.close() }
        watchers = [:]
        timer?.cancel()
    }

    // MARK: Requests

    public nonisolated func send(_ request: OutboundRequest) async throws(TransferError) -> OutboundResponse {
        let cancellation = LoopBound(sending: Cancellation(), to: loop)
        let result = await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                execute {
                    $0.startTransfer(for: request, cancellation: cancellation) {
                        continuation.resume(returning: $0)
                    }
                }
            }
        } onCancel: {
            execute { $0.cancelTransfer(for: cancellation) }
        }
        return try result.get()
    }

    /// Links a request to its transfer for cancellation.
    private struct Cancellation {
        /// Becomes nil when the transfer ends. Its libcurl handle would not identify it, because the next transfer may
        /// get the same address.
        weak var transfer: HTTPTransfer?
        var isCancelled = false
    }

    private func startTransfer(
        for request: OutboundRequest, cancellation: LoopBound<Cancellation>,
        completion done: @escaping (Result<OutboundResponse, TransferError>) -> Void
    ) {
        guard !cancellation.value.isCancelled else { return done(.failure(.cancelled)) }
        guard let transfer = HTTPTransfer(request, rule: rule, done) else {
            return done(.failure(.unreachable("libcurl is out of memory")))
        }
        trustCertificates(in: authorities, for: transfer.easy)
        transfers[transfer.easy] = transfer
        cancellation.value.transfer = transfer
        curl_multi_add_handle(multi, transfer.easy)
    }

    private func cancelTransfer(for cancellation: LoopBound<Cancellation>) {
        cancellation.value.isCancelled = true
        if let transfer = cancellation.value.transfer {
            finishTransfer(curlHandle: transfer.easy, with: .failure(.cancelled))
        }
    }

    private func finishTransfer(
        curlHandle easy: UnsafeMutableRawPointer, with result: Result<OutboundResponse, TransferError>
    ) {
        guard let transfer = transfers.removeValue(forKey: easy) else { return }
        curl_multi_remove_handle(multi, easy)
        transfer.completion(result)
    }

    // MARK: libcurl's sockets and timer

    private func watchSocket(_ descriptor: Int32, curlPollAction: Int32) {
        guard curlPollAction != CURL_POLL_REMOVE else {
            watchers.removeValue(forKey: descriptor)?.close()
            return
        }
        if watchers[descriptor] == nil {
            do throws(SystemError) {
                watchers[descriptor] = try SocketWatcher(on: loop, descriptor: descriptor) { [self] readyEvents in
                    var events: Int32 = 0
                    if readyEvents.contains(.readable) { events |= CURL_CSELECT_IN }
                    if readyEvents.contains(.writable) { events |= CURL_CSELECT_OUT }
                    notifyCurlOfSocketEvents(descriptor: descriptor, events: events)
                }
            } catch {
                // The socket cannot be watched, so its transfer fails when its timeout expires.
                return
            }
        }
        var interest: SocketWatcher.Interest = []
        if curlPollAction & CURL_POLL_IN != 0 { interest.insert(.readable) }
        if curlPollAction & CURL_POLL_OUT != 0 { interest.insert(.writable) }
        watchers[descriptor]?.watch(interest)
    }

    private func setCurlTimer(milliseconds: Int) {
        timer?.cancel()
        timer = nil
        guard milliseconds >= 0 else { return }
        // Always go through a timer, because libcurl must not be called from within its own callback.
        timer = loop.schedule(after: .milliseconds(milliseconds)) { [self] in
            notifyCurlOfSocketEvents(descriptor: CURL_SOCKET_TIMEOUT, events: 0)
        }
    }

    private func notifyCurlOfSocketEvents(descriptor: Int32, events: Int32) {
        var running: Int32 = 0
        curl_multi_socket_action(multi, descriptor, events, &running)
        var result = CURLE_OK
        while let done = apus_curl_next_done(multi, &result) {
            if let transfer = transfers[done] {
                finishTransfer(curlHandle: done, with: transfer.makeResult(from: result))
            }
        }
    }
}
