public import ApusPrimitives

extension ViewAgreement {
    public struct Settings: Hashable, Sendable {
        /// The interval that staggers the voters' ballots: voters are ordered by name, and each starts this much later
        /// than the previous one. The default suits a data center, as do the default timeouts and backoff. `VotingPace`
        /// scales the delays for slower networks.
        public var rankDelay: Duration = .milliseconds(50)
        /// How long a voter waits for another node's ballot to be decided after voting in that ballot.
        public var decisionTimeout: Duration = .milliseconds(250)
        /// How long a proposer waits for a majority in each phase.
        public var phaseTimeout: Duration = .milliseconds(250)
        /// The base delay after a failed ballot, which doubles with each failure up to `maximumBackoff`. Jitter reduces
        /// each delay to a random value between 50% and 100%.
        public var backoff: Duration = .milliseconds(50)
        public var maximumBackoff: Duration = .seconds(2)
        /// The interval at which a restarted node repeats its request for the current view.
        public var confirmationInterval: Duration = .milliseconds(500)
        /// The minimum interval between two requests to fetch the same view from peers.
        public var fetchInterval: Duration = .milliseconds(100)
        /// The interval between attempts to reserve the next view number in the registry, which breaks a tie between
        /// two voters.
        public var claimInterval: Duration = .milliseconds(500)
        /// How long a starting process waits for the remaining voters after a full cluster restart. The wait begins
        /// once a majority of the voters has responded and none of them was already running.
        public var coldStartTimeout: Duration
        /// Whether a node without a view installs the first view that it receives, even if that view does not list the
        /// node.
        public var joinsFirstView: Bool
        /// Whether this node may continue without a majority when its own machine confirms that the missing voters have
        /// exited.
        public var allowsLocalProof: Bool

        public init(
            coldStartTimeout: Duration = Limits.coldStartTimeout, joinsFirstView: Bool = true,
            allowsLocalProof: Bool = true
        ) {
            self.coldStartTimeout = coldStartTimeout
            self.joinsFirstView = joinsFirstView
            self.allowsLocalProof = allowsLocalProof
        }
    }
}
