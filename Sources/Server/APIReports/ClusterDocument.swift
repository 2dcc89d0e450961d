public import ApusAPIModel
import ApusPrimitives
public import ApusService

/// The response body of `GET /api/cluster`: one node's view of the cluster, combined with the status that each member
/// reports.
public struct ClusterDocument: EncodedDocument {
    public struct View: EncodedDocument {
        public var number: UInt64
        /// A hash of the view, as 16 hexadecimal digits. Equal views have equal digests.
        public var digest: String
        /// False if two live members currently have different views.
        public var agree: Bool
        public var voters: [String]
        /// The configured number of replicas of each task.
        public var copies: Int
    }

    /// The cluster's health: `healthy` or `degraded`.
    public var status: String
    public var name: String
    /// The cluster ID, as 32 hexadecimal digits. Nil until the cluster is founded.
    public var id: String?
    public var respondingNode: String
    public var view: View
    /// The current, departed and joining members, sorted by name.
    public var members: [MemberDocument]
    public var ledgers: [LedgerDocument]
    public var failovers: [FailoverDocument]
    /// The number of tasks that failovers recovered from replicas.
    public var recovered: UInt64
    /// The number of tasks that were lost with all their replicas. Nil if the number is unknown.
    public var lost: UInt64?
    public var losses: [LedgerLossDocument]
    /// Dead-letter statistics of the nodes that responded.
    public var deadLetters: DeadLetterStatsDocument
    public var outcomes: RetainedOutcomesDocument
    /// The approximate size in bytes of unfinished tasks and of outcomes not yet written to the registry.
    public var queuedBytes: UInt64
    /// Problems that need an operator's attention.
    public var warnings: [String]
    /// Informational messages that do not affect `status`. Nil in the response of a node that runs an older version.
    public var notices: [String]?
    /// Cluster-wide task counts. Nil if a node runs an older version.
    public var tasks: TaskTotalsDocument?

    enum CodingKeys: String, CodingKey {
        case status, name, id
        case respondingNode = "answered_by"
        case view, members, ledgers, failovers = "takeovers", recovered, lost, losses
        case deadLetters = "dead_letters"
        case outcomes
        case queuedBytes = "queued_bytes"
        case warnings, notices, tasks
    }

    public var isHealthy: Bool { status == "healthy" }

    public init(_ report: ClusterReport) {
        status = Self.isHealthy(report) ? "healthy" : "degraded"
        name = report.name
        id = report.id?.description
        respondingNode = report.respondingNode.rawValue
        view = View(
            number: report.viewNumber, digest: hexDigest(report.viewDigest), agree: report.viewsAgree,
            voters: report.voters.map(\.rawValue), copies: report.copies)
        members = report.members.map(MemberDocument.init)
        ledgers = report.ledgers.map(LedgerDocument.init)
        failovers = report.failovers.map(FailoverDocument.init)
        losses = report.losses.map(LedgerLossDocument.init)
        deadLetters = DeadLetterStatsDocument(report.deadLetters)
        outcomes = RetainedOutcomesDocument(report.retention)
        queuedBytes = report.retention.queuedBytes
        recovered = saturatingSum(report.failovers.map(\.recovered))
        let lostTasks = report.losses.compactMap(\.tasks)
        lost = lostTasks.count == report.losses.count ? saturatingSum(lostTasks) : nil
        warnings = report.warnings
        notices = report.notices
        tasks = report.tasks.map(TaskTotalsDocument.init)
    }

    /// Returns true if there are no warnings, all members are alive or left gracefully, their views agree, and every
    /// ledger is available and fully replicated.
    ///
    /// Past data loss is reported in `lost` and does not affect the status, because the cluster could otherwise never
    /// become healthy again.
    static func isHealthy(_ report: ClusterReport) -> Bool {
        report.viewsAgree && report.warnings.isEmpty
            && report.ledgers.allSatisfy { $0.isAvailable && $0.isFullyReplicated }
            && report.members.allSatisfy { ![.suspect, .dead, .absent].contains($0.state) }
    }
}

/// Formats a view's digest as 16 hexadecimal digits. A JSON number would lose precision, because many parsers read
/// numbers as doubles.
func hexDigest(_ value: UInt64) -> String {
    let digits = String(value, radix: 16)
    return String(repeating: "0", count: 16 - digits.utf8.count) + digits
}

/// Adds the values, saturating on overflow, because the values come from peers.
private func saturatingSum(_ values: [UInt64]) -> UInt64 {
    values.reduce(0) { total, value in
        let (sum, overflow) = total.addingReportingOverflow(value)
        return overflow ? .max : sum
    }
}
