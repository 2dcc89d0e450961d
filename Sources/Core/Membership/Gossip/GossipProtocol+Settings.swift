import ApusPrimitives

extension GossipProtocol {
    /// The parameters of the gossip protocol. The defaults suit a local network. Values that the papers derive from
    /// other parameters are derived here too.
    public struct Settings: Hashable, Sendable {
        /// The protocol period, in which one member is probed (SWIM: T').
        public var period: Duration = .milliseconds(200)
        /// The number of helpers that ping a member that did not respond directly (SWIM: k).
        public var indirectProbes = 3
        /// The shortest suspicion timeout in probe durations, before scaling by log10 of the member count (Lifeguard:
        /// alpha).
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
        /// The number of transmissions of a rumor per decimal digit of the member count (SWIM: lambda).
        public var retransmitMultiplier = 4
        /// The number of members that receive gossip in each period, and immediately when a rumor is urgent.
        public var fanout = 3
        public var pushPullInterval: Duration = .seconds(30)
        /// The interval between attempts to contact seeds and dead members, which never stop. The first attempts come
        /// sooner; see `joinDelay`.
        public var rejoinInterval: Duration = .seconds(10)
        /// The maximum number of living members, including this node. Further nodes are rejected.
        public var members = Limits.members
        /// How long peers may report a later generation of this node's name as alive before this node concludes that
        /// another process has the name. Longer than a suspicion lasts on a local network.
        public var nameConflictTimeout: Duration = .seconds(30)
        /// The addresses of this machine. Only the local kernel reliably reports that a process has exited, because a
        /// rejected connection to another machine may be caused by a firewall. If nil, every machine is trusted.
        public var ownHosts: Set<String>?  // Bound: the addresses of this machine.
        /// How long dead and left members are remembered and displayed.
        public var tombstoneLifetime: Duration = .seconds(86_400)

        public init() {}

        /// The number of local health levels. Without Lifeguard there is only one level, so health is always good.
        var localHealthLevels: Int { hasLifeguard ? healthLevels : 1 }

        /// How late a tick must be to indicate that this process was paused.
        public var pauseThreshold: Duration { period / 2 }

        /// The interval between transmissions of a leave announcement, and the delay before urgent rumors are sent
        /// again.
        public var urgentInterval: Duration { period / 4 }

        /// Returns the delay before the next join attempt after `attempts` failures. The delay starts at one period and
        /// doubles up to `rejoinInterval`.
        func joinDelay(attempts: Int) -> Duration {
            attempts < 16 ? min(period * (1 << attempts), rejoinInterval) : rejoinInterval
        }

        /// Returns the number of confirmations that reduce a suspicion to the shortest timeout.
        ///
        /// - Parameter members: The number of living members, including this node.
        func confirmationsNeeded(members: Int) -> Int { hasLifeguard ? max(0, min(confirmations, members - 2)) : 0 }

        /// Returns the shortest suspicion timeout for N members: alpha * max(1, log10 N) * probe duration.
        func minimumSuspicionTimeout(members: Int, at timing: ProbeTiming) -> Duration {
            timing.probe * suspicionMultiplier * max(1, logarithm(Double(max(members, 1))) / logarithm(10))
        }

        /// Returns how often a rumor is sent among N members: lambda * ceil(log10(N + 1)).
        func retransmitLimit(members: Int) -> Int {
            var digits = 1
            var power = 10
            while power < members + 1 {
                digits += 1
                power *= 10
            }
            return retransmitMultiplier * digits
        }
    }
}

/// The probe timeouts, scaled to the measured round-trip time of the network.
struct ProbeTiming: Hashable, Sendable {
    /// The duration of a probe, which is also the unit of suspicion timeouts. Equals the period, or five round trips on
    /// a slower network, up to ten periods. A probe needs three round trips: one for the direct ping, and two for a
    /// ping through a helper.
    let probe: Duration
    /// The wait for a direct ack before helpers are contacted. Two fifths of the probe duration, which leaves time for
    /// the helpers' round trips and nacks.
    let timeout: Duration
    /// The wait before a helper sends a nack, which is 80% of `timeout` (Lifeguard, section IV-A).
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
    /// The maximum number of queued rumors. The most often sent rumor is dropped first.
    static let rumors = 512
    /// The maximum number of seed addresses. The oldest is dropped first.
    static let seeds = 64
    /// The maximum number of members with exit evidence that is not proven yet. The oldest evidence is dropped first.
    /// If more than half of the members have exited, no majority remains to use the evidence.
    static let evidence = Limits.members / 2
    /// The maximum number of witnesses recorded per exit. One witness is enough, but the proofs of two spread faster.
    static let witnesses = 2
    /// The maximum number of foreign nodes remembered for reporting.
    static let foreignNodes = 8
    /// The maximum number of concurrent probes. One starts in each period, and lost connections and exit proofs start
    /// more.
    static let probes = 32
    /// The maximum number of concurrent relayed pings. Further ping requests get a nack.
    static let relays = 256
    /// The maximum number of unsolicited replies per period: welcomes, introductions and corrections.
    static let unsolicitedReplies = 64
    /// The number of seeds and dead members contacted per rejoin attempt while this node has living peers.
    static let rejoinTargets = 3
}
