import ApusPrimitives
import DequeModule

/// What a client has not taken yet: the newest of each kind of state, and the last of the others.
struct EventBacklog {
    private var latestStates: [Subject: StreamEvent] = [:]  // Bound: kinds, and `Limits.followedTasks`.
    private var queuedEvents: Deque<StreamEvent> = []
    private var bytes = 0
    /// By kind.
    private(set) var skipped: [StreamEvent.Kind: Int] = [:]  // Bound: kinds.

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

    /// - Returns: all of it, in the order in which it happened, and what is missing of it.
    mutating func takeAll() -> (events: [StreamEvent], skipped: [StreamEvent.Kind: Int]) {
        defer { self = EventBacklog() }
        return ((queuedEvents + latestStates.values).sorted { $0.number < $1.number }, skipped)
    }

    private struct Subject: Hashable {
        let kind: StreamEvent.Kind
        let task: TaskID?
    }

    private static let limit = 1000
    private static let bytesLimit = 256 << 10
}
