import ApusPrimitives

/// When to dial again: at once, after 1 ms and 4 ms, then after 20 ms doubling up to 1 s, with jitter.
///
/// The quick ones are for proof: a process that is being killed may still accept a connection that the next moment
/// resets. A link that held on for a while starts anew; one that did not goes on where it was, so that a peer which
/// accepts and drops cannot make us spin.
struct RedialBackoff {
    static let quickDelays: [Duration] = [.zero, .milliseconds(1), .milliseconds(4)]
    static let initialDelay: Duration = .milliseconds(20)
    static let maxDelay: Duration = .seconds(1)
    /// A link that was up for so long counts as good.
    static let stableUptime: Duration = .milliseconds(100)

    private(set) var attempts = 0
    private var random: SeededGenerator

    init(seed: UInt64) { random = SeededGenerator(seed: seed) }

    /// How long to wait before the next dial, which this counts.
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
