import ApusPrimitives
import DequeModule

/// Recent events for clients that reconnect and resume, limited by age and by total size.
struct EventReplayBuffer {
    private var entries: Deque<(at: Instant, event: StreamEvent)> = []
    private var byteCount = 0
    private var lastEvictedNumber: UInt64 = 0

    /// Stores an event, and evicts the oldest events that exceed a limit.
    mutating func append(_ event: StreamEvent, at now: Instant) {
        entries.append((now, event))
        byteCount += event.bytes.count
        while let first = entries.first,
            now - first.at > Limits.eventReplayWindow || byteCount > Limits.eventReplayBytes
        {
            byteCount -= first.event.bytes.count
            lastEvictedNumber = first.event.number
            entries.removeFirst()
        }
    }

    /// Returns the events that follow `eventNumber`, or nil if any of them has been evicted.
    func events(after eventNumber: UInt64) -> [StreamEvent]? {
        guard eventNumber >= lastEvictedNumber else { return nil }
        return entries.lazy.map(\.event).filter { $0.number > eventNumber }
    }
}

extension Limits {
    /// How long events are kept for clients that reconnect and resume.
    static let eventReplayWindow = Duration.seconds(60)
    static let eventReplayBytes = 4 << 20
}
