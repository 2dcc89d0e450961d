public import ApusPrimitives

/// Nodes that speak to this one, and belong to another cluster of the same name: where a node has died another one may have
/// its address now, and two clusters that merge lose what one of them holds.
///
/// | who speaks | to a node of a cluster | to one of none |
/// | --- | --- | --- |
/// | a node of the same cluster, or both of none | is heard | is heard |
/// | one of another cluster | is a stranger | is heard if it was asked, or is known: this node joins its cluster |
/// | one of none | may join, and no more, unless it is known; it is no stranger | is heard |
///
/// So a node joins only whom it has asked itself, and nobody because he greets it.
public struct Strangers: Hashable, Sendable {
    public struct Stranger: Hashable, Sendable {
        public var address: Address
        public var name: NodeName
        public var lastHeard: Instant
    }

    /// The ones heard last, a few of them.
    public private(set) var recent: [Stranger] = []
    /// Datagrams.
    public private(set) var count: UInt64 = 0

    mutating func heard(_ name: NodeName, from address: Address, at now: Instant) {
        count += 1
        recent.removeAll { $0.address == address }
        recent.append(Stranger(address: address, name: name, lastHeard: now))
        if recent.count > MembershipLimits.strangers { recent.removeFirst() }
    }
}

extension Membership {
    /// Whether the sender is to be heard. May make this node one of its cluster.
    mutating func isHeard(_ message: GossipMessage, from address: Address) -> Bool {
        if message.cluster == cluster { return true }
        let isKnown = table[message.sender]?.state.isLiving ?? false
        if message.cluster == 0 { return isKnown || message.body == .join }
        guard cluster == 0, isKnown || seeds.contains(address) else { return false }
        cluster = message.cluster
        return true
    }
}
