public import ApusAPIModel
import ApusPrimitives
public import ApusService

/// Answer of `GET /api/cluster/recovery` and `POST /api/cluster/recover`: what is missing of the cluster.
public struct RecoveryDocument: EncodedDocument {
    public struct Ledger: EncodedDocument {
        public var id: UInt32
        /// The node that it was made for: its tasks were submitted there.
        public var founder: String
        public var primary: String
        /// Everybody whose copy counts.
        public var replicas: [String]
        /// Of those, who is there with that copy.
        public var living: [String]
    }

    public struct MissingVoter: EncodedDocument {
        public var name: String
        /// The node is there, but not the disk that voted.
        public var hasOtherDisk: Bool

        enum CodingKeys: String, CodingKey {
            case name
            case hasOtherDisk = "other_disk"
        }
    }

    /// False: a majority is there, the cluster decides by itself, and `recover` is refused.
    public var isNeeded: Bool
    public var respondingNode: String
    /// Number of the view that things are missing of.
    public var view: UInt64
    public var voters: Int
    /// How many voters have to be there for the cluster to decide by itself.
    public var majority: Int
    public var missingVoters: [MissingVoter]
    /// Given up by `recover`: no copy that counts is there.
    public var lostLedgers: [Ledger]
    public var keptLedgers: [Ledger]
    /// Number of the view that was forced; nil: none was.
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
