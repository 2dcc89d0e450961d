import ApusCCurl
public import ApusEventLoop
import ApusPrimitives
import Glibc

/// Asks servers over HTTP and HTTPS, by libcurl, on a loop of its own: neither encryption nor a slow server holds anybody up.
///
/// Connections are kept for the next question. Nothing is ever sent twice, follows a redirect by itself, or goes by a proxy
/// that an environment variable names.
///
/// `@unchecked`: only touched on its loop, but for `init` and `ask`.
public final class HTTPClient: @unchecked Sendable {
    /// Why no connection may be made to an address, as the end of a sentence that names it; nil: it may.
    public typealias Rule = @Sendable (SocketIP) -> String?

    let rule: Rule?
    private let authorities: String?
    private let loop: EventLoop
    private let multi: UnsafeMutableRawPointer
    private var exchanges: [UnsafeMutableRawPointer: Exchange] = [:]  // Bound: requests that are under way.
    private var watchers: [Int32: SocketWatcher] = [:]  // Bound: their sockets.
    private var timer: (any ScheduledAction)?

    /// - Parameters:
    ///   - name: of its thread.
    ///   - rule: which connections may be made; nil: all.
    ///   - connections: at a time; others wait, and their limits count that.
    ///   - authorities: a file with certificates to believe.
    public init(
        name: String, rule: Rule? = nil, authorities: String? = nil, connections: Int = OpenFiles.current.requests
    ) throws(SystemError) {
        self.rule = rule
        self.authorities = authorities
        loop = try EventLoop(name: name)
        curl_global_init(Int(CURL_GLOBAL_DEFAULT))
        guard let multi = curl_multi_init() else { throw SystemError(operation: "initialize libcurl", code: ENOMEM) }
        self.multi = multi
        apus_curl_limit(multi, max(1, connections))
        loop.start()
        loop.execute { [self] in
            apus_curl_watch(
                self.multi,
                { _, descriptor, what, client, _ in
                    HTTPClient.of(client).watch(descriptor, what)
                    return 0
                },
                { _, milliseconds, client in
                    HTTPClient.of(client).setTimer(milliseconds)
                    return 0
                }, Unmanaged.passUnretained(self).toOpaque())
        }
    }

    private static func of(_ pointer: UnsafeMutableRawPointer?) -> HTTPClient {
        guard let pointer else { preconditionFailure("A libcurl callback has no client.") }
        return Unmanaged<HTTPClient>.fromOpaque(pointer).takeUnretainedValue()
    }

    /// Ends all connections; what is under way has no answer. Nothing may be asked after this.
    public func shutdown() async {
        await withCheckedContinuation { continuation in
            loop.execute { [self] in
                for easy in Array(exchanges.keys) { end(easy, .failure(.cancelled)) }
                curl_multi_cleanup(multi)
                for watcher in watchers.values { watcher.close() }
                watchers = [:]
                timer?.cancel()
                continuation.resume()
            }
        }
        await loop.shutdown()
    }

    // MARK: Questions

    public func ask(_ question: Question) async throws(NoAnswer) -> Answer {
        let ticket = Ticket()
        let result = await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                loop.execute { [self] in begin(question, ticket) { continuation.resume(returning: $0) } }
            }
        } onCancel: {
            loop.execute { [self] in cancel(ticket) }
        }
        return try result.get()
    }

    /// `@unchecked`: only touched on the loop.
    private final class Ticket: @unchecked Sendable {
        var easy: UnsafeMutableRawPointer?
        var isCancelled = false
    }

    private func begin(
        _ question: Question, _ ticket: Ticket, _ done: @escaping (Result<Answer, NoAnswer>) -> Void
    ) {
        guard !ticket.isCancelled else { return done(.failure(.cancelled)) }
        guard let exchange = Exchange(question, rule: rule, done) else {
            return done(.failure(.unreachable("libcurl is out of memory")))
        }
        trustCertificates(in: authorities, for: exchange.easy)
        exchanges[exchange.easy] = exchange
        ticket.easy = exchange.easy
        curl_multi_add_handle(multi, exchange.easy)
    }

    private func cancel(_ ticket: Ticket) {
        ticket.isCancelled = true
        if let easy = ticket.easy { end(easy, .failure(.cancelled)) }
    }

    private func end(_ easy: UnsafeMutableRawPointer, _ result: Result<Answer, NoAnswer>) {
        guard let exchange = exchanges.removeValue(forKey: easy) else { return }
        curl_multi_remove_handle(multi, easy)
        exchange.done(result)
    }

    // MARK: libcurl's sockets and timer

    private func watch(_ descriptor: Int32, _ what: Int32) {
        guard what != CURL_POLL_REMOVE else {
            watchers.removeValue(forKey: descriptor)?.close()
            return
        }
        if watchers[descriptor] == nil {
            do throws(SystemError) {
                watchers[descriptor] = try SocketWatcher(on: loop, descriptor: descriptor) { [self] possible in
                    var events: Int32 = 0
                    if possible.contains(.readable) { events |= CURL_CSELECT_IN }
                    if possible.contains(.writable) { events |= CURL_CSELECT_OUT }
                    act(descriptor, events)
                }
            } catch {
                // Its exchange ends at its limit.
                return
            }
        }
        var interest: SocketWatcher.Interest = []
        if what & CURL_POLL_IN != 0 { interest.insert(.readable) }
        if what & CURL_POLL_OUT != 0 { interest.insert(.writable) }
        watchers[descriptor]?.watch(interest)
    }

    private func setTimer(_ milliseconds: Int) {
        timer?.cancel()
        timer = nil
        guard milliseconds >= 0 else { return }
        // Never from within a call of libcurl.
        timer = loop.schedule(after: .milliseconds(milliseconds)) { [self] in act(CURL_SOCKET_TIMEOUT, 0) }
    }

    private func act(_ descriptor: Int32, _ events: Int32) {
        var running: Int32 = 0
        curl_multi_socket_action(multi, descriptor, events, &running)
        var result = CURLE_OK
        while let done = apus_curl_next_done(multi, &result) {
            if let exchange = exchanges[done] { end(done, exchange.outcome(result)) }
        }
    }
}
