public import ApusPrimitives

/// The missing voters and replicas, which an operator should review before forcing a recovery.
public struct RecoveryReport: Sendable, Hashable {
    public struct Ledger: Sendable, Hashable {
        public var id: LedgerID
        /// The node for which the ledger was created, and which accepted its tasks.
        public var founder: NodeName
        public var primary: NodeName
        /// The nodes that the view lists as replicas of the ledger.
        public var replicas: [NodeName]
        /// The listed replicas that are alive and still have their copy of the ledger.
        public var liveReplicas: [NodeName]

        public init(id: LedgerID, founder: NodeName, primary: NodeName, replicas: [NodeName], liveReplicas: [NodeName])
        {
            self.id = id
            self.founder = founder
            self.primary = primary
            self.replicas = replicas
            self.liveReplicas = liveReplicas
        }
    }

    /// A voter of the current view that is absent.
    public struct MissingVoter: Sendable, Hashable {
        public var name: NodeName
        /// Whether the node is running, but without the disk that holds its voting state, because that disk is lost or
        /// not mounted.
        public var hasDifferentDisk: Bool

        public init(name: NodeName, hasDifferentDisk: Bool) {
            self.name = name
            self.hasDifferentDisk = hasDifferentDisk
        }
    }

    public var respondingNode: NodeName
    /// The number of the cluster view on which this report is based.
    public var viewNumber: UInt64
    public var voters: Int
    /// The number of voters that form a quorum.
    public var majority: Int
    public var missingVoters: [MissingVoter]
    /// The ledgers that a forced recovery would abandon, because none of their replicas is available. Their tasks are
    /// lost unless a replica's disk comes back before the recovery.
    public var lostLedgers: [Ledger]
    /// The ledgers that survive a forced recovery.
    public var survivingLedgers: [Ledger]
    /// The surviving ledgers that are unavailable until an absent replica returns or an operator forces a recovery.
    public var waitingLedgers: [Ledger]
    /// Whether the cluster has lost its quorum and needs a forced recovery. If false, `forceRecovery` is rejected
    /// unless `abandoningLedgers` is set.
    public var isNeeded: Bool

    public init(
        respondingNode: NodeName, viewNumber: UInt64, voters: Int, majority: Int, missingVoters: [MissingVoter],
        lostLedgers: [Ledger], survivingLedgers: [Ledger], waitingLedgers: [Ledger] = [], isNeeded: Bool
    ) {
        self.waitingLedgers = waitingLedgers
        self.respondingNode = respondingNode
        self.viewNumber = viewNumber
        self.voters = voters
        self.majority = majority
        self.missingVoters = missingVoters
        self.lostLedgers = lostLedgers
        self.survivingLedgers = survivingLedgers
        self.isNeeded = isNeeded
    }
}

public enum RecoveryOutcome: Sendable, Hashable {
    /// This node has installed a new view without the voters and replicas that the report lists as missing.
    case forced(viewNumber: UInt64, RecoveryReport)
    /// Nothing was changed, for the given reason (HTTP 409).
    case rejected(String)
    /// The recovery has not finished, so the client should retry (HTTP 503).
    case unavailable(String)
}
