import ApusPrimitives

/// Detects a silent link (one that receives no data at all), as opposed to a peer that is slow with one response.
///
/// The link counts as silent if a request times out and no bytes have arrived since that request was sent. The silence
/// is measured from the request's send time, and ends when any bytes arrive.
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
