import ApusPrimitives

extension GossipProtocol {
    /// The parameters of the gossip protocol. The defaults suit a local network. Dependent values are computed as in
    /// the SWIM and Lifeguard papers.
    public struct Settings: Hashable, Sendable {
        /// The protocol period, in which one member is probed (T' in the SWIM paper).
        public var period: Duration = .milliseconds(200)
        /// The number of other members that are requested to ping a member that did not respond to a direct ping (k in
        /// the SWIM paper).
        public var indirectProbes = 3
        /// The shortest suspicion timeout, as a multiple of the probe duration (alpha in the Lifeguard paper). The
        /// timeout also grows with log10 of the member count.
        public var suspicionMultiplier = 4
        /// The ratio of the longest suspicion timeout to the shortest. The longest timeout applies if no other member
        /// confirms the suspicion (Lifeguard: beta).
        public var suspicionSpread = 6
        /// The number of independent confirmations that reduce a suspicion to the shortest timeout (Lifeguard: K).
        /// Small clusters need fewer.
        public var confirmations = 2
        /// The largest factor by which poor local health lengthens periods and timeouts (Lifeguard: S + 1).
        public var healthLevels = 8
        /// Whether the Lifeguard extensions are enabled (Dadgar, Phillips, Currey: "Lifeguard: Local Health Awareness
        /// for More Accurate Failure Detection", 2017). Disabling them, which is only useful for comparison, gives
        /// plain SWIM:
        /// - The local health multiplier is always 1, and helpers send no nacks (section IV-A, LHA Probe).
        /// - A suspicion always has the shortest timeout, regardless of confirmations (section IV-B, LHA Suspicion,
        ///   also called dogpile).
        /// - A suspect is neither notified directly nor probed more often, and must learn of the suspicion by gossip
        ///   (section IV-C, Buddy System).
        public var hasLifeguard = true
        /// The factor that determines how often each membership update (rumor) is sent. It is multiplied by the number
        /// of decimal digits in the member count (lambda in the SWIM paper).
        public var retransmitMultiplier = 4
        /// The number of random members to which this node gossips in each protocol period. Urgent rumors go to the
        /// same number of members immediately.
        public var fanout = 3
        public var pushPullInterval: Duration = .seconds(30)
        /// The interval between attempts to contact seeds and dead members. The attempts continue indefinitely. A node
        /// without peers retries sooner at first; see `joinDelay`.
        public var rejoinInterval: Duration = .seconds(10)
        /// The maximum number of living members, including this node. Further nodes are rejected.
        public var members = Limits.members
        /// How long peers may keep reporting that a newer process with this node's name is alive. After this time, this
        /// node concludes that the process really is running and that the name is taken. The default exceeds the time
        /// needed to detect a dead process on a local network.
        public var nameConflictTimeout: Duration = .seconds(30)
        /// The IP addresses of this machine. A rejected connection reliably proves that a process has exited only if
        /// the process ran at one of these addresses. On other machines, a firewall may be rejecting the connection. If
        /// nil, a rejection from any address counts as reliable.
        public var ownHosts: Set<String>?  // Bound: one entry per address of this machine.
        /// How long dead and left members are remembered and displayed.
        public var tombstoneLifetime: Duration = .seconds(86_400)

        public init() {}

        /// The number of local health levels. Without Lifeguard there is only one level, so health is always good.
        var localHealthLevels: Int { hasLifeguard ? healthLevels : 1 }

        /// How late a timer tick must be for the protocol to conclude that this process was paused.
        public var pauseThreshold: Duration { period / 2 }

        /// The interval at which a leaving node repeats its leave announcement. It is also the delay before an urgent
        /// membership update, such as a death, is sent a second time.
        public var urgentInterval: Duration { period / 4 }

        /// Returns the delay before the next join attempt. The delay starts at one protocol period, and doubles with
        /// each failed attempt up to `rejoinInterval`.
        func joinDelay(failedAttempts: Int) -> Duration {
            failedAttempts < 16 ? min(period * (1 << failedAttempts), rejoinInterval) : rejoinInterval
        }

        /// Returns the number of confirmations that reduce a suspicion to the shortest timeout.
        ///
        /// - Parameter memberCount: The number of living members, including this node.
        func confirmationsNeeded(memberCount: Int) -> Int {
            hasLifeguard ? max(0, min(confirmations, memberCount - 2)) : 0
        }

        /// Returns the shortest suspicion timeout: `suspicionMultiplier` * max(1, log10 `memberCount`) * the probe
        /// duration.
        func minimumSuspicionTimeout(memberCount: Int, timing: ProbeTiming) -> Duration {
            timing.probe * suspicionMultiplier
                * max(1, naturalLogarithm(Double(max(memberCount, 1))) / naturalLogarithm(10))
        }

        /// Returns how many times a rumor is sent: `retransmitMultiplier` * ceil(log10(`memberCount` + 1)).
        func retransmitLimit(memberCount: Int) -> Int {
            var digits = 1
            var power = 10
            while power < memberCount + 1 {
                digits += 1
                power *= 10
            }
            return retransmitMultiplier * digits
        }
    }
}

/// The probe timeouts, scaled to the measured round-trip time of the network.
struct ProbeTiming: Hashable, Sendable {
    /// The duration of a probe, which is also the unit of suspicion timeouts. It is five round trips, but at least one
    /// protocol period and at most ten. A probe needs three round trips: one for the direct ping, and two for a ping
    /// relayed by another member.
    let probe: Duration
    /// How long a node waits for a direct ack before it requests other members to ping the target. Two fifths of the
    /// probe duration, which leaves time for those pings and their responses.
    let timeout: Duration
    /// How long a member that relays a ping waits for the target's ack before it sends a nack: 80% of `timeout`
    /// (Lifeguard, section IV-A).
    let nackDelay: Duration

    init(_ settings: GossipProtocol.Settings, roundTrip: Duration) {
        probe = min(max(settings.period, roundTrip * 5), settings.period * 10)
        timeout = probe * 2 / 5
        nackDelay = timeout * 4 / 5
    }
}

/// Limits on the state of the gossip protocol. `Settings.members` limits the living members.
enum GossipLimits {
    /// The maximum number of dead and left members remembered. The oldest is evicted first.
    static let tombstones = 256
    /// The maximum number of membership updates (rumors) that are queued for gossip. When the queue is full, the rumor
    /// that has been sent most often is dropped.
    static let rumors = 512
    /// The maximum number of seed addresses. The oldest is dropped first.
    static let seeds = 64
    /// The maximum number of members whose process exit has been reported but not confirmed yet. The oldest report is
    /// dropped first. The limit is half of the maximum member count: if more members have exited, no majority remains
    /// to act on the reports.
    static let evidence = Limits.members / 2
    /// The maximum number of other members that are recorded as having observed one process's exit. One report is
    /// enough to confirm the exit, but gossiping two reports reaches all nodes faster.
    static let witnesses = 2
    /// The maximum number of nodes from other clusters that are remembered for reporting.
    static let foreignNodes = 8
    /// The maximum number of concurrent probes. One regular probe starts in each protocol period. Lost connections and
    /// reported process exits start additional probes.
    static let probes = 32
    /// The maximum number of concurrent relayed pings. Further ping requests get a nack.
    static let relays = 256
    /// The maximum number of replies per protocol period that are not part of a probe. These are welcomes to joining
    /// nodes, joins sent to unknown senders, and corrections of outdated information.
    static let unsolicitedReplies = 64
    /// The total number of seed and dead-member addresses that one periodic join attempt contacts while this node has
    /// living peers.
    static let rejoinTargets = 3
}
