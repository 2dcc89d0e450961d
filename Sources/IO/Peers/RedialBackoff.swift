import ApusPrimitives

/// The delays between connection attempts: 0, 1 ms and 4 ms, then 20 ms doubling up to 1 s, with jitter.
///
/// The first attempts are quick, to detect promptly that the peer's process has exited. Several are needed, because a
/// dying process may still accept a connection and reset it a moment later. The sequence restarts only after a link has
/// been stable, so that a peer that accepts and drops connections cannot cause a busy loop.
struct RedialBackoff {
    static let quickDelays: [Duration] = [.zero, .milliseconds(1), .milliseconds(4)]
    static let initialDelay: Duration = .milliseconds(20)
    static let maxDelay: Duration = .seconds(1)
    /// The uptime after which a link counts as stable and resets the backoff.
    static let stableUptime: Duration = .milliseconds(100)

    private(set) var attempts = 0
    private var random: SeededGenerator

    init(seed: UInt64) { random = SeededGenerator(seed: seed) }

    /// Returns the delay before the next dial, and advances the backoff.
    mutating func nextDelay() -> Duration {
        defer { attempts += 1 }
        if attempts < Self.quickDelays.count { return Self.quickDelays[attempts] }
        let doublings = min(attempts - Self.quickDelays.count, 6)
        let delay = min(Self.initialDelay.nanoseconds << Int64(doublings), Self.maxDelay.nanoseconds)
        return .nanoseconds(Int64.random(in: delay / 2...delay, using: &random))
    }

    mutating func recordLinkEnd(after uptime: Duration) {
        if uptime >= Self.stableUptime { attempts = 0 }
    }
}
