import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Judges what handlers do: every start, at once.
///
/// - No token starts twice; attempts of a task start in the order of their tokens (rule R3: a primary starts nothing that a
///   deposed one could still start).
/// - A task of at_most_once starts once.
/// - A task that waits for others starts when enough of them have completed.
/// - A node starts nothing while it has been cut off from the majority of its voters for longer than the fence.
/// - Nothing of a ledger starts in one term while a primary of an earlier one may still start it, unless a firewall has spoken
///   in its name.
/// - A task runs again only after its attempt has failed, or for a cause: the attempt was cut off, its node was in trouble, or
///   was taken for gone. Such duplicates are counted by cause.
/// - In a node's own slots the best ready task starts first: of tasks of one priority only those of one queue and one fairness
///   key are compared, since others take turns.
/// - Nothing of a queue starts at a node that knows it to be paused.
/// - A task of a worker that is heard of is given to nobody else.
/// - Of the tasks that a node owns no more run of a type than may.
/// - The owner hears that a task has begun elsewhere.
/// - An attempt gets what an earlier one was told to have saved.
///
/// `@unchecked`: only touched by the world's thread.
final class HandlerRunChecker: @unchecked Sendable {
    enum DuplicateCause: String, CaseIterable {
        /// The process that ran it ended.
        case interrupted = "cut off"
        /// Something was done to its node or to its links.
        case fault = "trouble"
        /// A view had removed its node, and nothing was wrong with it.
        case suspicion = "wrong suspicion"
        /// Packets are lost anyway, or take so long that the lease of a worker ends.
        case unreliableNetwork = "noise"
        /// Copies were destroyed.
        case destroyed = "copies destroyed"
    }

    private let world: World
    private let plan: SimulationPlan
    private let groundTruth: GroundTruth
    private let inspector: ClusterInspector
    private let submissions: Submissions
    private let connectivity: ConnectivityTracker
    private(set) var duplicates: [DuplicateCause: Int] = [:]
    private(set) var runCount = 0
    private(set) var priorityChecks = 0
    private(set) var startsDuringAnyPause = 0

    /// Something that must not be, unless an inspection excuses it: what was destroyed, and which views were made, may not
    /// have been seen yet.
    private struct SuspectedViolation {
        /// The run that was repeated without a cause.
        var earlier: Observations.HandlerRun?
        var task: TaskID
        var violation: Violation
    }
    private var suspectedViolations: [SuspectedViolation] = []
    /// Who the process was when a run began: it may go on under another generation. Never iterated.
    private var identities: [AttemptKey: NodeID] = [:]

    private struct AttemptKey: Hashable {
        var task: TaskID
        var token: FencingToken
    }
    private var random: SeededGenerator
    /// Found by an observer, which cannot stop the run.
    private(set) var firstViolation: Violation?
    /// Something began that has to be looked at from outside.
    var onStart: (Int) -> Void = { _ in }

    init(
        _ plan: SimulationPlan, _ groundTruth: GroundTruth, _ inspector: ClusterInspector, _ submissions: Submissions,
        _ connectivity: ConnectivityTracker
    ) {
        self.plan = plan
        self.groundTruth = groundTruth
        self.inspector = inspector
        self.submissions = submissions
        self.connectivity = connectivity
        world = groundTruth.world
        random = SeededGenerator(seed: plan.seed, for: "what is checked")
    }

    /// From within the process that runs it.
    func handleStart(of index: Int) {
        let run = world.observations.runs[index]
        runCount += 1
        identities[AttemptKey(task: run.task, token: run.token)] = world.nodes[run.node].identity
        guard firstViolation == nil else { return }
        let earlier = world.observations.runs(of: run.task).dropLast()
        firstViolation = checkStart(run, after: Array(earlier))
    }

    private func checkStart(_ run: Observations.HandlerRun, after earlier: [Observations.HandlerRun]) -> Violation? {
        let now = world.now
        let known = submissions[run.task]
        let isExempt = inspector.isExempt(run.task, since: known?.sentAt)
        let what = "\(run.task) under \(run.token) at node \(run.node)"
        if !isExempt {
            func suspect(_ property: Invariant, _ detail: String) {
                suspectedViolations.append(
                    SuspectedViolation(earlier: nil, task: run.task, violation: Violation(property, detail, at: now)))
            }
            if let other = earlier.first(where: { $0.token == run.token }) {
                suspect(.tokenTwice, "\(what) has started at node \(other.node) before")
            } else if run.worker == nil, plan.checksFence, !groundTruth.mayHaveFalseExitProof,
                let other = earlier.first(where: { $0.token > run.token })
            {
                let late = (now - other.began).milliseconds
                suspect(.lateStart, "\(what) starts \(late) ms after \(other.token) at node \(other.node)")
            } else if known?.task.spec.delivery == .atMostOnce,
                let other = earlier.first(where: { $0.token.run == run.token.run })
            {
                suspect(.onceTwice, "\(what) has started under \(other.token) at node \(other.node) before")
            }
            if let problem = checkpointProblem(run, after: earlier) { suspect(.checkpointLost, "\(what) \(problem)") }
            if let known {
                if let violation = checkStartTime(run, known) { return violation }
                checkOrderingKey(run, known, what)
            }
            if let known, let reason = blockedReason(known.task.spec.dependencies) {
                suspect(.startedBlocked, "\(what) starts, and \(reason)")
            }
        }
        if let (reported, at) = known?.reportedOutcomes[run.token.run], !isExempt,
            duplicateCause(run, since: at - .seconds(5)) == nil,
            earlier.allSatisfy({ duplicateCause($0, since: $0.began) == nil })
        {
            return Violation(
                .causelessDuplicate, "\(what) starts; a client was told before that it is \(reported)", at: now)
        }
        // A new run is what a client has asked for.
        for other in earlier where other.token.run == run.token.run {
            if case .failed? = other.end { continue }
            if other.end == .suspended { continue }
            // One whose time was up has failed, even if its handler goes on.
            if let limit = known?.task.spec.timeout,
                (other.ended ?? now) - other.began > .milliseconds(Int64(limit) * 97 / 100)
            {
                continue
            }
            guard let cause = duplicateCause(other, since: other.began) ?? (isExempt ? .destroyed : nil) else {
                let before = other.end.map { "\($0)" } ?? "runs"
                suspectedViolations.append(
                    SuspectedViolation(
                        earlier: other, task: run.task,
                        violation: Violation(
                            .causelessDuplicate,
                            "\(what) starts; the attempt \(other.token) at node \(other.node) \(before), and nothing "
                                + "has happened to it", at: now)))
                continue
            }
            duplicates[cause, default: 0] += 1
        }
        return nil
    }

    /// Each attempt that saves something adds 1 to what it has got.
    private func checkpointProblem(_ run: Observations.HandlerRun, after earlier: [Observations.HandlerRun]) -> String?
    {
        let before = earlier.filter { $0.token < run.token }
        // Completion clears the checkpoint, and a step that was undone runs again without it.
        let cleared = before.filter { $0.end == .completed && $0.token.run < run.token.run }.map(\.token.run).max() ?? 0
        let saved = before.lazy.filter { $0.hasSaved && $0.token.run > cleared }.map { $0.checkpoint + 1 }.max() ?? 0
        let sent = before.lazy.filter(\.hasRequestedSave).map { $0.checkpoint + 1 }.max() ?? 0
        guard !(saved...max(saved, sent)).contains(run.checkpoint) else { return nil }
        return "begins with the checkpoint \(run.checkpoint); \(saved) was saved, and \(sent) was to be"
    }

    /// Why a task that waits for others must not start, as far as can be told from what handlers have done; nil: it may.
    private func blockedReason(_ dependencies: TaskDependencies) -> String? {
        guard dependencies.onFailure != .run else { return nil }
        let completed = dependencies.parents.count { parent in
            inspector.isExempt(parent, since: submissions[parent]?.sentAt)
                || world.observations.runs(of: parent).contains { $0.end == .completed }
        }
        guard completed < min(Int(dependencies.needed ?? .max), dependencies.parents.count) else { return nil }
        return "\(completed) of the \(dependencies.parents.count) tasks that it waits for have completed"
    }

    /// Tasks with one ordering key run one at a time; and none starts in its first run after one has started that was submitted
    /// when this one was accepted.
    private func checkOrderingKey(_ run: Observations.HandlerRun, _ known: Submissions.KnownTask, _ what: String) {
        guard let key = known.task.spec.orderingKey else { return }
        for id in submissions.ids(orderedBy: key) where id != run.task {
            guard let other = submissions[id], !inspector.isExempt(id, since: other.sentAt) else { continue }
            let runs = world.observations.runs(of: id)
            if let begun = runs.first, run.token.run == 1, known.acceptedAt.map({ $0 < other.sentAt }) ?? false {
                suspectedViolations.append(
                    SuspectedViolation(
                        earlier: nil, task: run.task,
                        violation: Violation(
                            .outOfOrder,
                            "\(what) starts; \(id), which came later under the same key, started at \(begun.began)",
                            at: world.now)))
                return
            }
            if let last = runs.last, last.end == nil, duplicateCause(last, since: last.began) == nil {
                suspectedViolations.append(
                    SuspectedViolation(
                        earlier: last, task: id,
                        violation: Violation(
                            .outOfOrder, "\(what) starts; \(id) of the same key runs at node \(last.node)",
                            at: world.now)))
            }
        }
    }

    /// The tasks of one schedule run one at a time. From outside: who it is has to be looked up.
    func checkScheduleOverlap(_ run: Observations.HandlerRun, _ firing: Firing) {
        for id in submissions.schedules.tasks(of: firing.schedule).suffix(100) where id != run.task {
            guard let last = world.observations.runs(of: id).last, last.end == nil, last.began <= run.began,
                !inspector.isExempt(id, since: submissions.schedules.knownSince(id)),
                duplicateCause(last, since: last.began) == nil
            else { continue }
            suspectedViolations.append(
                SuspectedViolation(
                    earlier: last, task: id,
                    violation: Violation(
                        .outOfOrder,
                        "\(run.task) of \(firing.schedule) starts under \(run.token) at node \(run.node); \(id) of it runs "
                            + "at node \(last.node)", at: world.now)))
        }
    }

    /// After an inspection.
    func resolveSuspectedViolations() -> Violation? {
        defer { suspectedViolations = [] }
        for suspect in suspectedViolations {
            if inspector.isExempt(suspect.task, since: submissions[suspect.task]?.sentAt) { continue }
            guard let earlier = suspect.earlier, let cause = duplicateCause(earlier, since: earlier.began) else {
                return suspect.violation
            }
            if suspect.violation.invariant == .causelessDuplicate { duplicates[cause, default: 0] += 1 }
        }
        return nil
    }

    /// What excuses that a run is done again.
    private func duplicateCause(_ run: Observations.HandlerRun, since: Instant) -> DuplicateCause? {
        if run.end == .interrupted { return .interrupted }
        if run.wasPaused { return .fault }
        // A worker is heard of by way of any node, and its leases are kept by any.
        if run.worker != nil, world.nodes.indices.contains(where: { groundTruth.wasAffectedByFault($0, since: since) })
        {
            return .fault
        }
        if groundTruth.wasAffectedByFault(run.node, since: since) { return .fault }
        // Where a disk takes nothing its result may be kept by nobody: then it has failed.
        if run.end == .completed, groundTruth.mayExitOnDiskFault(run.node, since: since) { return .fault }
        if let identity = identities[AttemptKey(task: run.task, token: run.token)],
            groundTruth.removedMembers.contains(identity)
        {
            return .suspicion
        }
        if let ledger = inspector.ledger(of: run.task) {
            if let damagedAt = groundTruth.damagedLedgers[ledger], damagedAt > since - .seconds(10) {
                return .destroyed
            }
        }
        // A cancelled handler has not completed, whatever it did.
        if run.end == .cancelled { return .interrupted }
        return plan.options["loss"] > 0 || run.worker != nil && !groundTruth.isNetworkReliable
            ? .unreliableNetwork : nil
    }

    private func checkStartTime(_ run: Observations.HandlerRun, _ known: Submissions.KnownTask) -> Violation? {
        guard known.changesRequested == 0, run.token.run == 1 else {
            guard let notBefore = known.notBefore, run.token.run == 1,
                !plan.faults.contains(where: { $0.kind == .clockJump }),
                // Clocks differ by 2 % at most.
                world.now < notBefore - (notBefore - known.sentAt) * 3 / 100 - .milliseconds(50)
            else { return nil }
            return Violation(
                .tooEarly, "\(run.task) starts at \(world.now); it was changed not to start before \(notBefore)",
                at: world.now)
        }
        // Both times are of one clock, and are moved together: what is over before it may begin never begins.
        if let expiry = known.task.spec.expiry, known.task.spec.delay > expiry {
            return Violation(
                .tooLate,
                "\(run.task) starts; it expires after \(expiry) of the \(known.task.spec.delay) ms of its delay",
                at: world.now)
        }
        // A clock that is set changes the age of what a restarted node reads; that is as good as it gets.
        guard known.task.spec.delay > 0, !plan.faults.contains(where: { $0.kind == .clockJump }) else { return nil }
        let waited = world.now - known.sentAt
        // Clocks differ by 2 % at most.
        guard waited < .milliseconds(Int64(known.task.spec.delay) * 97 / 100 - 50) else { return nil }
        return Violation(
            .tooEarly, "\(run.task) starts after \(waited.milliseconds) of \(known.task.spec.delay) ms", at: world.now)
    }

    /// Right after the start, from outside of the process: its view has to be looked up.
    func checkPermit(of index: Int) -> Violation? {
        let run = world.observations.runs[index]
        guard let problem = connectivity.fencingReason(for: run.node) else { return nil }
        return Violation(
            .startedWhileCutOff, "node \(run.node) starts \(run.task) under \(run.token): \(problem)", at: world.now)
    }

    /// From outside: whether somebody may still start what this one has begun.
    func checkFencingDelay(of index: Int) -> Violation? {
        let run = world.observations.runs[index]
        guard plan.checksFence, !groundTruth.mayHaveFalseExitProof else { return nil }
        // The clock of one that stands still may be behind; what it does when it goes on is looked at then.
        for other in world.nodes where other.index != run.node && other.isUp && !other.isPaused {
            let found = other.inspect { core in
                core.mayStart ? core.servedLedgers.first { $0.copy.state[run.task] != nil } : nil
            }
            guard let (ledger, term) = (found ?? nil).map({ ($0.copy.id, $0.term) }), term < run.token.term else {
                continue
            }
            return Violation(
                .startedTooSoon,
                "node \(run.node) starts \(run.task) under \(run.token); node \(other.index) serves \(ledger) in term "
                    + "\(term), and may start it as well", at: world.now)
        }
        return nil
    }

    /// From outside: what the node that has started it goes by.
    ///
    /// A handler is called a moment after the node has decided to start it, and may be held up: a pause that came in between
    /// is none of its business.
    func checkPause(of index: Int) -> Violation? {
        let run = world.observations.runs[index]
        guard let view = world.nodes[run.node].inspect({ $0.view }) ?? nil,
            view.settings.queues.contains(where: \.isPaused)
        else { return nil }
        startsDuringAnyPause += 1
        let since = groundTruth.machines[run.node].installedAt
        guard let spec = submissions[run.task]?.task.spec, view.settings.queue(spec.queue).isPaused,
            groundTruth.machines[run.node].installedView?.number == view.number, world.now - since > .milliseconds(50),
            !groundTruth.wasAffectedByFault(run.node, since: since)
        else { return nil }
        return Violation(
            .startedWhilePaused,
            "node \(run.node) starts \(run.task) under \(run.token); its queue \(spec.queue) is paused in the view that the "
                + "node has had for \((world.now - since).milliseconds) ms", at: world.now)
    }

    /// From outside: whether the owner lets more tasks of its type run than it may. Those that it had given out before its view do not
    /// count: they may wait for a slot elsewhere, and begin later.
    func checkTypeLimit(of index: Int) -> Violation? {
        let run = world.observations.runs[index]
        for node in world.nodes where node.isUp && !node.isPaused {
            let machine = groundTruth.machines[node.index]
            let found = node.inspect { core -> (type: String, limit: UInt32, tasks: [TaskID])? in
                guard let view = core.view, machine.installedView?.number == view.number,
                    let record = core.servedLedgers.lazy.compactMap({ $0.copy.state[run.task] }).first,
                    record.lease?.token == run.token, let limit = view.settings.type(record.spec.type).concurrency
                else { return nil }
                let installedAt = VirtualClock.trueTimestamp(
                    machine.installedAt + groundTruth.clockError + .milliseconds(20))
                let tasks = core.servedLedgers.flatMap { served in
                    served.copy.state.leased.filter { id in
                        guard let other = served.copy.state[id], other.spec.type == record.spec.type else {
                            return false
                        }
                        return other.leasedAt.map { $0 > installedAt } ?? false
                    }
                }
                return (record.spec.type, limit, tasks)
            }
            guard let (type, limit, tasks) = found ?? nil else { continue }
            let running = tasks.count { id in
                world.observations.runs(of: id).last.map { $0.began > machine.installedAt && $0.end == nil } ?? false
            }
            guard running > limit else { return nil }
            return Violation(
                .concurrencyExceeded,
                "\(running) tasks of the type \(type) that node \(node.index) owns run, of \(limit)",
                at: world.now)
        }
        return nil
    }

    // MARK: Looks from outside

    /// When a run has ended whose owner has had time to hear of its beginning.
    func checkOwnerKnowsStart(of run: Observations.HandlerRun) -> Violation? {
        guard run.worker == nil, world.now - run.began > .seconds(3), groundTruth.isFaultFree(since: run.began),
            let (record, owner, isServed) = inspector.record(of: run.task), isServed, let lease = record.lease,
            lease.token == run.token, !lease.isStarted
        else { return nil }
        return Violation(
            .startUnreported,
            "\(run.task) has run at node \(run.node) since \(run.began), and has not begun for node \(owner)",
            at: world.now)
    }

    /// Now and then: whether something better was passed over.
    func shouldCheckPriority() -> Bool { random.next() & 7 == 0 }

    /// Whether another task of its priority, whose turn it was not, brought it forward: that one may have come since the list
    /// was made, with an old age.
    private func wasPromotedByOlderTask(
        _ record: TaskRecord, before key: Instant, since: Instant, _ served: [ServedLedger]
    ) -> Bool {
        served.contains { served in
            served.copy.state.tasks.contains { other in
                if wasReprioritized(other, from: record.spec.priority, key) { return true }
                guard other.id != record.id, other.spec.priority == record.spec.priority,
                    ReadyList.sortKey(other) <= key
                else { return false }
                let last = world.observations.runs(of: other.id).last
                // Leased, and its start waits for the commit, or it is on its way to the node that is to run it.
                if other.status == .processing, last?.token != other.lease?.token { return true }
                return other.status == .pending || last.map { $0.began >= since } ?? false
            }
        }
    }

    /// Whether a client has given the task another priority: what stands for it in the old one stays there, with its age, until
    /// its turn comes.
    private func wasReprioritized(_ task: TaskRecord, from priority: Priority, _ key: Instant) -> Bool {
        guard task.changes > 0, task.enqueuedAt - Limits.agingWeight * Int(priority.rawValue - 1) <= key else {
            return false
        }
        return task.history.steps.contains { step in
            if case .changed(_, from: priority) = step.kind { true } else { false }
        }
    }

    func checkPriority(of index: Int) -> Violation? {
        let run = world.observations.runs[index]
        let node = world.nodes[run.node]
        guard run.end == nil, let list = inspector.readyLists[run.node], list.pending.contains(run.task),
            !list.best.isEmpty,
            world.now - list.at < .seconds(1),
            submissions.lastChangeRequest.map({ world.now - $0 > .seconds(20) }) ?? true,
            !groundTruth.wasAffectedByFault(run.node, since: list.at)
        else { return nil }
        return node.inspect { [self] core in
            let served = core.servedLedgers
            // The start may have waited for its commit. Before that view there may have been other settings.
            let machine = groundTruth.machines[run.node]
            guard let view = core.view, machine.installedView?.number == view.number, machine.installedAt < list.at
            else {
                return nil
            }
            guard let record = served.lazy.compactMap({ $0.copy.state[run.task] }).first, record.status == .processing,
                record.lease?.holder == core.identity, record.lease?.token == run.token,
                record.spec.delivery == .atLeastOnce, record.interruptions == 0, record.attempts == 1
            else { return nil }
            priorityChecks += 1
            let key = ReadyList.sortKey(record)
            let level = list.best.lazy.filter { $0.priority == record.spec.priority }.map(\.key).min() ?? key
            for item in list.best where item.key < key && item.id != run.task {
                guard
                    item.priority != record.spec.priority
                        ? item.key < level : item.hasSameQueueAndFairnessKey(as: record),
                    case let rules = view.settings.queue(item.queue), !rules.isPaused, rules.rate == nil,
                    rules.concurrency == nil
                else { continue }
                guard let other = served.lazy.compactMap({ $0.copy.state[item.id] }).first, other.status == .pending,
                    other.attempts == item.attempts,
                    // Its limit, or its breaker, may hold it back.
                    view.settings.type(other.spec.type) == TypeSettings(name: other.spec.type)
                else { continue }
                if item.priority != record.spec.priority,
                    wasPromotedByOlderTask(record, before: item.key, since: list.at, served)
                {
                    continue
                }
                return Violation(
                    .inversion,
                    "node \(run.node) starts \(run.task) (priority \(record.spec.priority.rawValue)) before \(item.id) "
                        + "(priority \(other.spec.priority.rawValue)), which is better by "
                        + "\((key - item.key).milliseconds) ms and was ready", at: world.now)
            }
            return nil
        } ?? nil
    }
}
