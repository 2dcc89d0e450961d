import ApusPrimitives
import ApusWire

/// Subscribes a node to an owner's next ready tasks, on behalf of its waiting workers.
struct WorkerInterest: Hashable, Sendable {
    /// Unused since Apus 1.4, but part of the encoding.
    var taskTypes: NameSet = []
    /// The total number of tasks that the node's waiting workers would take.
    var wanted: UInt32
    /// The types and queues of each group of workers.
    var interests: [OfferInterest] = []
}

extension WorkerInterest {
    /// Returns the messages that subscribe to these interests. There are several only if the lists of names are huge.
    static func messages(for interests: [OfferInterest], wanted: Int) -> [WorkerInterest] {
        interests.splitIntoMessages().map { WorkerInterest(wanted: UInt32(clamping: wanted), interests: $0) }
    }
}

/// A notification from a task owner that workers waiting at the receiving node should send the owner a new lease
/// request.
struct WorkerWakeup: Hashable, Sendable {
    /// The workers to wake because one of their leases has changed.
    var workers: [NodeName] = []
    /// Unused since Apus 1.4, but part of the encoding.
    var taskTypes: NameSet = []
    /// The workers that are shutting down, whose polls must end.
    var stopping: [NodeName] = []
    /// The subscriptions for which tasks are ready, and which have therefore ended.
    var interests: [OfferInterest] = []
}

extension [OfferInterest] {
    /// Splits the interests into parts that each fit in one message. No part is empty.
    func splitIntoMessages() -> [[OfferInterest]] {
        var parts: [[OfferInterest]] = []
        var typeLists: Set<NameSet> = []
        var names = 0
        for interest in self {
            if parts.isEmpty || names > Limits.namesPerSubscriptionMessage {
                parts.append([])
                (typeLists, names) = ([], 0)
            }
            names += 1 + interest.queues.count + (typeLists.insert(interest.types).inserted ? interest.types.count : 0)
            parts[parts.count - 1].append(interest)
        }
        return parts
    }
}

extension Codec {
    static var workerInterest: Codec<WorkerInterest> {
        .record {
            try WorkerInterest(
                taskTypes: $0.next(\.taskTypes, .workerTypes), wanted: $0.next(\.wanted, .varint32("tasks")),
                interests: $0.field(1, \.interests, .interests, default: []))
        }
    }

    static var workerWakeup: Codec<WorkerWakeup> {
        .record {
            let workers = nodeName.array(upTo: Limits.workers, "workers")
            return try WorkerWakeup(
                workers: $0.next(\.workers, workers), taskTypes: $0.next(\.taskTypes, .workerTypes),
                stopping: $0.field(1, \.stopping, workers, default: []),
                interests: $0.field(2, \.interests, .interests, default: []))
        }
    }

    private static var workerTypes: Codec<NameSet> { .init({ $0.writeNames($1) }, { try $0.readWorkerTypes() }) }
    private static var interests: Codec<[OfferInterest]> {
        .init({ $0.writeInterests($1) }, { try $0.readInterests() })
    }
}

extension Limits {
    /// The number of type and queue names after which a list of subscriptions continues in another message.
    fileprivate static let namesPerSubscriptionMessage = 2000
}
