import Synchronization

/// Whether anybody still waits for the answer to a request, for routes that hold it back until there is news; what keeps a proxy
/// from giving up meanwhile; and whether there is room for the answer.
public final class ClientPresence: Sendable {
    private struct State {
        var hasLeft = false
        var action: (@Sendable () -> Void)?
        var earlyResponse: EarlyResponse?
    }

    /// What an answer begins with that takes long.
    struct EarlyResponse: Sendable {
        let response: Response
        /// Not before so many times `ServerSettings.quietTime` have passed.
        let afterKeepAliveIntervals: Int
    }

    private let state = Mutex(State())

    /// Nil: there is room for anything.
    private let requestReservation: (@Sendable (Int, @escaping ResponseBudget.Grant) -> Void)?

    /// Where the connection comes from; nil: the system does not tell.
    public let host: String?

    public init(host: String? = nil) {
        self.host = host
        requestReservation = nil
    }

    init(host: String?, requestReservation: @escaping @Sendable (Int, @escaping ResponseBudget.Grant) -> Void) {
        self.host = host
        self.requestReservation = requestReservation
    }

    /// To be asked before a large answer is made. Waits while clients have too much that they do not read.
    ///
    /// - Parameter bytes: what it takes to make it.
    public func reserveResponseBytes(_ bytes: Int) async -> Bool {
        guard let requestReservation else { return true }
        return await withCheckedContinuation { continuation in
            requestReservation(bytes) { continuation.resume(returning: $0) }
        }
    }

    /// The client has ended its side, or the server wants to end.
    public var hasLeft: Bool { state.withLock { $0.hasLeft } }

    /// - Parameter action: called once when the client has ended its side, or the server wants to end; at once if that was
    ///   before. Nil takes it back.
    public func onDisconnect(_ action: (@Sendable () -> Void)?) {
        let hasAlreadyLeft = state.withLock { state in
            state.action = state.hasLeft ? nil : action
            return state.hasLeft
        }
        if hasAlreadyLeft { action?() }
    }

    /// Lets the answer begin before it is there, for clients behind proxies: with the status and the header of `response`, and with
    /// spaces, which JSON may have before it. The last word counts until then.
    ///
    /// A status that was sent cannot be taken back. So if the route ends with an error after that, the client gets the body of
    /// `response`.
    ///
    /// - Parameter quietTimes: how often `ServerSettings.quietTime` has to pass before.
    public func allowEarlyResponse(with response: Response, afterKeepAliveIntervals intervals: Int = 1) {
        state.withLock { $0.earlyResponse = EarlyResponse(response: response, afterKeepAliveIntervals: intervals) }
    }

    var earlyResponse: EarlyResponse? { state.withLock { $0.earlyResponse } }

    /// Ends the waiting as if the client had left. It still gets its answer.
    public func stopWaiting() { markLeft() }

    func markLeft() {
        let action = state.withLock { state in
            state.hasLeft = true
            defer { state.action = nil }
            return state.action
        }
        action?()
    }
}
