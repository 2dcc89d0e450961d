public import ApusPrimitives

extension GossipProtocol {
    /// An input to the state machine.
    public enum Event: Hashable, Sendable {
        /// `nextDeadline` has passed.
        case tick
        /// A datagram arrived and was decoded.
        case received(GossipMessage, from: Address)
        /// Adds seed addresses, which the node contacts immediately and retries while it has no peers. May be sent
        /// repeatedly.
        case join(seeds: [Address])
        /// Announces that this node is leaving. The `left` effect follows within half a second.
        case leave
        /// This node continues under a new generation of its name.
        case restart(NodeID)
        /// The peer's connection was reset and reconnecting was refused, which is this node's proof that the peer's
        /// process has exited.
        case exitProof(NodeID)
        /// The connection to the peer was lost. The peer may still be alive.
        case connectionLost(NodeID)
        /// A datagram to this address was rejected because no process listens on the port (ECONNREFUSED). An
        /// unreachable host or network does not count.
        case portUnreachable(Address)
        case loadChanged(LoadDigest)
        /// This node has installed a view.
        case viewChanged(number: UInt64, of: ClusterID)
        case profileChanged(MemberProfile)
        /// A peer's full member list arrived through a push-pull exchange.
        case merge([MemberRecord], from: NodeID)
    }

    /// An output of the state machine, for the caller to perform or handle.
    public enum Effect: Hashable, Sendable {
        case send(GossipMessage, to: Address)
        /// A member is new (`was` is nil) or changed state. If `was` equals the current state, the member's profile
        /// changed or its exit was just proven.
        indirect case memberChanged(MemberRecord, was: MemberState?)
        case loadChanged(NodeID, LoadDigest, viewNumber: UInt64)
        /// Requests an exchange of full member lists with the peer over TCP. Both nodes then receive a `.merge` event.
        case pushPull(NodeID)
        /// The target of a ping acknowledged it directly, after this round-trip time.
        case probeAcknowledged(NodeID, after: Duration)
        /// The node `by` considers this node's generation dead or left, which is final. The caller must restart under a
        /// new generation. Emitted once.
        case declaredDead(by: NodeID)
        /// A later generation of this node's name has ended. The caller must restart under an even higher generation.
        /// Emitted once.
        case laterGenerationEnded(NodeID)
        /// Another running process uses this node's name with a later generation. Emitted once per conflicting
        /// generation.
        case nameTaken(NodeID)
        /// The leave announcement has been spread, and the node sends no more messages.
        case left
    }
}
