public import ApusAPIModel
import ApusPrimitives
public import ApusService

/// Answer of `GET /api/cluster`: the cluster as one node sees it, with what the others say of themselves.
public struct ClusterDocument: EncodedDocument {
    public struct View: EncodedDocument {
        public var number: UInt64
        /// 16 hexadecimal digits; equal for equal views.
        public var digest: String
        /// False: two living members have different views at this moment.
        public var agree: Bool
        public var voters: [String]
        /// Copies of each task that the cluster's setting asks for.
        public var copies: Int
    }

    /// `healthy` or `degraded`.
    public var status: String
    public var name: String
    /// 32 hexadecimal digits; nil until the cluster is founded.
    public var id: String?
    public var respondingNode: String
    public var view: View
    /// Ascending by name: members, those that are gone, and those about to join.
    public var members: [MemberDocument]
    public var ledgers: [LedgerDocument]
    public var failovers: [FailoverDocument]
    /// Tasks that takeovers found in copies.
    public var recovered: UInt64
    /// Tasks that are gone with all their copies; nil if nobody knows how many.
    public var lost: UInt64?
    public var losses: [LedgerLossDocument]
    /// Of the nodes that answer.
    public var deadLetters: DeadLetterStatsDocument
    public var outcomes: RetainedOutcomesDocument
    /// About how many bytes of open tasks the nodes hold, and of outcomes that the registry lacks.
    public var queuedBytes: UInt64
    /// What a user should know or do.
    public var warnings: [String]
    /// What a user should know, though it does not count against `status`; nil: a node of an earlier version has answered.
    public var notices: [String]?
    /// Nil: a node is of an earlier version.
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

    /// Nothing needs attention: all members alive (or gone as announced), of one view, every ledger available with all its
    /// copies, no warning. A loss of the past is told by `lost`, not by the status: else it would never be healthy again.
    static func isHealthy(_ report: ClusterReport) -> Bool {
        report.viewsAgree && report.warnings.isEmpty
            && report.ledgers.allSatisfy { $0.isAvailable && $0.isFullyReplicated }
            && report.members.allSatisfy { ![.suspect, .dead, .absent].contains($0.state) }
    }
}

/// A view's digest: not a number in JSON, since 64 bits do not survive the doubles of many readers.
func hexDigest(_ value: UInt64) -> String {
    let digits = String(value, radix: 16)
    return String(repeating: "0", count: 16 - digits.utf8.count) + digits
}

/// Saturates: the summands come from peers.
private func saturatingSum(_ values: [UInt64]) -> UInt64 {
    values.reduce(0) { total, value in
        let (sum, overflow) = total.addingReportingOverflow(value)
        return overflow ? .max : sum
    }
}
