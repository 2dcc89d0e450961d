import ApusPrimitives
public import ApusService
import ApusViews

/// The response body of `GET /api/cluster`: one node's view of the cluster, combined with the status that each member
/// reports.
public struct ClusterDocument: ResponseDocument {
    public struct View: ResponseDocument {
        @Field("number") public var number: UInt64
        /// A hash of the view, as 16 hexadecimal digits. Equal views have equal digests.
        @Field("digest") public var digest: String
        /// False if two live members currently have different views.
        @Field("agree") public var agree: Bool
        @Field("voters") public var voters: [String]
        /// The configured number of replicas of each task.
        @Field("copies") public var copies: Int

        public init() {}

        init(_ report: ClusterReport) {
            number = report.viewNumber
            digest = hexString(ofDigest: report.viewDigest)
            agree = report.viewsAgree
            voters = report.voters.map(\.rawValue)
            copies = report.copies
        }
    }

    public struct Zones: ResponseDocument {
        @Field("names") public var names: [String]
        @Field("survives_zone_loss", "Whether all tasks stay available if any one zone is lost.")
        public var survivesZoneLoss: Bool
        @Field("risks", "The reasons why `survives_zone_loss` is false.") public var risks: [String]

        public init() {}

        init(_ survival: ZoneSurvival) {
            names = survival.zones
            survivesZoneLoss = survival.risks.isEmpty
            risks = survival.risks
        }
    }

    @Field("status", schema: Schemas.stringEnum(["healthy", "degraded"])) public var status: String
    @Field("name") public var name: String
    /// The cluster ID, as 32 hexadecimal digits. Nil until the cluster has been created.
    @Field("id") public var id: String?
    @Field("answered_by") public var respondingNode: String
    @Field("view") public var view: View
    /// The current, departed and joining members, sorted by name.
    @Field("members") public var members: [MemberDocument]
    @Field("ledgers") public var ledgers: [LedgerDocument]
    @Field("takeovers") public var failovers: [FailoverDocument]
    /// The number of tasks that failovers recovered from replicas.
    @Field("recovered") public var recovered: UInt64
    /// The number of tasks that were lost because all their replicas were lost. Nil if the number is unknown.
    @Field("lost") public var lost: UInt64?
    @Field("losses") public var losses: [LedgerLossDocument]
    /// Dead-letter statistics of the nodes that responded.
    @Field("dead_letters") public var deadLetters: DeadLetterStatsDocument
    @Field("outcomes", "Finished tasks stored on the nodes, excluding dead letters.")
    public var outcomes: RetainedOutcomesDocument
    @Field("queued_bytes", "Approximate size of unfinished tasks and of results not yet written to Redis.")
    public var queuedBytes: UInt64
    /// Problems that need an operator's attention.
    @Field("warnings") public var warnings: [String]
    @Field("notices", "Informational messages that do not affect `status`.", whenNil: .olderNode)
    public var notices: [String]?
    @Field("tasks", "Task counts. Null if the node is not in a cluster yet.") public var tasks: TaskTotalsDocument?
    @Field("zones", "Null if no member has a zone.") public var zones: Zones?

    public var isHealthy: Bool { status == "healthy" }

    public init() {}

    public init(_ report: ClusterReport) {
        status = Self.isHealthy(report) ? "healthy" : "degraded"
        name = report.name
        id = report.id?.description
        respondingNode = report.respondingNode.rawValue
        view = View(report)
        members = report.members.map(MemberDocument.init)
        ledgers = report.ledgers
        failovers = report.failovers.map(FailoverDocument.init)
        losses = report.losses
        deadLetters = DeadLetterStatsDocument(report.deadLetters)
        outcomes = RetainedOutcomesDocument(report.retention)
        queuedBytes = report.retention.queuedBytes
        recovered = saturatingSum(report.failovers.map(\.recovered))
        let lostTasks = report.losses.compactMap(\.tasks)
        lost = lostTasks.count == report.losses.count ? saturatingSum(lostTasks) : nil
        warnings = report.warnings
        notices = report.notices
        tasks = report.tasks.map(TaskTotalsDocument.init)
        zones = report.zones.map(Zones.init)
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
func hexString(ofDigest value: UInt64) -> String {
    let digits = String(value, radix: 16)
    return String(repeating: "0", count: 16 - digits.utf8.count) + digits
}

/// Returns the sum of the values, or `UInt64.max` on overflow. The values come from peers, so an overflow must not
/// trap.
private func saturatingSum(_ values: [UInt64]) -> UInt64 {
    values.reduce(0) { total, value in
        let (sum, overflow) = total.addingReportingOverflow(value)
        return overflow ? .max : sum
    }
}
