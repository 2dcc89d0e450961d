import ApusPrimitives
import ApusService
import ApusViews

/// Keeps a stopping node running while it holds the last replica of a ledger or of a large result, and a peer could take it.
///
/// There is no deadline while copying makes progress, because the node's disk may be discarded after it exits.
struct LastReplicaGuard {
    private let node: NodeContext
    private let stallTimeout: Duration
    private var progress: RepairProgress
    private var nextSurvey: Instant
    private var nextLog: Instant
    private var resultCount: UInt64 = 0

    init(_ node: NodeContext, stallTimeout: Duration) {
        self.node = node
        self.stallTimeout = stallTimeout
        progress = RepairProgress(startedAt: node.now)
        nextSurvey = node.now + Limits.lastReplicaSurveyInterval
        nextLog = nextSurvey + Limits.lastReplicaSurveyInterval
    }

    /// Returns whether the node must keep running, whatever its deadline for tasks. Call this repeatedly.
    mutating func isCopying() async -> Bool {
        if node.now >= nextSurvey {
            let statuses = await node.surveyRepairs()
            nextSurvey = node.now + Limits.lastReplicaSurveyInterval
            progress.record(statuses, at: node.now)
            // Without a response from every owner, a lower count proves nothing.
            let count = statuses.values.reduce(0) { $0 &+ $1.resultsOnlyOnCaller }
            let isComplete = node.view?.ledgers.allSatisfy { statuses[$0.primary.name] != nil } == true
            resultCount = isComplete ? count : max(count, resultCount)
        }
        guard let data = await lastReplicas(), await node.views.hasPeerInService else { return false }
        if node.now >= nextLog {
            nextLog = node.now + Limits.lastReplicaLogInterval
            node.logger.notice(
                "this node holds the last replica of \(data), and exits once another node has a copy",
                metadata: ["timeLeft": "\(progress.timeLeft.map { MessageText.formatDuration($0) } ?? "unknown")"])
        }
        return node.now - progress.lastProgressAt < stallTimeout
    }

    /// Logs the last replicas with which the node exits. Returns an error message if a peer should have taken them.
    func failureOnExit() async -> String? {
        guard let data = await lastReplicas() else { return nil }
        let advice = "keep its data directory, \(node.configuration.dataDirectory), and start it again"
        guard await node.views.hasPeerInService else {
            node.logger.info("no other node is running to take over \(data); to get them back, \(advice)")
            return nil
        }
        return "\(node.name) holds the last replica of \(data), and copying to the other nodes made no progress for "
            + "\(MessageText.formatDuration(stallTimeout)); \(advice)"
    }

    /// Describes the data that no node in service has, or returns nil if there is none.
    private func lastReplicas() async -> String? {
        let ledgers = await node.views.ledgersWithoutOtherReplica
        let results = await node.results.count == 0 ? 0 : resultCount
        let parts =
            (ledgers > 0 ? ["the tasks of " + MessageText.formatCount(ledgers, "ledger")] : [])
            + (results > 0 ? [MessageText.formatCount(results, "large result")] : [])
        return parts.isEmpty ? nil : parts.joined(separator: " and ")
    }
}

extension ViewDriver {
    /// The replicas of the other members that are in service. A suspected member counts, because it may only be slow.
    private var peersInService: [StoreHolder] {
        node.membership.onLoop { $0.members }.compactMap { record in
            guard record.state.isLiving, !record.load.isDraining, record.id.name != node.name,
                let member = view?.member(record.id), member.isInService
            else { return nil }
            return member.replica
        }
    }

    fileprivate var hasPeerInService: Bool { !peersInService.isEmpty }

    fileprivate var ledgersWithoutOtherReplica: Int {
        let (me, peers) = (StoreHolder(name: node.name, store: node.profile.store), peersInService)
        return view?.ledgers.count { $0.replicas.contains(me) && !$0.replicas.contains(where: peers.contains) } ?? 0
    }
}

extension Limits {
    /// How long a stopping node may take to hand a ledger over once it is copied.
    static let handoverAfterCopy = Duration.seconds(2)
    fileprivate static let lastReplicaSurveyInterval = Duration.seconds(1)
    fileprivate static let lastReplicaLogInterval = Duration.seconds(10)
}
