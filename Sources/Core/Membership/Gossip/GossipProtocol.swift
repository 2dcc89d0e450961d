public import ApusPrimitives

/// The gossip protocol for membership and failure detection: SWIM (Das, Gupta, Motivala 2002) with Lifeguard (Dadgar,
/// Phillips, Currey 2017), as a state machine without I/O. Gossip only detects and spreads failures. Only views decide
/// task ownership.
///
/// **Identity.** A member is identified by name and generation, and one generation is known per name. Rumors about an
/// older generation are ignored. A newer generation immediately replaces the older one, which is then dead. `dead` and
/// `left` are final for a generation, so a node that learns of its own death rejoins under a new generation
/// (`declaredDead`, `restart`).
///
/// **Precedence** of rumors about one generation (SWIM, section 4.2), where i is the known incarnation and j is the
/// rumor's:
/// - alive(j) overrides alive(i) and suspect(i) if j > i.
/// - suspect(j) overrides alive(i) if j >= i, and confirms suspect(i) if j >= i.
/// - dead(any) overrides alive and suspect. left(any) overrides alive, suspect and dead.
///
/// **Probing.** Every 200 ms, the node pings one member in shuffled round-robin order. If no ack arrives within 80 ms,
/// three other members (the *helpers*) ping the target too. If no ack arrives by the end of the period, the target
/// becomes a suspect. Poor local health lengthens all of these times. The suspect is notified first (Lifeguard's buddy
/// system), and can refute the suspicion with a higher incarnation. Otherwise, it is declared dead after a timeout that
/// independent accusers shorten (`Suspicion`). A lost connection or an unreachable port starts a probe immediately.
///
/// **Exit proofs.** The caller reports an `exitProof` if a peer's connection was reset and reconnecting was refused.
/// The resulting suspicion is gossiped immediately. Receivers without their own proof ping the suspect at once, and a
/// closed port is their proof. Two members with proof, or one if no other member remains, declare the peer dead
/// immediately with its exit proven (`ExitEvidence`). Until then, the accused can still refute.
///
/// Besides generations and exit proofs, the protocol deviates from the papers in these ways:
/// - Every message carries the sender's load and view number, so the node gossips in every period even without rumors.
/// - Rumors from a generation that this node considers ended are ignored, and the sender is notified instead.
///   Accusations from unknown or joining nodes are also ignored, because those nodes have been out of contact. If two
///   members consider each other dead after a partition, the member with the lower view number, or else the greater
///   name, must rejoin.
/// - Dead members are remembered, and contacted every 10 s like seeds, so that any kind of partition heals.
/// - A late tick means that this process was paused. Suspicions and probes are postponed by the length of the pause.
/// - Urgent rumors (deaths, proofs, refutations and leave announcements) go to three members immediately, and to three
///   members 50 ms later in case the first messages are lost.
/// - The papers' timeouts assume a network that is much faster than the period. If the median round trip exceeds a
///   fifth of the period, a probe lasts five round trips and suspicions last proportionally longer (`ProbeTiming`).
///   Otherwise, every other probe would fail on a 100 ms link, and healthy members would be declared dead.
/// - Each period also probes the suspect whose deadline is nearest. The paper's buddy system notifies a suspect only in
///   its regular turn, which with ten members is every 1.8 s, while a suspicion may last only 0.8 s. With 10% packet
///   loss, an observer that missed the refutation could then declare a healthy member dead. For the same reason, ping
///   requests carry the suspicion, relayed acks carry the target's incarnation, and the ack to a suspect's own ping
///   carries the suspicion.
/// - If too few helpers are available, the target is pinged again at the timeout. Otherwise, two members with 10%
///   packet loss would suspect each other twice in five seconds.
public struct GossipProtocol: Sendable {
    /// This node's participation in the protocol.
    enum Phase: Hashable, Sendable {
        /// The node participates normally. Can transition to `leaving`.
        case active
        /// The node is spreading its leave announcement. Can transition to `gone`, or to `active` under a new
        /// generation.
        case leaving(next: Instant, rounds: Int)
        /// The node sends no more messages. Can transition to `active` under a new generation.
        case gone
    }

    let settings: Settings
    /// The upper 64 bits of this node's cluster ID, or 0 if the node has no cluster yet. `ForeignNodes` describes how
    /// the value is used.
    var cluster: UInt64
    public internal(set) var foreignNodes = ForeignNodes()
    var own: MemberRecord
    var phase = Phase.active
    var random: SeededGenerator
    var table = MemberTable()
    var order = ProbeOrder()
    var queue = RumorQueue()
    var suspicions: [Suspicion] = []
    var evidence: [ExitEvidence] = []
    var probes: ProbeTable
    var pacing: ProbePacing
    var joins = JoinSchedule()
    var timers = GossipTimers()
    /// The number of replies sent in the current protocol period that count toward `GossipLimits.unsolicitedReplies`,
    /// such as welcomes and corrections of outdated information.
    var unsolicitedReplies = 0
    /// Whether the protocol has notified its caller that this node must restart under a new generation.
    var isDeclaredDead = false
    /// The newest known process that has this node's name and a higher generation number than this node. Nil if no such
    /// process is known.
    var nameConflict: NameConflict?

    struct NameConflict: Sendable {
        let generation: Generation
        /// The sequence number of the ping that checks whether the process with the conflicting name is running. Nil if
        /// no ping has been sent.
        var sequence: UInt32?
        let since: Instant
        /// Whether the `nameTaken` effect has been emitted.
        var isReported = false
    }
    /// The time at which the next `.tick` is due. Before the first event, the deadline is in the past, so a tick is due
    /// immediately.
    public private(set) var nextDeadline = Instant.zero
    /// The number of new members rejected because the cluster had reached `Settings.members`.
    public internal(set) var rejectedMembers: UInt64 = 0

    /// Creates the protocol state of the node `myself`.
    ///
    /// - Parameter viewNumber: The number of the view that the node already has, or 0. The node's first message carries
    ///   this number, which shows peers that a cluster exists.
    public init(
        myself: NodeID, profile: MemberProfile, viewNumber: UInt64 = 0, cluster: ClusterID? = nil,
        settings: Settings = Settings(), seed: UInt64
    ) {
        self.cluster = cluster?.high ?? 0
        own = MemberRecord(id: myself, profile: profile, since: .zero)
        own.viewNumber = viewNumber
        self.settings = settings
        pacing = ProbePacing(settings)
        random = SeededGenerator(seed: seed)
        probes = ProbeTable(firstSequence: UInt32(truncatingIfNeeded: random.next()))
    }

    // MARK: Queries

    public var myself: NodeID { own.id }

    /// All known members sorted by name, including this node and the dead and left members.
    public var members: [MemberRecord] {
        var all = table.rows
        all.insert(own, at: all.firstIndex { $0.id.name > own.id.name } ?? all.endIndex)
        return all
    }

    public func member(named name: NodeName) -> MemberRecord? { name == own.id.name ? own : table[name] }

    /// The number of living members, including this node.
    var livingCount: Int { table.livingCount + 1 }

    private var earliestDeadline: Instant {
        switch phase {
        case .gone: return .distantFuture
        case .leaving(let next, _): return next
        case .active: break
        }
        guard let nextTimer = timers.earliest else { return .zero }
        var earliest = min(nextTimer, joins.nextAttempt, probes.earliestDeadline)
        for suspicion in suspicions { earliest = min(earliest, suspicion.deadline) }
        return earliest
    }

    // MARK: Events

    public mutating func handle(_ event: Event, at now: Instant, into effects: inout [Effect]) {
        startTimersIfNeeded(at: now)
        compensateForPause(at: now)
        switch event {
        case .tick: handleDueTimers(at: now, into: &effects)
        case .received(let message, let address): receive(message, from: address, at: now, into: &effects)
        case .join(let seeds): join(seeds: seeds, at: now, into: &effects)
        case .leave: leave(at: now)
        case .restart(let id): restart(as: id, at: now, into: &effects)
        case .exitProof(let id): recordLocallyObservedExit(of: id, at: now, into: &effects)
        case .connectionLost(let id):
            if phase == .active, let index = table.index(of: id.name), table.rows[index].id == id {
                startProbe(ofMemberAt: index, at: now, into: &effects)
            }
        case .portUnreachable(let address): handlePortUnreachable(address, at: now, into: &effects)
        case .loadChanged(let load):
            own.load = load
            own.reportedAt = now
        case .viewChanged(let number, let cluster):
            own.viewNumber = number
            self.cluster = cluster.high
            own.reportedAt = now
            timers.requestUrgentGossip()
        case .merge(let records, let peer): mergeRemoteState(records, from: peer, at: now, into: &effects)
        }
        if !evidence.isEmpty { applyProvenExits(at: now, into: &effects) }
        if timers.consumeUrgentGossipRequest(at: now, repeatingAfter: settings.urgentInterval), phase != .gone {
            sendGossip(toAtMost: settings.fanout, into: &effects)
        }
        finishLeavingIfAnnounced(into: &effects)
        nextDeadline = earliestDeadline
    }

    private mutating func startTimersIfNeeded(at now: Instant) {
        guard timers.nextPeriod == nil else { return }
        own.since = now
        own.reportedAt = now
        // A random offset prevents nodes that start together from probing in lockstep.
        timers.nextPeriod = now + settings.period * Double.random(in: 0..<1, using: &random)
        joins.scheduleAttemptAfterRejoinInterval(at: now, settings: settings)
        timers.nextPushPull = now + settings.pushPullInterval * Double.random(in: 0.5..<1, using: &random)
        queue.enqueue(ownRumor)
        nextDeadline = earliestDeadline
    }

    /// Postpones all deadlines if this process was paused, so that this node does not suspect peers whose responses it
    /// could not read during the pause.
    private mutating func compensateForPause(at now: Instant) {
        guard now > nextDeadline else { return }
        let gap = now - nextDeadline
        guard gap > settings.pauseThreshold else { return }
        pacing.health.worsenScore()
        probes.compensateForPause(of: gap)
        for index in suspicions.indices { suspicions[index].postpone(by: gap) }
        timers.postponeOverdueTimers(to: now)
        joins.postponeOverdueAttempt(to: now)
        if case .leaving(let next, let rounds) = phase { phase = .leaving(next: max(next, now), rounds: rounds) }
    }

    private mutating func handleDueTimers(at now: Instant, into effects: inout [Effect]) {
        switch phase {
        case .gone: return
        case .leaving: repeatLeaveAnnouncement(at: now)
        case .active:
            sendNacksForOverdueRelays(at: now, into: &effects)
            handleProbeTimeouts(at: now, into: &effects)
            expireSuspicions(at: now, into: &effects)
            if timers.consumeDueGossipRepeat(at: now) { sendGossip(toAtMost: settings.fanout, into: &effects) }
            if let due = timers.nextPeriod, due <= now { beginProtocolPeriod(at: now, into: &effects) }
            if joins.nextAttempt <= now { retryJoin(at: now, into: &effects) }
            if timers.nextPushPull <= now { startPushPullExchange(at: now, into: &effects) }
        }
    }
}
