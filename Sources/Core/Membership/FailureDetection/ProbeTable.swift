import ApusPrimitives

/// The pings that await an ack: this node's own probes, and the pings that it relays for other members. Each has a
/// distinct sequence number.
struct ProbeTable: Sendable {
    /// This node's probes, at most one per member and `GossipLimits.probes` in total.
    private(set) var own: [Probe] = []
    private(set) var relayed: [RelayedProbe] = []
    private var nextSequence: UInt32

    init(firstSequence: UInt32) { nextSequence = firstSequence }

    mutating func allocateSequenceNumber() -> UInt32 {
        defer { nextSequence &+= 1 }
        return nextSequence
    }

    var earliestDeadline: Instant {
        var earliest = Instant.distantFuture
        for probe in own { earliest = min(earliest, probe.deadline) }
        for relay in relayed { earliest = min(earliest, relay.deadline) }
        return earliest
    }

    /// Postpones this node's probes by the time for which the process was paused. Drops the pings relayed for other
    /// members, because those members have stopped waiting.
    mutating func compensateForPause(of pauseDuration: Duration) {
        for index in own.indices { own[index].postponeDeadlines(by: pauseDuration) }
        relayed.removeAll()
    }

    mutating func removeAll() {
        own.removeAll()
        relayed.removeAll()
    }

    // MARK: Own probes

    /// Returns the position in `own` of the member's probe, or nil if none is in progress.
    func indexOfOwnProbe(for target: NodeID) -> Int? { own.firstIndex { $0.target == target } }

    /// Adds a probe and returns its sequence number. Returns nil if the member is being probed or the table is full.
    mutating func startProbe(of target: NodeID, at now: Instant, directTimeout: Duration, totalDuration: Duration)
        -> UInt32?
    {
        guard own.count < GossipLimits.probes, indexOfOwnProbe(for: target) == nil else { return nil }
        let sequence = allocateSequenceNumber()
        own.append(
            Probe(
                target: target, sequence: sequence, startedAt: now, directDeadline: now + directTimeout,
                end: now + totalDuration))
        return sequence
    }

    mutating func setDirectDeadline(_ deadline: Instant?, forProbeAt index: Int) {
        own[index].directDeadline = deadline
    }

    mutating func setHelpers(_ helpers: [NodeName], forProbeAt index: Int) { own[index].helpers = helpers }

    /// Records a nack, which reports that another member's ping to the target got no response. Ignores duplicates, and
    /// senders that were not requested to ping the target.
    mutating func recordNack(sequence: UInt32, from sender: NodeName) {
        guard let index = own.firstIndex(where: { $0.sequence == sequence }), own[index].helpers.contains(sender),
            !own[index].nacks.contains(sender)
        else { return }
        own[index].nacks.append(sender)
    }

    /// Removes and returns the probe that an ack completes. Returns nil if no probe matches, or if the sender is
    /// neither the target nor a member that was requested to ping the target.
    mutating func takeAcknowledgedProbe(sequence: UInt32, of member: NodeID, from sender: NodeID) -> Probe? {
        guard let index = own.firstIndex(where: { $0.sequence == sequence }), own[index].target == member,
            sender == member || own[index].helpers.contains(sender.name)
        else { return nil }
        own.swapAt(index, own.count - 1)
        return own.removeLast()
    }

    /// Removes and returns the probes that have ended without an ack.
    mutating func takeFailedProbes(at now: Instant) -> [Probe] {
        let failed = own.filter { $0.end <= now }
        if !failed.isEmpty { own.removeAll { $0.end <= now } }
        return failed
    }

    mutating func cancelProbe(of target: NodeID) { own.removeAll { $0.target == target } }

    // MARK: Relayed pings

    var canRelay: Bool { relayed.count < GossipLimits.relays }

    mutating func addRelay(_ relay: RelayedProbe) { relayed.append(relay) }

    /// Removes and returns the relayed ping that an ack completes. Returns nil if no relayed ping matches, or if the
    /// ack is not from the ping's target.
    mutating func takeAcknowledgedRelay(sequence: UInt32, of member: NodeID, from sender: NodeID) -> RelayedProbe? {
        guard let index = relayed.firstIndex(where: { $0.sequence == sequence }), relayed[index].target == member,
            sender == member
        else { return nil }
        return relayed.remove(at: index)
    }

    /// Returns the relayed pings whose targets have not responded in time, so that the requesting members need a nack.
    /// Also removes the relayed pings that have expired.
    mutating func takeRelaysNeedingNack(at now: Instant) -> [RelayedProbe] {
        guard !relayed.isEmpty else { return [] }
        var overdue: [RelayedProbe] = []
        for index in relayed.indices where relayed[index].nackDeadline.map({ $0 <= now }) ?? false {
            relayed[index].nackDeadline = nil
            overdue.append(relayed[index])
        }
        relayed.removeAll { $0.end <= now }
        return overdue
    }
}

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
