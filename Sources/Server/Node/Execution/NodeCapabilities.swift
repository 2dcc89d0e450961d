import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWire

/// What a node announces about itself as the first message on every link.
struct NodeCapabilities: Hashable, Sendable {
    /// The task types that the node executes. It still accepts, owns and replicates all other tasks.
    var types: [String]
    /// The queues that the node serves. Empty means all queues.
    var queues: [String]
    /// Empty if the node has no zone. Nil if its release is older than Apus 1.4.
    var zone: String?
    /// Nil if the node runs Apus 1.4 or earlier.
    var announcedLevel: UInt64?

    var featureLevel: UInt64 { announcedLevel ?? (zone == nil ? 0 : Limits.baseFeatureLevel) }
}

extension Codec {
    static var capabilities: Codec<NodeCapabilities> {
        .record {
            try NodeCapabilities(
                types: $0.next(\.types, .servedTypeNames),
                queues: $0.field(1, \.queues, .queue.array(upTo: Limits.queuesPerWorker + 1, "queues"), default: []),
                zone: $0.field(2, \.zone, .string("zone")), announcedLevel: $0.field(3, \.announcedLevel, .varint))
        }
    }
}

extension NodeConfiguration {
    /// The queues whose tasks this node runs: the configured queues, plus that of webhook deliveries, which it
    /// steals from nodes that cannot sign them. Empty means all queues.
    var servedQueues: [String] { queues.isEmpty ? [] : Set(queues + [TaskSpec.deliveryQueue]).indexSorted() }
}

extension TaskKind {
    /// Returns whether a node that has a handler for the type, and serves these queues, runs such tasks.
    func runsOnNode(serving queues: some Collection<String>) -> Bool {
        queues.isEmpty || queues.contains(queue) || TaskSpec.typesRunInAnyQueue.contains(type)
    }
}

extension NodeContext {
    func announceCapabilities(to peer: NodeID) {
        let own = NodeCapabilities(
            types: attempts.taskTypes, queues: configuration.servedQueues, zone: configuration.zone ?? "",
            announcedLevel: Limits.featureLevel)
        rpc.notify(.capabilities, own, to: peer)
    }

    /// The queues that at least one live node serves, or nil if all queues are served.
    var queuesServedByNodes: Set<String>? {
        guard !configuration.queues.isEmpty else { return nil }
        let lists = links.peers.values.map { capabilities.queues(of: $0).names } + [configuration.servedQueues]
        return lists.contains([]) ? nil : Set(lists.joined())
    }
}
