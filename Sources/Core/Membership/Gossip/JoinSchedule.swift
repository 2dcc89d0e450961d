import ApusPrimitives

/// The seed addresses, and when this node next contacts them.
///
/// A node without living peers retries with backoff. A node with peers contacts a few addresses at a fixed interval, so
/// that a partition eventually heals.
struct JoinSchedule: Sendable {
    /// The seed addresses, oldest first. At most `GossipLimits.seeds`.
    private(set) var seeds: [Address] = []
    private(set) var nextAttempt = Instant.distantFuture
    /// Whether a join was sent and no welcome has arrived yet.
    var awaitsWelcome = false
    /// The number of join attempts since this node last had a living peer.
    private var attempts = 0
    /// The position in the list of seeds and dead members at which the next attempt continues.
    private var cursor = 0

    mutating func addSeeds(_ addresses: [Address]) {
        for address in addresses where !seeds.contains(address) { seeds.append(address) }
        seeds.removeFirst(max(0, seeds.count - GossipLimits.seeds))
    }

    /// Schedules the first retry of a node without living peers.
    mutating func startBackoff(at now: Instant, _ settings: GossipProtocol.Settings) {
        attempts = 0
        nextAttempt = now + settings.joinDelay(attempts: 0)
    }

    /// Schedules the next attempt after the regular interval.
    mutating func scheduleRegularAttempt(at now: Instant, _ settings: GossipProtocol.Settings) {
        nextAttempt = now + settings.rejoinInterval
    }

    mutating func postpone(toAtLeast now: Instant) { nextAttempt = max(nextAttempt, now) }

    /// Schedules the following attempt, and returns the candidates to contact now: all of them if the node has no
    /// peers, and otherwise the next few in round-robin order.
    mutating func beginAttempt(
        among candidates: [Address], hasPeers: Bool, at now: Instant, _ settings: GossipProtocol.Settings
    ) -> [Address] {
        guard hasPeers else {
            attempts += 1
            nextAttempt = now + settings.joinDelay(attempts: attempts)
            return candidates
        }
        scheduleRegularAttempt(at: now, settings)
        guard !candidates.isEmpty else { return [] }
        let start = cursor % candidates.count
        cursor = start + min(GossipLimits.rejoinTargets, candidates.count)
        return (start..<cursor).map { candidates[$0 % candidates.count] }
    }
}
