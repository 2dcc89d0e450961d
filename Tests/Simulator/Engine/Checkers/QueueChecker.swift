import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Judges what the settings of queues promise of the whole cluster: pauses by what clients were told, the others as long as all
/// nodes go by the same ones:
///
/// - **Pause.** Once it was answered that a queue is paused nothing of it is leased, at any node, until somebody asks for its
///   end. What was leased before that may still begin.
/// - **Rate.** In no window of `window` more tasks of a queue start than its rate allows in that time and the life of a credit,
///   and a burst; another burst for every view in that time, since a new home may lend what an old one had lent as well.
/// - **Concurrency.** Of the runs whose leases were given since the limit holds no more go on at the same time than it says: one
///   that was given before may wait for its slot for long. Runs of nodes that were in trouble since, or were removed, do not
///   count: nobody reaches them; nor handlers that do not end when they are told to.
///
/// `@unchecked`: only touched by the world's thread.
final class QueueChecker: @unchecked Sendable {
    private static let window = Duration.seconds(5)
    /// Credits that were lent before a setting was known are used, or too old, after so long.
    fileprivate static let settlingTime = Limits.creditLifetime + .milliseconds(200)

    private struct Leased: Hashable {
        var task: TaskID
        var token: FencingToken
    }

    private struct ActiveLimits {
        var rate: UInt32?
        var concurrency: UInt32?
        /// In each view it begins anew: the settings may have been others in one that nobody has looked at.
        var view: UInt64
        var since: Instant
        /// Since when this limit on concurrency holds, through all views: no new home may forget what runs.
        var limitedSince: Instant
        /// The changes of settings that the view knows of: as long as they are the same, views that nobody has looked at had
        /// the same settings.
        var changes: [AppliedChange]
        /// Leases that there were when the limit had settled; nil: it has not.
        var olderLeases: Set<Leased>?

        var settled: Instant { limitedSince + QueueChecker.settlingTime }
    }

    private let world: World
    private let plan: SimulationPlan
    private let groundTruth: GroundTruth
    private let inspector: ClusterInspector
    private let submissions: Submissions
    /// What all nodes that are up go by. Iterated only in sorted order.
    private var activeLimits: [String: ActiveLimits] = [:]
    /// The last that all went by, whether or not they still do. Never iterated.
    private var lastLimits: [String: ActiveLimits] = [:]
    private var starts: [String: [Instant]] = [:]
    private var views: [Instant] = []
    private var viewNumber: UInt64 = 0
    /// When a pause was answered, and the leases that there were; nil: not all of them can be known. Never iterated.
    private var leasedBefore: [String: (since: Instant, leases: Set<Leased>?)] = [:]
    private(set) var limitedStarts = 0
    /// Of paused queues.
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

    /// Now and then, and before anything is judged.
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
            let all = settings.map { $0?.queue(queue) }
            guard let agreed, let first = all.first ?? nil, first.rate != nil || first.concurrency != nil,
                all.allSatisfy({ $0?.rate == first.rate && $0?.concurrency == first.concurrency })
            else {
                activeLimits[queue] = nil
                continue
            }
            if activeLimits[queue]?.view == agreed {
                recordOlderLeases(queue)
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
            recordOlderLeases(queue)
        }
    }

    private func recordOlderLeases(_ queue: String) {
        guard let limits = activeLimits[queue], limits.olderLeases == nil, limits.concurrency != nil,
            world.now >= limits.settled
        else { return }
        guard let olderLeases = leases(of: queue) else { return }
        activeLimits[queue]?.olderLeases = olderLeases
        lastLimits[queue]?.olderLeases = olderLeases
    }

    /// What runs or is about to, by any ledger that is served; nil: one is served by nobody, and may come back with leases that
    /// nobody sees.
    private func leases(of queue: String) -> Set<Leased>? {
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

    /// It has just been answered.
    func handlePauseConfirmed(_ queue: String) {
        guard let since = submissions.pauses.pausedSince(queue) else { return }
        confirmedPauses += 1
        leasedBefore[queue] = (since, leases(of: queue))
    }

    /// From outside, right after a start.
    func checkStart(of index: Int) -> Violation? {
        let run = world.observations.runs[index]
        guard let queue = submissions[run.task]?.task.spec.queue else { return nil }
        if let violation = checkPause(queue, run) { return violation }
        guard activeLimits[queue] != nil else { return nil }
        refreshLimits()
        guard let limits = activeLimits[queue] else { return nil }
        limitedStarts += 1
        return checkRate(queue, limits, from: limits.since + Self.settlingTime)
            ?? checkConcurrency(queue, limits)
    }

    /// A worker may hear of its lease at any time, so its start tells nothing of rates.
    func checkWorkerStart(of index: Int) -> Violation? {
        let run = world.observations.runs[index]
        return submissions[run.task].flatMap { checkPause($0.task.spec.queue, run) }
    }

    private func checkPause(_ queue: String, _ run: Observations.HandlerRun) -> Violation? {
        // With every copy of something the settings may have been lost as well.
        guard let since = submissions.pauses.pausedSince(queue), let before = leasedBefore[queue],
            before.since == since,
            let leases = before.leases, groundTruth.exemptUntil == nil
        else { return nil }
        pausedStarts += 1
        guard !leases.contains(Leased(task: run.task, token: run.token)) else { return nil }
        return Violation(
            .startedWhilePaused,
            "node \(run.node) starts \(run.task) under \(run.token); that its queue \(queue) is paused was answered "
                + "\((world.now - since).milliseconds) ms ago", at: world.now)
    }

    private func checkRate(_ queue: String, _ limits: ActiveLimits, from: Instant) -> Violation? {
        guard let rate = limits.rate else { return nil }
        let now = world.now
        let begin = max(from, now - Self.window)
        var recent = (starts[queue] ?? []).filter { $0 >= now - Self.window }
        recent.append(now)
        starts[queue] = recent
        guard begin < now else { return nil }
        let count = recent.count { $0 >= begin }
        let bursts = 1 + views.count { $0 >= begin - Self.settlingTime }
        // Clocks differ by 2 % at most, and what was lent before is used within the life of a credit.
        let seconds = Double((now - begin + Limits.creditLifetime).nanoseconds) / 1e9 * 1.03
        let allowed = Double(rate) / 1000 * seconds + Double(bursts) * (Double(Limits.burst(of: rate)) + 1)
        guard Double(count) > allowed else { return nil }
        return Violation(
            .rateExceeded,
            "\(count) tasks of \(queue) have started in \((now - begin).milliseconds) ms, with a rate of "
                + "\(Double(rate) / 1000) and \(bursts) bursts", at: now)
    }

    private func checkConcurrency(_ queue: String, _ limits: ActiveLimits) -> Violation? {
        // What is lost on the way may be done twice without anybody's fault.
        guard let limit = limits.concurrency, let olderLeases = limits.olderLeases, plan.options["loss"] == 0 else {
            return nil
        }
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
        // What nobody serves, or has given up, is counted by nobody.
        let tasks = Set(
            running.filter { [self] run in
                guard let (record, _, isServed) = inspector.record(of: run.task), isServed else { return false }
                return record.lease?.token == run.token
            }.map(\.task))
        guard tasks.count > Int(limit) else { return nil }
        return Violation(
            .concurrencyExceeded, "\(tasks.count) tasks of \(queue) run at the same time, and \(limit) may",
            at: world.now)
    }
}
