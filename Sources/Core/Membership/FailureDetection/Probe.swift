import ApusPrimitives

/// A liveness check of one member in progress. The target is pinged directly, and then through helpers, until the probe
/// times out.
struct Probe: Hashable, Sendable {
    let target: NodeID
    let sequence: UInt32
    let startedAt: Instant
    /// The time at which helpers are requested to ping the target. Nil after the requests were sent.
    var directDeadline: Instant?
    /// The time at which the probe fails.
    var end: Instant
    /// The members that were requested to ping the target.
    var helpers: [NodeName] = []
    /// The helpers that reported no response from the target.
    var nacks: [NodeName] = []

    var deadline: Instant { min(directDeadline ?? end, end) }

    mutating func postpone(by gap: Duration) {
        directDeadline = directDeadline.map { $0 + gap }
        end += gap
    }
}

/// A ping that this node sent on behalf of another member.
struct RelayedProbe: Hashable, Sendable {
    let target: NodeID
    /// The sequence number of this node's ping to the target.
    let sequence: UInt32
    /// The address of the requesting member, which identifies its request by `originSequence`.
    let origin: Address
    let originSequence: UInt32
    /// The time at which a nack is sent to the origin. Nil if no nack is pending.
    var nackDeadline: Instant?
    /// The time after which an ack is no longer useful to the origin.
    let end: Instant

    var deadline: Instant { min(nackDeadline ?? end, end) }
}
