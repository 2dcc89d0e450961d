import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWire

/// What the slots of a node run. It accepts, owns and backs up all other tasks as well.
struct Repertoire: Hashable, Sendable {
    var types: [String]
    /// None: all.
    var queues: [String]
}

extension Codec {
    static var repertoire: Codec<Repertoire> {
        let types = Codec<[String]>.array(of: .typeName, upTo: Limits.servedTypes, "task types")
        return .init(
            { writer, repertoire in
                types.write(&writer, repertoire.types)
                writer.trailingNames(repertoire.queues)
            },
            {
                Repertoire(
                    types: try types.read(&$0), queues: try $0.trailingNames(upTo: Limits.queuesOfWorker + 1, "queues"))
            })
    }
}

extension NodeConfiguration {
    /// `queues`, and that of callbacks: nobody would think of naming it.
    var takenQueues: [String] { queues.isEmpty ? [] : Set(queues + [TaskSpec.deliveryQueue]).sorted() }
}

extension NodeContext {
    /// The queues of which some living node runs tasks; nil: all.
    var queuesOfNodes: Set<String>? {
        guard !configuration.queues.isEmpty else { return nil }
        let lists = peers.values.map(queues(of:)) + [configuration.takenQueues]
        return lists.contains([]) ? nil : Set(lists.joined())
    }
}

extension OwnedQueue {
    /// Tasks wait of types that nodes run themselves, in queues that no node takes.
    var unservedQueues: String? {
        guard let taken = node.queuesOfNodes else { return nil }
        let left = owner.queuesWithReady(of: ownTypes).subtracting(taken).sorted()
        guard let first = left.first else { return nil }
        return
            "no live node serves queue \"\(first)\"\(left.count > 1 ? " and \(MessageText.count(left.count - 1, "other queue"))" : ""), so tasks are waiting on \(node.name); "
            + "add the queue to a node's --queues, or start a node without --queues"
    }
}
