import ApusPrimitives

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
        .init(
            { writer, demand in
                writer.writeNames(demand.taskTypes)
                writer.writeVarint(UInt64(demand.wanted))
                writer.writeField(1, demand.interests, unlessEqualTo: []) { $0.writeInterests($1) }
            },
            { reader in
                var demand = WorkerInterest(
                    taskTypes: try reader.readWorkerTypes(), wanted: try reader.readVarint32("tasks"))
                try reader.readFields(untilEndOfInput: true) { reader, number throws(WireError) in
                    if number == 1 { demand.interests = try reader.readInterests() }
                    return number == 1
                }
                return demand
            })
    }

    static var workerWakeup: Codec<WorkerWakeup> {
        .init(
            { writer, wakeup in
                writer.writeArray(wakeup.workers) { $0.writeNodeName($1) }
                writer.writeNames(wakeup.taskTypes)
                writer.writeField(1, wakeup.stopping, unlessEqualTo: []) { writer, workers in
                    writer.writeArray(workers) { $0.writeString($1.rawValue) }
                }
                writer.writeField(2, wakeup.interests, unlessEqualTo: []) { $0.writeInterests($1) }
            },
            { reader in
                var wakeup = WorkerWakeup()
                wakeup.workers = try reader.readArray(upTo: Limits.workers, "workers") { reader throws(WireError) in
                    try reader.readNodeName()
                }
                wakeup.taskTypes = try reader.readWorkerTypes()
                try reader.readFields(untilEndOfInput: true) { reader, number throws(WireError) in
                    switch number {
                    case 1:
                        wakeup.stopping = try reader.readArray(upTo: Limits.workers, "workers") {
                            reader throws(WireError) in try reader.readString(upTo: Limits.nameBytes, "workers")
                        }.compactMap { NodeName($0) }
                    case 2: wakeup.interests = try reader.readInterests()
                    default: return false
                    }
                    return true
                }
                return wakeup
            })
    }
}

extension Limits {
    /// The number of type and queue names after which a list of subscriptions continues in another message.
    fileprivate static let namesPerSubscriptionMessage = 2000
}
