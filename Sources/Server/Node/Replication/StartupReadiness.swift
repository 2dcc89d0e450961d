import ApusPrimitives
import ApusService
import ApusViews
import Synchronization

/// Makes a newly started node fail its readiness probes until the cluster's tasks and large results are fully replicated
/// again. Otherwise, a rolling replacement would go on to the next node, which may hold the last replica. The new node still
/// accepts tasks during this wait.
///
/// The wait happens only once, so no serving node leaves a load balancer. It ends early if replication makes no progress for
/// `Limits.startupRepairStall`, or if no other node is ready, because clients need at least one ready node.
final class StartupReadiness: Sendable {
    private struct State {
        /// The wait begins with the first probe that the node would otherwise pass, unless that comes later than this.
        var latestStart: Instant?
        /// Nil before and after the wait.
        var progress: RepairProgress?
    }

    private let state: Mutex<State>

    init(startedAt: Instant) { state = Mutex(State(latestStart: startedAt + Limits.startupProbeWindow)) }

    func isWaiting(at now: Instant) -> Bool {
        state.withLock { $0.progress.map { now - $0.lastProgressAt < Limits.startupRepairStall } ?? false }
    }

    /// Returns why the node is not ready yet, or nil if the wait is over.
    func blocker(on node: NodeContext) async -> String? {
        let isOver = state.withLock { state in
            if let latestStart = state.latestStart.take(), node.now < latestStart {
                state.progress = RepairProgress(startedAt: node.now)
            }
            return state.progress == nil
        }
        guard !isOver else { return nil }
        let statuses = await node.surveyRepairs()
        let ledgers = node.view?.underReplicatedLedgerCount ?? 0
        let results = statuses.values.reduce(UInt64(0)) { $0 &+ $1.underReplicatedResults }
        let timeLeft = state.withLock { state in
            state.progress?.record(statuses, at: node.now)
            return state.progress?.timeLeft
        }
        guard ledgers > 0 || results > 0, isWaiting(at: node.now),
            statuses.contains(where: { $0.key != node.name && $0.value.isReady })
        else {
            state.withLock { $0.progress = nil }
            return nil
        }
        let subject =
            ledgers > 0
            ? "the tasks of " + MessageText.formatCount(ledgers, "ledger")
            : MessageText.formatCount(results, "large result")
        return
            "the cluster is re-replicating \(subject)\(timeLeft.map { ", for about \(MessageText.formatDuration($0)) more" } ?? ""); "
            + "\(node.name) accepts tasks, and reports ready when replication finishes or stops making progress"
    }
}

extension View {
    /// The number of available ledgers that have fewer replicas in service than the members could hold.
    fileprivate var underReplicatedLedgerCount: Int {
        let inService = Set(members.filter(\.isInService).map(\.replica))
        let wanted = min(Int(settings.copies), inService.count)
        return ledgers.count { isAvailable($0) && $0.replicas.count(where: inService.contains) < wanted }
    }
}

extension Limits {
    /// How long a starting node waits for re-replication that makes no progress.
    static let startupRepairStall = Duration.seconds(30)
    /// How long after its start a node still counts as starting when it is first probed.
    static let startupProbeWindow = Duration.seconds(300)
}
