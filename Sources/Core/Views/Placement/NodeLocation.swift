/// The failure domains of a node.
public struct NodeLocation: Hashable, Sendable {
    public var zone: String?
    /// The host that the node advertises to its peers.
    public var machine: String

    /// Returns how many of `others` would fail together with this node. A node without a zone is known to share a zone
    /// only with the nodes on its machine.
    func overlap(with others: some Sequence<NodeLocation>) -> Overlap {
        others.reduce(into: Overlap()) { overlap, other in
            let sharesMachine = machine == other.machine
            if zone == nil || other.zone == nil ? sharesMachine : zone == other.zone { overlap.zone += 1 }
            if sharesMachine { overlap.machine += 1 }
        }
    }
}

/// The numbers of node pairs that share a zone and a machine. Less is better, and zones take precedence.
struct Overlap: Comparable {
    var zone = 0
    var machine = 0

    static func < (a: Overlap, b: Overlap) -> Bool { (a.zone, a.machine) < (b.zone, b.machine) }
    static func + (a: Overlap, b: Overlap) -> Overlap { Overlap(zone: a.zone + b.zone, machine: a.machine + b.machine) }
}

/// What a process has announced about its zone. Nodes announce it on each connection; it is in neither views nor gossip.
public enum ZoneAnnouncement: Hashable, Sendable {
    /// The announcement has not arrived.
    case pending
    /// The zone, or nil if the node has none.
    case announced(String?)

    public var zone: String? { if case .announced(let zone) = self { zone } else { nil } }
    public var isAnnounced: Bool { if case .announced = self { true } else { false } }
}
