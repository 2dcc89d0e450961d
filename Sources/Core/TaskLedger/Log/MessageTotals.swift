public import ApusPrimitives

/// The numbers of an SQS queue's messages.
public struct MessageCounts: Hashable, Sendable {
    public var visible = 0
    public var inFlight = 0
    public var delayed = 0

    public init() {}

    public mutating func add(_ other: MessageCounts) {
        visible &+= other.visible
        inFlight &+= other.inFlight
        delayed &+= other.delayed
    }
}

/// Counts the unfinished messages of each SQS queue in a ledger. Other tasks in those queues are not messages.
struct MessageTotals: Sendable {
    /// What an unfinished message contributes to the counts.
    enum State: Equatable {
        case visible
        case inFlight
        case delayed
        /// Waiting behind another message of its group. No event marks the end of its delay.
        case blocked(until: Instant)

        init?(_ record: borrowing TaskRecord) {
            guard !record.status.isFinal, record.spec.isMessage else { return nil }
            switch record.status {
            case .processing: self = .inFlight
            case .scheduled: self = .delayed
            default: self = record.status == .blocked ? record.due.map { .blocked(until: $0) } ?? .visible : .visible
            }
        }
    }

    private struct Delay: Ordered, Comparable {
        var end: Instant
        var id: TaskID

        var key: Delay { self }
        static func < (a: Delay, b: Delay) -> Bool { (a.end, a.id) < (b.end, b.id) }
    }

    private var counts: [String: MessageCounts] = [:]  // Bound: one entry per queue with messages.
    private var blocked: [String: SortedChunks<Delay>] = [:]  // Bound: one entry per message.

    func counts(ofQueue queue: String, at now: Instant) -> MessageCounts {
        var result = counts[queue] ?? MessageCounts()
        let delayed = blocked[queue]?.count(after: Delay(end: now, id: TaskID(high: .max, low: .max))) ?? 0
        result.visible -= delayed
        result.delayed += delayed
        return result
    }

    mutating func applyChange(of id: TaskID, inQueue queue: String, from before: State?, to after: State?) {
        guard before != after else { return }
        if case .blocked(let end)? = before {
            blocked[queue]?.remove(Delay(end: end, id: id))
            if blocked[queue]?.isEmpty == true { blocked[queue] = nil }
        }
        if case .blocked(let end)? = after { blocked[queue, default: SortedChunks()].insert(Delay(end: end, id: id)) }
        var total = counts[queue] ?? MessageCounts()
        for (state, change) in [(before, -1), (after, 1)] {
            switch state {
            case .visible, .blocked: total.visible += change
            case .inFlight: total.inFlight += change
            case .delayed: total.delayed += change
            case nil: break
            }
        }
        counts[queue] = total == MessageCounts() ? nil : total
    }
}

extension TaskSpec {
    /// Whether the task has the type of its queue's SQS messages, `sqs.QUEUE`.
    fileprivate var isMessage: Bool {
        type.utf8.count == queue.utf8.count + 4 && type.utf8.starts(with: "sqs.".utf8)
            && type.utf8.dropFirst(4).elementsEqual(queue.utf8)
    }
}

extension TaskOwner {
    public func messageCounts(ofQueue queue: String, at now: Instant) -> MessageCounts {
        ledgers.indices.reduce(into: MessageCounts()) {
            $0.add(ledgers[$1].primary.state.queues.messages.counts(ofQueue: queue, at: now))
        }
    }
}
