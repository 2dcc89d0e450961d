import ApusPrimitives

/// The times at which the gossip protocol next sends messages on its own initiative.
struct GossipTimers: Sendable {
    /// The start of the next protocol period. Nil before the first event.
    var nextPeriod: Instant?
    var nextPushPull = Instant.distantFuture
    /// The time at which urgent membership updates (rumors) are sent a second time, in case the first messages were
    /// lost.
    private var nextRepeat = Instant.distantFuture
    /// Whether the event that is being handled has produced membership updates (rumors) that must be gossiped
    /// immediately. The updates are sent after the event has been handled.
    private var hasUrgentRumors = false

    /// The time at which the next protocol period, member list exchange or repeat of urgent rumors is due. Nil before
    /// the protocol's first event.
    var earliest: Instant? { nextPeriod.map { min($0, nextPushPull, nextRepeat) } }

    mutating func requestUrgentGossip() { hasUrgentRumors = true }

    /// Returns whether urgent membership updates (rumors) are waiting to be sent. If so, clears `hasUrgentRumors` and
    /// schedules a second transmission after `interval`.
    mutating func consumeUrgentGossipRequest(at now: Instant, repeatingAfter interval: Duration) -> Bool {
        guard hasUrgentRumors else { return false }
        hasUrgentRumors = false
        nextRepeat = now + interval
        return true
    }

    /// Returns whether urgent membership updates (rumors) must now be sent a second time. There is no third
    /// transmission.
    mutating func consumeDueGossipRepeat(at now: Instant) -> Bool {
        guard nextRepeat <= now else { return false }
        nextRepeat = .distantFuture
        return true
    }

    mutating func postponeOverdueTimers(to now: Instant) {
        nextPeriod = nextPeriod.map { max($0, now) }
        nextPushPull = max(nextPushPull, now)
        nextRepeat = max(nextRepeat, now)
    }
}
