import ApusPrimitives
import DequeModule

/// Buffers the events that a slow event stream client has not received yet.
///
/// Some events are complete snapshots that supersede earlier ones. The backlog keeps only the newest snapshot per event
/// kind or task. All other events go into a bounded queue, which drops its oldest events when it is full.
struct EventBacklog {
    private var latestStates: [Subject: StreamEvent] = [:]  // Bound: one entry per event kind or followed task.
    private var queuedEvents: Deque<StreamEvent> = []
    private var bytes = 0
    /// The number of dropped events of each kind.
    private(set) var skipped: [StreamEvent.Kind: Int] = [:]  // Bound: one entry per event kind.

    var isEmpty: Bool { latestStates.isEmpty && queuedEvents.isEmpty }

    mutating func add(_ event: StreamEvent) {
        guard !event.kind.isState else {
            let subject = Subject(kind: event.kind, task: event.task)
            if latestStates.updateValue(event, forKey: subject) != nil { skipped[event.kind, default: 0] += 1 }
            return
        }
        queuedEvents.append(event)
        bytes += event.bytes.count
        while queuedEvents.count > Self.limit || bytes > Self.bytesLimit, let first = queuedEvents.popFirst() {
            bytes -= first.bytes.count
            skipped[first.kind, default: 0] += 1
        }
    }

    /// Empties the backlog, and returns its events in their original order, together with the counts of dropped events.
    mutating func takeAll() -> (events: [StreamEvent], skipped: [StreamEvent.Kind: Int]) {
        defer { self = EventBacklog() }
        return ((queuedEvents + latestStates.values).indexSorted { $0.number < $1.number }, skipped)
    }

    private struct Subject: Hashable {
        let kind: StreamEvent.Kind
        let task: TaskID?
    }

    private static let limit = 1000
    private static let bytesLimit = 256 << 10
}
