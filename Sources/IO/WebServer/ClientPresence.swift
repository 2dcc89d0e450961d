import Synchronization

/// The object through which a route handler interacts with a client that is waiting for its response. The handler can
/// check whether the client is still connected during a long poll, keep proxies from timing out, and reserve memory for
/// the response.
public final class ClientPresence: Sendable {
    private struct State {
        var hasLeft = false
        var action: (@Sendable () -> Void)?
        var earlyResponse: EarlyResponse?
        var isConnectionLost = false
        var connectionLossAction: (@Sendable () -> Void)?
    }

    /// The status and headers to send early if the real response takes a long time.
    struct EarlyResponse: Sendable {
        let response: Response
        /// The number of `ServerSettings.keepAliveInterval` periods that must pass before the early response is sent.
        let afterKeepAliveIntervals: Int
    }

    private let state = Mutex(State())

    /// Requests a reservation from the server's memory budget for responses. Nil if response memory is unlimited.
    private let requestReservation: (@Sendable (Int, @escaping @Sendable (Bool) -> Void) -> Void)?

    /// The client's IP address. Nil if unknown.
    public let host: String?

    public init(host: String? = nil) {
        self.host = host
        requestReservation = nil
    }

    init(host: String?, requestReservation: @escaping @Sendable (Int, @escaping @Sendable (Bool) -> Void) -> Void) {
        self.host = host
        self.requestReservation = requestReservation
    }

    /// Reserves memory for a large response, and returns whether that succeeded. Call this before building the
    /// response. Waits while unread responses use too much memory.
    ///
    /// - Parameter bytes: The memory needed to build the response.
    public func tryReserveResponseBytes(_ bytes: Int) async -> Bool {
        guard let requestReservation else { return true }
        return await withCheckedContinuation { continuation in
            requestReservation(bytes) { continuation.resume(returning: $0) }
        }
    }

    /// Whether the client has closed its side of the connection, or the server is shutting down.
    public var hasLeft: Bool { state.withLock { $0.hasLeft } }

    /// Sets an action that is called once when the client closes its side or the server shuts down, or immediately if
    /// that has already happened. Nil removes the action.
    public func onDisconnect(_ action: (@Sendable () -> Void)?) {
        let hasAlreadyLeft = state.withLock { state in
            state.action = state.hasLeft ? nil : action
            return state.hasLeft
        }
        if hasAlreadyLeft { action?() }
    }

    /// Sets an action that is called once if the client closes or resets its keep-alive connection, even after the
    /// response. It is not called if the server closes the connection, or once a later request on the connection has set
    /// its own action.
    public func onConnectionLoss(_ action: @escaping @Sendable () -> Void) {
        let isAlreadyLost = state.withLock { state in
            if !state.isConnectionLost { state.connectionLossAction = action }
            return state.isConnectionLost
        }
        if isAlreadyLost { action() }
    }

    var watchesConnection: Bool { state.withLock { $0.connectionLossAction != nil } }

    func markConnectionLost() {
        let action = state.withLock { state in
            state.isConnectionLost = true
            return state.connectionLossAction.take()
        }
        action?()
    }

    /// Allows the server to start sending the response before it is ready, so that proxies do not time out. The server
    /// sends the status and headers of `response`, followed by spaces, which JSON allows before a value. Until the
    /// headers are sent, calling this method again replaces `response`.
    ///
    /// A status that has been sent cannot be changed. If the route fails afterwards, the client gets the body of
    /// `response`.
    ///
    /// - Parameter intervals: The number of `ServerSettings.keepAliveInterval` periods to wait before sending the
    ///   headers.
    public func allowEarlyResponse(with response: Response, afterKeepAliveIntervals intervals: Int = 1) {
        state.withLock { $0.earlyResponse = EarlyResponse(response: response, afterKeepAliveIntervals: intervals) }
    }

    var earlyResponse: EarlyResponse? { state.withLock { $0.earlyResponse } }

    /// Ends a long poll as if the client had disconnected. The client still gets its response.
    public func endLongPoll() { markDisconnected() }

    func markDisconnected() {
        let action = state.withLock { state in
            state.hasLeft = true
            defer { state.action = nil }
            return state.action
        }
        action?()
    }
}
