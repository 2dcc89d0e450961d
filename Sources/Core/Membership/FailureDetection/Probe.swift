import ApusPrimitives

/// A liveness check of one member that is in progress. This node first pings the target directly. If no ack arrives, it
/// requests other members (the *helpers*) to ping the target, and waits until the probe times out.
struct Probe: Hashable, Sendable {
    let target: NodeID
    let sequence: UInt32
    let startedAt: Instant
    /// The time at which other members are requested to ping the target, if the direct ping is still unacknowledged.
    /// Nil after those requests were sent.
    var directDeadline: Instant?
    /// The time at which the probe fails.
    var end: Instant
    /// The members that were requested to ping the target.
    var helpers: [NodeName] = []
    /// The helpers that reported no response from the target.
    var nacks: [NodeName] = []

    var deadline: Instant { min(directDeadline ?? end, end) }

    mutating func postponeDeadlines(by gap: Duration) {
        directDeadline = directDeadline.map { $0 + gap }
        end += gap
    }
}

/// A ping that this node sent on behalf of another member.
struct RelayedProbe: Hashable, Sendable {
    let target: NodeID
    /// The sequence number of this node's ping to the target.
    let sequence: UInt32
    /// The address of the member that requested the ping. That member identifies its request by `originSequence`.
    let origin: Address
    let originSequence: UInt32
    /// The time at which this node reports to the requesting member that the target has not responded (a nack). Nil if
    /// no nack is pending.
    var nackDeadline: Instant?
    /// The time after which the target's acknowledgment is no longer useful to the member that requested the ping.
    let end: Instant

    var deadline: Instant { min(nackDeadline ?? end, end) }
}
