import ApusPrimitives

/// Distinguishes a peer that is slow with one response from a link that receives nothing at all.
///
/// If a request times out and nothing has been received since it was sent, silence starts at its send time. Any
/// received bytes end the silence.
struct SilenceDetector {
    /// The start of the silence, or nil if the link is not silent.
    private(set) var since: Instant?
    private(set) var receivedAt: Instant?

    mutating func recordBytesReceived(at now: Instant) {
        since = nil
        receivedAt = now
    }

    /// Records the timeout of a request that was sent at `sentAt`.
    mutating func recordRequestTimeout(sentAt: Instant) {
        if let receivedAt, receivedAt >= sentAt { return }
        since = min(since ?? sentAt, sentAt)
    }
}
