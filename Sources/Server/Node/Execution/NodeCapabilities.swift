import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWire

/// The task types and queues that a node's slots run. The node still accepts, owns and replicates all other tasks.
struct NodeCapabilities: Hashable, Sendable {
    var types: [String]
    /// The queues that the node serves. Empty means all queues.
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
    /// The configured queues plus the callback delivery queue, which operators would not think to list. Empty means all
    /// queues.
    var servedQueues: [String] { queues.isEmpty ? [] : Set(queues + [TaskSpec.deliveryQueue]).sorted() }
}

extension NodeContext {
    /// The queues that at least one live node serves, or nil if all queues are served.
    var queuesServedByNodes: Set<String>? {
        guard !configuration.queues.isEmpty else { return nil }
        let lists = links.peers.values.map(capabilities.queues(of:)) + [configuration.servedQueues]
        return lists.contains([]) ? nil : Set(lists.joined())
    }
}

extension OwnedQueue {
    /// A warning if built-in tasks are waiting in queues that no node serves.
    var unservedQueuesWarning: String? {
        guard let served = node.queuesServedByNodes else { return nil }
        let unserved = owner.queuesWithReadyTasks(of: ownTypes).subtracting(served).sorted()
        guard let first = unserved.first else { return nil }
        return
            "no live node serves queue \"\(first)\"\(unserved.count > 1 ? " and \(MessageText.count(unserved.count - 1, "other queue"))" : ""), so tasks are waiting on \(node.name); "
            + "add the queue to a node's --queues, or start a node without --queues"
    }
}
