public import ApusPrimitives

/// Records *foreign nodes*: nodes that send gossip to this node but belong to another cluster with the same name. This
/// can happen when an unrelated node reuses the address of a dead member. The two clusters must stay apart, because a
/// merge would lose the data of one of them. Every datagram therefore carries the sender's cluster ID, and the receiver
/// handles it as follows:
///
/// | Sender | Receiver has a cluster | Receiver has no cluster |
/// | --- | --- | --- |
/// | same cluster, or neither has one | accepted | accepted |
/// | another cluster | foreign | accepted if the receiver contacted or knows the sender; the receiver joins that cluster |
/// | no cluster | not foreign; only a join is accepted, unless the sender is known | accepted |
///
/// A node therefore joins only a cluster that it contacted itself, through its seeds or the nodes listed in Redis. If
/// Redis names a cluster, the node joins only that cluster. If Redis names none, the node waits 2 s before it creates a
/// cluster, so that existing members can register again after Redis was flushed.
///
/// A joining node becomes a member only by responding to the node that plans the next view (the cluster configuration).
/// An unrelated node at a dead member's address is therefore never admitted by mistake. Because anyone can forge a
/// datagram, a node relays pings only to known members at their known addresses.
public struct ForeignNodes: Hashable, Sendable {
    public struct Entry: Hashable, Sendable {
        public var address: Address
        public var name: NodeName
        public var lastSeen: Instant
    }

    /// The most recently seen foreign nodes, at most `GossipLimits.foreignNodes`.
    public private(set) var recent: [Entry] = []
    /// The total number of datagrams received from foreign nodes.
    public private(set) var count: UInt64 = 0

    mutating func recordDatagram(senderName name: NodeName, from address: Address, at now: Instant) {
        count += 1
        recent.removeAll { $0.address == address }
        recent.append(Entry(address: address, name: name, lastSeen: now))
        if recent.count > GossipLimits.foreignNodes { recent.removeFirst() }
    }
}

extension GossipProtocol {
    /// Returns whether to accept a gossip message, based on the sender's cluster ID. If this node has no cluster yet
    /// and the sender is a seed or a known member, this node takes the sender's cluster ID as its own.
    mutating func acceptIfClusterMatches(_ message: GossipMessage, from address: Address) -> Bool {
        if message.cluster == cluster { return true }
        let isKnown = table[message.sender]?.state.isLiving ?? false
        if message.cluster == 0 { return isKnown || message.body == .join }
        guard cluster == 0, isKnown || joins.seeds.contains(address) else { return false }
        cluster = message.cluster
        return true
    }
}
