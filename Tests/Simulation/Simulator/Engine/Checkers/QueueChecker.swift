import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Checks the cluster-wide guarantees of queue settings. Pauses are checked against the responses to clients. Rate and
/// concurrency limits are checked only while all nodes have the same settings.
///
/// One node, the queue's home, enforces a limit by lending credits, each of which allows another node to start a task.
///
/// - **Pause.** After a pause is confirmed, no node leases a task of the queue until a client requests a resume. Tasks
///   leased before the pause may still start.
/// - **Rate.** The number of starts in any `window` is at most one burst plus what the rate allows for the window and
///   the lifetime of a credit. Each view change in the window allows another burst, because a new home may lend the
///   same credits as the old home.
/// - **Concurrency.** Among attempts leased since the limit took effect, no more than the limit run at once. Earlier
///   leases are excluded, because they may wait a long time for a slot. Attempts on faulty or removed nodes and
///   handlers that ignore cancellation are excluded, because the cluster cannot stop them.
///
/// `@unchecked`: used only on the simulation thread.
final class QueueChecker: @unchecked Sendable {
    private static let window = Duration.seconds(5)
    /// How long a changed limit needs to take full effect. By then, all credits (permissions to start a task) that were
    /// granted under the old settings have been used or have expired.
    fileprivate static let settlingTime = Limits.creditLifetime + .milliseconds(200)

    private struct Leased: Hashable {
        var task: TaskID
        var token: FencingToken
    }

    private struct ActiveLimits {
        var rate: UInt32?
        var concurrency: UInt32?
        /// The number of the cluster view in which these limits were seen. The rate limit check restarts whenever this
        /// number changes, because the checker may have missed an intermediate view with different settings.
        var view: UInt64
        var since: Instant
        /// The time since which the concurrency limit has applied. A view change does not reset this time, because the
        /// limit must hold even when another node takes over its enforcement.
        var limitedSince: Instant
        /// The settings changes that the view has applied. If two inspected views have the same list, all views between
        /// them had the same settings.
        var changes: [AppliedChange]
        /// The leases that already existed at the time when the concurrency limit took full effect. Nil before that
        /// time.
        var olderLeases: Set<Leased>?

        var settled: Instant { limitedSince + QueueChecker.settlingTime }
    }

    private let world: World
    private let plan: SimulationPlan
    private let groundTruth: GroundTruth
    private let inspector: ClusterInspector
    private let submissions: Submissions
    /// The limits that all running nodes agree on, by queue. Iterated only in sorted order.
    private var activeLimits: [String: ActiveLimits] = [:]
    /// The latest limits that all nodes agreed on, by queue, even if the nodes no longer agree. Never iterated, because
    /// dictionary order is not deterministic.
    private var lastLimits: [String: ActiveLimits] = [:]
    private var starts: [String: [Instant]] = [:]
    private var views: [Instant] = []
    private var viewNumber: UInt64 = 0
    /// For each paused queue, the time at which the pause was confirmed and the leases that existed then. `leases` is
    /// nil if a ledger had no primary at that time. Never iterated, because dictionary order is not deterministic.
    private var leasedBefore: [String: (since: Instant, leases: Set<Leased>?)] = [:]
    private(set) var limitedStarts = 0
    /// The number of starts that were checked while their queue was paused.
    private(set) var pausedStarts = 0
    private(set) var confirmedPauses = 0

    init(_ plan: SimulationPlan, _ groundTruth: GroundTruth, _ inspector: ClusterInspector, _ submissions: Submissions)
    {
        self.inspector = inspector
        self.plan = plan
        self.groundTruth = groundTruth
        self.submissions = submissions
        world = groundTruth.world
    }

    /// Updates `activeLimits` from the nodes' views. Called periodically and before each check.
    func refreshLimits() {
        let installed = world.nodes.filter(\.isUp).map { $0.inspect { $0.view } ?? nil }
        let settings = installed.map { $0?.settings }
        let agreed = (installed.first ?? nil).flatMap { first in
            installed.allSatisfy { $0?.number == first.number } ? first.number : nil
        }
        if let number = groundTruth.view?.number, number != viewNumber {
            viewNumber = number
            views.append(world.now)
        }
        let changes = (settings.first ?? nil)?.applied ?? []
        for number in 0..<plan.options["queues"] {
            let queue = PlannedTask.queueName(number)
            // A node may have installed a newer view, granted credits under its limits and then died.
            let all = (settings + [groundTruth.view?.settings]).map { $0?.queueSettings(named: queue) }
            guard let agreed, let first = all.first ?? nil, first.rate != nil || first.concurrency != nil,
                all.allSatisfy({ $0?.rate == first.rate && $0?.concurrency == first.concurrency })
            else {
                activeLimits[queue] = nil
                continue
            }
            if activeLimits[queue]?.view == agreed {
                recordLeasesPredatingLimit(ofQueue: queue)
                continue
            }
            let before = lastLimits[queue].flatMap { lastLimits -> ActiveLimits? in
                let isKnown = lastLimits.view + 1 == agreed || lastLimits.changes == changes
                return isKnown && lastLimits.concurrency == first.concurrency ? lastLimits : nil
            }
            let limits = ActiveLimits(
                rate: first.rate, concurrency: first.concurrency, view: agreed, since: world.now,
                limitedSince: before?.limitedSince ?? world.now, changes: changes, olderLeases: before?.olderLeases)
            activeLimits[queue] = limits
            lastLimits[queue] = limits
            recordLeasesPredatingLimit(ofQueue: queue)
        }
    }

    private func recordLeasesPredatingLimit(ofQueue queue: String) {
        guard let limits = activeLimits[queue], limits.olderLeases == nil, limits.concurrency != nil,
            world.now >= limits.settled
        else { return }
        guard let olderLeases = currentLeases(inQueue: queue) else { return }
        activeLimits[queue]?.olderLeases = olderLeases
        lastLimits[queue]?.olderLeases = olderLeases
    }

    /// Returns the queue's current leases in all ledgers. Returns nil if some ledger has no primary, because the leases
    /// of that ledger cannot be inspected.
    private func currentLeases(inQueue queue: String) -> Set<Leased>? {
        var leases: Set<Leased> = []
        var served: Set<LedgerID> = []
        for node in world.nodes {
            _ = node.inspect { core in
                for ledger in core.servedLedgers {
                    served.insert(ledger.copy.id)
                    for record in ledger.copy.state.tasks where record.status == .processing {
                        guard record.spec.queue == queue, let lease = record.lease else { continue }
                        leases.insert(Leased(task: record.id, token: lease.token))
                    }
                }
            }
        }
        guard let view = groundTruth.view, view.ledgers.allSatisfy({ served.contains($0.id) }) else { return nil }
        return leases
    }

    /// Records the existing leases of a queue whose pause has just been confirmed.
    func recordConfirmedPause(ofQueue queue: String) {
        guard let since = submissions.pauses.confirmedPauseTime(ofQueue: queue) else { return }
        confirmedPauses += 1
        leasedBefore[queue] = (since, currentLeases(inQueue: queue))
    }

    /// Checks a run against its queue's pause and limits just after the run has started. Must be called from outside
    /// any node's process.
    func checkPauseAndLimits(forRunAt index: Int) -> Violation? {
        let run = world.observations.runs[index]
        guard let queue = submissions[run.task]?.task.spec.queue else { return nil }
        if let violation = checkQueueIsNotPaused(queue, for: run) { return violation }
        guard activeLimits[queue] != nil else { return nil }
        refreshLimits()
        guard let limits = activeLimits[queue] else { return nil }
        limitedStarts += 1
        return checkRateLimit(ofQueue: queue, limits: limits, effectiveSince: limits.since + Self.settlingTime)
            ?? checkConcurrencyLimit(ofQueue: queue, limits: limits)
    }

    /// Checks that a task which an external worker has started is not from a paused queue. Rate limits are not checked,
    /// because a worker may receive its lease arbitrarily late.
    func checkQueueIsNotPaused(forWorkerRunAt index: Int) -> Violation? {
        let run = world.observations.runs[index]
        return submissions[run.task].flatMap { checkQueueIsNotPaused($0.task.spec.queue, for: run) }
    }

    private func checkQueueIsNotPaused(_ queue: String, for run: Observations.HandlerRun) -> Violation? {
        // Skip the check if all replicas of a ledger were lost, because the queue's settings may have been lost with
        // them.
        guard let since = submissions.pauses.confirmedPauseTime(ofQueue: queue), let before = leasedBefore[queue],
            before.since == since,
            let leases = before.leases, groundTruth.exemptUntil == nil
        else { return nil }
        pausedStarts += 1
        guard !leases.contains(Leased(task: run.task, token: run.token)) else { return nil }
        return Violation(
            .startedWhilePaused,
            "node \(run.node) started \(run.task) under \(run.token), but the pause of its queue \(queue) was acknowledged "
                + "\((world.now - since).milliseconds) ms ago", at: world.now)
    }

    private func checkRateLimit(ofQueue queue: String, limits: ActiveLimits, effectiveSince: Instant) -> Violation? {
        guard let rate = limits.rate else { return nil }
        let now = world.now
        let begin = max(effectiveSince, now - Self.window)
        var recent = (starts[queue] ?? []).filter { $0 >= now - Self.window }
        recent.append(now)
        starts[queue] = recent
        guard begin < now else { return nil }
        let count = recent.count { $0 >= begin }
        let bursts = 1 + views.count { $0 >= begin - Self.settlingTime }
        // Allow 3% extra for clock drift, and extend the window by the lifetime of a credit, because a task may start
        // that long after the rate limiter allowed it.
        let seconds = Double((now - begin + Limits.creditLifetime).nanoseconds) / 1e9 * 1.03
        let allowed = Double(rate) / 1000 * seconds + Double(bursts) * (Double(Limits.burstSize(forRate: rate)) + 1)
        guard Double(count) > allowed else { return nil }
        return Violation(
            .rateExceeded,
            "\(count) tasks of \(queue) started in \((now - begin).milliseconds) ms, with a rate limit of "
                + "\(Double(rate) / 1000) and \(bursts) bursts", at: now)
    }

    private func checkConcurrencyLimit(ofQueue queue: String, limits: ActiveLimits) -> Violation? {
        guard let limit = limits.concurrency, let olderLeases = limits.olderLeases else { return nil }
        let running = world.observations.runs.lazy.suffix(2000).filter { [self] run in
            guard run.end == nil, run.began >= limits.settled,
                !olderLeases.contains(Leased(task: run.task, token: run.token)), let task = submissions[run.task]?.task,
                task.spec.queue == queue, task.style != .ignoresCancellation, task.style != .hanging,
                let identity = world.nodes[run.node].identity
            else { return false }
            return !groundTruth.wasAffectedByFault(run.node, since: run.began - .seconds(5))
                && !groundTruth.removedMembers.contains(identity)
        }
        guard running.count > Int(limit) else { return nil }
        // Exclude attempts whose ledger has no primary or whose lease was revoked, because the node that enforces the
        // limit cannot count them.
        let tasks = Set(
            running.filter { [self] run in
                guard let (record, _, isServed) = inspector.findTaskRecord(of: run.task), isServed else { return false }
                return record.lease?.token == run.token
            }.map(\.task))
        guard !groundTruth.applies(.unstoppableAttempt, if: tasks.count <= Int(limit)) else { return nil }
        return Violation(
            .concurrencyExceeded,
            "\(tasks.count) tasks of \(queue) are running concurrently, but the limit is \(limit)",
            at: world.now)
    }
}
