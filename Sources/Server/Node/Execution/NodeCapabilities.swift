import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// The task types and queues whose tasks a node executes. The node still accepts, owns and replicates all other tasks.
struct NodeCapabilities: Hashable, Sendable {
    var types: [String]
    /// The queues that the node serves. Empty means all queues.
    var queues: [String]
    var zone = ZoneAnnouncement.unsupported
}

extension Codec {
    static var capabilities: Codec<NodeCapabilities> {
        let types = Codec<[String]>.array(of: .typeName, upTo: Limits.servedTypes, fieldName: "task types")
        return .init(
            { writer, capabilities in
                types.write(&writer, capabilities.types)
                writer.writeTrailingNames(capabilities.queues)
                if case .announced(let zone) = capabilities.zone { writer.writeField(2) { $0.writeString(zone ?? "") } }
            },
            { reader in
                var capabilities = NodeCapabilities(types: try types.read(&reader), queues: [])
                try reader.readFields(untilEndOfInput: true) { reader, number throws(WireError) in
                    switch number {
                    case 1:
                        capabilities.queues = try reader.readArray(upTo: Limits.queuesPerWorker + 1, "queues") {
                            (reader) throws(WireError) in try reader.readString(upTo: Limits.nameBytes, "queues")
                        }
                    case 2:
                        let zone = try reader.readString(upTo: Limits.nameBytes, "zone")
                        capabilities.zone = .announced(zone.isEmpty ? nil : zone)
                    default: return false
                    }
                    return true
                }
                return capabilities
            })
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
            types: slots.taskTypes, queues: configuration.servedQueues, zone: .announced(configuration.zone))
        rpc.notify(.capabilities, own, to: peer)
    }

    /// The queues that at least one live node serves, or nil if all queues are served.
    var queuesServedByNodes: Set<String>? {
        guard !configuration.queues.isEmpty else { return nil }
        let lists = links.peers.values.map { capabilities.queues(of: $0).names } + [configuration.servedQueues]
        return lists.contains([]) ? nil : Set(lists.joined())
    }
}
