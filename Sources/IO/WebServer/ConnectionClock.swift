import ApusPrimitives

/// When a connection has taken too long: a machine, told what happens and when. A request that is being answered may take as long
/// as its route lets it, but its client is not to be left without a word.
struct ConnectionClock {
    enum Timeout: Hashable {
        /// Nothing to do for too long.
        case idle
        /// The header of a request has not arrived.
        case slowHead
        /// A body arrives too slowly.
        case slowBody
        /// The client does not read the response.
        case slowReader
        /// Nothing has been said to the client for a while: its answer is being made.
        case keepAliveDue
    }

    enum Phase: Hashable {
        case idle
        case head
        /// So many bytes have come.
        case body(Int)
        case handling
        /// A response without an end.
        case streaming
        /// So many bytes are to be read by the client.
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

    /// More of a body has come: it began when it began.
    mutating func recordBodyProgress(to bytes: Int) { phase = .body(bytes) }

    /// When it is next due to be asked for its verdict; nil if nothing can be late.
    var deadline: Instant? {
        switch phase {
        case .idle: since + settings.idleTimeout
        case .head: since + settings.headTimeout
        case .body(let bytes), .writing(let bytes): since + allowedTransferTime(bytes)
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

    private func allowedTransferTime(_ bytes: Int) -> Duration {
        settings.transferGrace + .milliseconds(Int64(bytes) * 1000 / Int64(max(1, settings.minimumRate)))
    }
}
