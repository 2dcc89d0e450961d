import ApusPrimitives

/// Tracks the phase of an HTTP connection and computes when the phase times out. While a route is handling a request,
/// the connection never times out, but keep-alive bytes are due at regular intervals.
struct ConnectionClock {
    enum Timeout: Hashable {
        /// The connection has been idle for too long.
        case idle
        /// The request header did not arrive in time.
        case slowHead
        /// The request body is arriving too slowly.
        case slowBody
        /// The client is not reading the response.
        case slowReader
        /// The route is still handling the request, and nothing has been sent to the client for a while.
        case keepAliveDue
    }

    enum Phase: Hashable {
        case idle
        case head
        /// The body is being received. The value is the number of bytes so far.
        case body(Int)
        case handling
        /// An open-ended response is being streamed.
        case streaming
        /// The response is being written. The value is the number of bytes that the client has yet to read.
        case writing(Int)
    }

    private let settings: ServerSettings
    private(set) var phase = Phase.idle
    private(set) var since: Instant

    init(_ settings: ServerSettings, at now: Instant) {
        self.settings = settings
        since = now
    }

    mutating func enter(_ phase: Phase, at now: Instant) {
        self.phase = phase
        since = now
    }

    /// Updates the number of body bytes received, without resetting the start time of the phase.
    mutating func recordBodyProgress(receivedBytes bytes: Int) { phase = .body(bytes) }

    /// The time at which the current phase times out. Nil if the phase has no timeout.
    var deadline: Instant? {
        switch phase {
        case .idle: since + settings.idleTimeout
        case .head: since + settings.headTimeout
        case .body(let bytes), .writing(let bytes): since + allowedTransferTime(forByteCount: bytes)
        case .handling: since + settings.keepAliveInterval
        case .streaming: nil
        }
    }

    func expiredTimeout(at now: Instant) -> Timeout? {
        guard let deadline, deadline <= now else { return nil }
        return switch phase {
        case .idle: .idle
        case .head: .slowHead
        case .body: .slowBody
        case .writing: .slowReader
        case .handling: .keepAliveDue
        case .streaming: nil
        }
    }

    private func allowedTransferTime(forByteCount bytes: Int) -> Duration {
        settings.transferGrace + .milliseconds(Int64(bytes) * 1000 / Int64(max(1, settings.minimumRate)))
    }
}
