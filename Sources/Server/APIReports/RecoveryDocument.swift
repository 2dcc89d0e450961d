public import ApusAPIModel
import ApusPrimitives
public import ApusService

/// The response body of `GET /api/cluster/recovery` and `POST /api/cluster/recover`: the voters and ledgers that the
/// cluster is missing.
public struct RecoveryDocument: EncodedDocument {
    public struct Ledger: EncodedDocument {
        public var id: UInt32
        /// The node for which the ledger was created, and at which its tasks were submitted.
        public var founder: String
        public var primary: String
        /// All nodes that hold an up-to-date replica of the ledger.
        public var replicas: [String]
        /// The nodes in `replicas` that are reachable and still have their replica.
        public var living: [String]
    }

    public struct MissingVoter: EncodedDocument {
        public var name: String
        /// True if the node is reachable but no longer has the disk with which it voted.
        public var hasOtherDisk: Bool

        enum CodingKeys: String, CodingKey {
            case name
            case hasOtherDisk = "other_disk"
        }
    }

    /// Whether a forced recovery is needed. False if a quorum is reachable, in which case the cluster recovers by
    /// itself and `recover` is rejected.
    public var isNeeded: Bool
    public var respondingNode: String
    /// The number of the view that this report is based on.
    public var view: UInt64
    public var voters: Int
    /// The number of voters that form a quorum.
    public var majority: Int
    public var missingVoters: [MissingVoter]
    /// The ledgers that `recover` abandons, because no up-to-date replica is reachable.
    public var lostLedgers: [Ledger]
    public var keptLedgers: [Ledger]
    /// The number of the view that the recovery created. Nil if no recovery took place.
    public var forcedView: UInt64?

    enum CodingKeys: String, CodingKey {
        case isNeeded = "needed"
        case respondingNode = "answered_by"
        case view, voters, majority
        case missingVoters = "missing_voters"
        case lostLedgers = "lost_ledgers"
        case keptLedgers = "kept_ledgers"
        case forcedView = "forced_view"
    }

    public init(_ report: RecoveryReport, forcedView: UInt64? = nil) {
        isNeeded = report.isNeeded
        respondingNode = report.respondingNode.rawValue
        view = report.viewNumber
        voters = report.voters
        majority = report.majority
        missingVoters = report.missingVoters.map {
            MissingVoter(name: $0.name.rawValue, hasOtherDisk: $0.hasDifferentDisk)
        }
        lostLedgers = report.lostLedgers.map(Ledger.init)
        keptLedgers = report.survivingLedgers.map(Ledger.init)
        self.forcedView = forcedView
    }
}

extension RecoveryDocument.Ledger {
    init(_ ledger: RecoveryReport.Ledger) {
        id = ledger.id.rawValue
        founder = ledger.founder.rawValue
        primary = ledger.primary.rawValue
        replicas = ledger.replicas.map(\.rawValue)
        living = ledger.liveReplicas.map(\.rawValue)
    }
}
