import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWire

/// What the slots of a node run. It accepts, owns and backs up all other tasks as well.
struct NodeCapabilities: Hashable, Sendable {
    var types: [String]
    /// None: all.
    var queues: [String]
}

extension Codec {
    static var capabilities: Codec<NodeCapabilities> {
        let types = Codec<[String]>.array(of: .typeName, upTo: Limits.servedTypes, "task types")
        return .init(
            { writer, capabilities in
                types.write(&writer, capabilities.types)
                writer.writeTrailingNames(capabilities.queues)
            },
            {
                NodeCapabilities(
                    types: try types.read(&$0),
                    queues: try $0.readTrailingNames(upTo: Limits.queuesPerWorker + 1, "queues"))
            })
    }
}

extension NodeConfiguration {
    /// `queues`, and that of callbacks: nobody would think of naming it.
    var servedQueues: [String] { queues.isEmpty ? [] : Set(queues + [TaskSpec.deliveryQueue]).sorted() }
}

extension NodeContext {
    /// The queues of which some living node runs tasks; nil: all.
    var queuesServedByNodes: Set<String>? {
        guard !configuration.queues.isEmpty else { return nil }
        let lists = peers.values.map(queues(of:)) + [configuration.servedQueues]
        return lists.contains([]) ? nil : Set(lists.joined())
    }
}

extension OwnedQueue {
    /// Tasks wait of types that nodes run themselves, in queues that no node takes.
    var unservedQueuesWarning: String? {
        guard let served = node.queuesServedByNodes else { return nil }
        let unserved = owner.queuesWithReadyTasks(of: ownTypes).subtracting(served).sorted()
        guard let first = unserved.first else { return nil }
        return
            "no live node serves queue \"\(first)\"\(unserved.count > 1 ? " and \(MessageText.count(unserved.count - 1, "other queue"))" : ""), so tasks are waiting on \(node.name); "
            + "add the queue to a node's --queues, or start a node without --queues"
    }
}
