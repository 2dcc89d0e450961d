import ApusPrimitives

/// The seed addresses, and when this node next contacts them.
///
/// A node without living peers retries with backoff. A node with peers contacts a few addresses at a fixed interval, so
/// that a partition eventually heals.
struct JoinSchedule: Sendable {
    /// The seed addresses, oldest first. At most `GossipLimits.seeds`.
    private(set) var seeds: [Address] = []
    private(set) var nextAttempt = Instant.distantFuture
    /// Whether this node has sent a join request and is still waiting for the response (the welcome message).
    var awaitsWelcome = false
    /// The number of join attempts since this node last had a living peer.
    private var attempts = 0
    /// The index of the next address to contact, in the combined list of seeds and dead members.
    private var cursor = 0

    mutating func addSeeds(_ addresses: [Address]) {
        for address in addresses where !seeds.contains(address) { seeds.append(address) }
        seeds.removeFirst(max(0, seeds.count - GossipLimits.seeds))
    }

    /// Resets the backoff and schedules the first join retry. Called when the node has no living peers.
    mutating func startBackoff(at now: Instant, settings: GossipProtocol.Settings) {
        attempts = 0
        nextAttempt = now + settings.joinDelay(failedAttempts: 0)
    }

    /// Schedules the next join attempt for `settings.rejoinInterval` after `now`.
    mutating func scheduleAttemptAfterRejoinInterval(at now: Instant, settings: GossipProtocol.Settings) {
        nextAttempt = now + settings.rejoinInterval
    }

    mutating func postponeOverdueAttempt(to now: Instant) { nextAttempt = max(nextAttempt, now) }

    /// Returns the addresses to contact now, and schedules the next join attempt. A node without peers contacts all
    /// candidates. A node with peers contacts the next few in round-robin order.
    mutating func takeAddressesToContact(
        among candidates: [Address], hasPeers: Bool, at now: Instant, settings: GossipProtocol.Settings
    ) -> [Address] {
        guard hasPeers else {
            attempts += 1
            nextAttempt = now + settings.joinDelay(failedAttempts: attempts)
            return candidates
        }
        scheduleAttemptAfterRejoinInterval(at: now, settings: settings)
        guard !candidates.isEmpty else { return [] }
        let start = cursor % candidates.count
        cursor = start + min(GossipLimits.rejoinTargets, candidates.count)
        return (start..<cursor).map { candidates[$0 % candidates.count] }
    }
}
