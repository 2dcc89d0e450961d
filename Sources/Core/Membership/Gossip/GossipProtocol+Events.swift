public import ApusPrimitives

extension GossipProtocol {
    /// An input to the state machine.
    public enum Event: Hashable, Sendable {
        /// The protocol's timer has fired, because the time `nextDeadline` has passed.
        case tick
        /// A datagram arrived and was decoded.
        case received(GossipMessage, from: Address)
        /// Adds seed addresses. The node contacts the seeds immediately, and retries while it has no peers. This event
        /// may occur more than once.
        case join(seeds: [Address])
        /// Announces that this node is leaving. The `left` effect follows within half a second.
        case leave
        /// This node has restarted its membership under the given ID, which has the same name and a higher generation.
        case restart(NodeID)
        /// The peer's connection was reset and the attempt to reconnect was rejected. This node treats that as proof
        /// that the peer's process has exited.
        case exitProof(NodeID)
        /// The connection to the peer was lost. The peer may still be alive.
        case connectionLost(NodeID)
        /// A datagram to this address was rejected because no process listens on the port (ECONNREFUSED). An
        /// unreachable host or network does not count.
        case portUnreachable(Address)
        case loadChanged(LoadDigest)
        /// This node has switched to a new view (the agreed cluster configuration) with this number.
        case viewChanged(number: UInt64, of: ClusterID)
        /// A peer's full member list has arrived over TCP, to be merged into this node's list.
        case merge([MemberRecord], from: NodeID)
    }

    /// An output of the state machine, for the caller to perform or handle.
    public enum Effect: Hashable, Sendable {
        case send(GossipMessage, to: Address)
        /// A member is new (`was` is nil) or has changed state. If `was` equals the current state, then either the
        /// member's profile (such as its addresses) changed, or the exit of its process was just confirmed.
        indirect case memberChanged(MemberRecord, was: MemberState?)
        case loadChanged(NodeID, LoadDigest, viewNumber: UInt64)
        /// Requests an exchange of full member lists with the peer over TCP. Both nodes then receive a `.merge` event.
        case pushPull(NodeID)
        /// The target of a ping acknowledged it directly, after this round-trip time.
        case probeAcknowledged(NodeID, after: Duration)
        /// The node `by` considers this process dead or departed. That verdict is final for this generation (one start
        /// of the node), so the caller must restart the protocol under a new generation. Emitted once per generation.
        case declaredDead(by: NodeID)
        /// Peers remember a dead or departed process that had this node's name and a higher generation number. The
        /// caller must restart the protocol under a generation above that of the given ID. Emitted once per generation
        /// of this node.
        case laterGenerationEnded(NodeID)
        /// Another running process uses this node's name with a later generation. Emitted once per conflicting
        /// generation.
        case nameTaken(NodeID)
        /// This node has finished announcing that it is leaving, and sends no more messages.
        case left
    }
}
