import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Checks every start of a handler as it happens.
///
/// - No fencing token starts twice, and the attempts of a task start in token order. A primary must not start a task
///   that a deposed primary could still start (rule R3).
/// - An `at_most_once` task starts only once.
/// - A task with dependencies starts only when enough of them have completed.
/// - A node starts no task once it has been cut off from a quorum for longer than the lifetime of a permit.
/// - No task starts in one term while the primary of an earlier term may still start it, unless a firewall has made
///   that primary appear to have exited.
/// - A task runs again only after a failed attempt or for a valid cause: the attempt was interrupted, or its node had a
///   fault or was declared dead. Such duplicates are counted by cause.
/// - In a node's own slots, the best ready task starts first. Within one priority, only tasks with the same queue and
///   fairness key are compared, because the others are scheduled round-robin.
/// - A node starts no task of a queue that the node knows to be paused.
/// - A task is not given to another executor while its worker stays in contact.
/// - No more of a node's own tasks run at once than the concurrency limit of their type allows.
/// - An owner learns that its task has started on another node.
/// - An attempt receives the checkpoint that was confirmed to an earlier attempt.
///
/// `@unchecked`: used only on the simulation thread.
final class HandlerRunChecker: @unchecked Sendable {
    enum DuplicateCause: String, CaseIterable {
        /// The earlier attempt was cancelled, or its process exited.
        case interrupted = "interrupted"
        /// A fault affected the earlier attempt's node or its links.
        case fault
        /// The earlier attempt's node was removed from the cluster view although the node had no fault.
        case suspicion = "false suspicion"
        /// The network loses packets even without a fault, or is so slow, that a worker's lease may expire.
        case unreliableNetwork = "unreliable network"
        /// Replicas of the task's ledger were destroyed.
        case destroyed = "replicas destroyed"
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

    /// A possible violation that is reported only after the next inspection of the nodes, because that inspection may
    /// reveal a data loss or a view change that explains it.
    private struct SuspectedViolation {
        /// The earlier handler run that was repeated or overlapped without a known cause. Nil for other kinds of
        /// violation.
        var earlier: Observations.HandlerRun?
        var task: TaskID
        var violation: Violation
    }
    private var suspectedViolations: [SuspectedViolation] = []
    /// The `NodeID` that the executing node had when each attempt started. Recorded because a process may later rejoin
    /// under a new generation. Never iterated, because dictionary order is not deterministic.
    private var identities: [AttemptKey: NodeID] = [:]

    private struct AttemptKey: Hashable {
        var task: TaskID
        var token: FencingToken
    }
    private var random: SeededGenerator
    /// The first violation that `recordAndCheckStart` found, or nil if there is none. The simulation polls this
    /// property, because an observer cannot stop the run.
    private(set) var firstViolation: Violation?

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

    /// Records and checks a run that has just started. Called from inside the process that runs the handler.
    func recordAndCheckStart(ofRunAt index: Int) {
        let run = world.observations.runs[index]
        runCount += 1
        identities[AttemptKey(task: run.task, token: run.token)] = world.nodes[run.node].identity
        guard firstViolation == nil else { return }
        let earlier = world.observations.runs(of: run.task).dropLast()
        firstViolation = checkStartIsAllowed(run, after: Array(earlier))
    }

    private func checkStartIsAllowed(_ run: Observations.HandlerRun, after earlier: [Observations.HandlerRun])
        -> Violation?
    {
        let now = world.now
        let known = submissions[run.task]
        let isExempt = inspector.isExemptFromChecks(run.task, sentAt: known?.sentAt)
        let place = (run.worker.map { "on worker \($0) " } ?? "") + "at node \(run.node)"
        let runDescription = "\(run.task) under \(run.token) \(place)"
        if !isExempt {
            func recordSuspectedViolation(of property: Invariant, detail: String) {
                suspectedViolations.append(
                    SuspectedViolation(earlier: nil, task: run.task, violation: Violation(property, detail, at: now)))
            }
            if let other = earlier.first(where: { $0.token == run.token }) {
                recordSuspectedViolation(
                    of: .tokenTwice, detail: "\(runDescription) already started at node \(other.node)")
            } else if run.worker == nil, plan.checksFence, !groundTruth.mayHaveFalseExitProof,
                let other = earlier.first(where: { $0.token > run.token })
            {
                let late = (now - other.began).milliseconds
                recordSuspectedViolation(
                    of: .lateStart,
                    detail: "\(runDescription) started \(late) ms after \(other.token) at node \(other.node)")
            } else if known?.task.spec.delivery == .atMostOnce,
                let other = earlier.first(where: { $0.token.run == run.token.run })
            {
                recordSuspectedViolation(
                    of: .onceTwice,
                    detail: "\(runDescription) already started under \(other.token) at node \(other.node)")
            }
            if let problem = checkpointProblem(run, after: earlier) {
                recordSuspectedViolation(of: .checkpointLost, detail: "\(runDescription) \(problem)")
            }
            if let known {
                if let violation = checkStartTime(of: run, against: known) { return violation }
                checkOrderingKeyIsRespected(by: run, submission: known, runDescription: runDescription)
            }
            if let known, let reason = blockedReason(for: known.task.spec.dependencies) {
                recordSuspectedViolation(of: .startedBlocked, detail: "\(runDescription) started, but only \(reason)")
            }
        }
        if let (reported, at) = known?.reportedOutcomes[run.token.run], !isExempt,
            causeForRepeating(run, since: at - .seconds(5)) == nil,
            earlier.allSatisfy({ causeForRepeating($0, since: $0.began) == nil })
        {
            return Violation(
                .causelessDuplicate, "\(runDescription) started after it was reported to a client as \(reported)",
                at: now)
        }
        // Compare only attempts with the same run number. A later run is not a duplicate, because a client requested it
        // with a retry.
        for other in earlier where other.token.run == run.token.run {
            if case .failed? = other.end { continue }
            if other.end == .suspended { continue }
            // An attempt that timed out has failed, even if its handler is still running.
            if let limit = known?.task.spec.timeout,
                (other.ended ?? now) - other.began > .milliseconds(Int64(limit) * 97 / 100)
            {
                continue
            }
            guard let cause = causeForRepeating(other, since: other.began) ?? (isExempt ? .destroyed : nil) else {
                let before = other.end.map { "\($0)" } ?? "runs"
                suspectedViolations.append(
                    SuspectedViolation(
                        earlier: other, task: run.task,
                        violation: Violation(
                            .causelessDuplicate,
                            "\(runDescription) started although attempt \(other.token) at node \(other.node) \(before), and no fault "
                                + "affected that node", at: now)))
                continue
            }
            duplicates[cause, default: 0] += 1
        }
        return nil
    }

    /// Returns a description of the problem if the handler run starts with the wrong checkpoint, or nil if the
    /// checkpoint is valid. Checkpoints are counters: an attempt saves the value that it received plus 1.
    private func checkpointProblem(_ run: Observations.HandlerRun, after earlier: [Observations.HandlerRun]) -> String?
    {
        let before = earlier.filter { $0.token < run.token }
        // Ignore the checkpoints of the task's last completed run and of all runs before it. Completion clears the
        // checkpoint, so a workflow step that is compensated and then rerun starts without one.
        let cleared = before.filter { $0.end == .completed && $0.token.run < run.token.run }.map(\.token.run).max() ?? 0
        let saved = before.lazy.filter { $0.hasSaved && $0.token.run > cleared }.map { $0.checkpoint + 1 }.max() ?? 0
        let sent = before.lazy.filter(\.hasRequestedSave).map { $0.checkpoint + 1 }.max() ?? 0
        guard !(saved...max(saved, sent)).contains(run.checkpoint) else { return nil }
        return
            "started with checkpoint \(run.checkpoint), but the last saved checkpoint is \(saved) and the last sent is \(sent)"
    }

    /// Returns why a task with these dependencies must not start yet, based on the observed handler runs. Returns nil
    /// if the task may start.
    private func blockedReason(for dependencies: TaskDependencies) -> String? {
        guard dependencies.onFailure != .run else { return nil }
        let completed = dependencies.parents.count { parent in
            inspector.isExemptFromChecks(parent, sentAt: submissions[parent]?.sentAt)
                || world.observations.runs(of: parent).contains { $0.end == .completed }
        }
        guard completed < min(Int(dependencies.needed ?? .max), dependencies.parents.count) else { return nil }
        return "\(completed) of its \(dependencies.parents.count) dependencies have completed"
    }

    /// Checks that tasks with the same ordering key run one at a time and in order. If task A was accepted before task
    /// B was submitted, the first run of A must not start after B has started.
    private func checkOrderingKeyIsRespected(
        by run: Observations.HandlerRun, submission known: Submissions.KnownTask, runDescription: String
    ) {
        guard let key = known.task.spec.orderingKey else { return }
        for id in submissions.taskIDs(withOrderingKey: key) where id != run.task {
            guard let other = submissions[id], !inspector.isExemptFromChecks(id, sentAt: other.sentAt) else { continue }
            let runs = world.observations.runs(of: id)
            if let begun = runs.first, run.token.run == 1, known.acceptedAt.map({ $0 < other.sentAt }) ?? false {
                suspectedViolations.append(
                    SuspectedViolation(
                        earlier: nil, task: run.task,
                        violation: Violation(
                            .outOfOrder,
                            "\(runDescription) started, but \(id), a later task with the same ordering key, started at \(begun.began)",
                            at: world.now)))
                return
            }
            if let last = runs.last, last.end == nil, causeForRepeating(last, since: last.began) == nil {
                suspectedViolations.append(
                    SuspectedViolation(
                        earlier: last, task: id,
                        violation: Violation(
                            .outOfOrder,
                            "\(runDescription) started while \(id), which has the same ordering key, is running at node \(last.node)",
                            at: world.now)))
            }
        }
    }

    /// Checks that no other task of the same schedule is running when `run` starts. Must be called from outside any
    /// node's process, because the caller has to read `firing` from a ledger.
    func checkScheduleOverlap(of run: Observations.HandlerRun, firing: Firing) {
        for id in submissions.schedules.taskIDs(ofSchedule: firing.schedule).suffix(100) where id != run.task {
            guard let last = world.observations.runs(of: id).last, last.end == nil, last.began <= run.began,
                !inspector.isExemptFromChecks(id, sentAt: submissions.schedules.firstSeenTime(of: id)),
                causeForRepeating(last, since: last.began) == nil
            else { continue }
            suspectedViolations.append(
                SuspectedViolation(
                    earlier: last, task: id,
                    violation: Violation(
                        .outOfOrder,
                        "\(run.task) of schedule \(firing.schedule) started under \(run.token) at node \(run.node) while \(id) of the same schedule is running "
                            + "at node \(last.node)", at: world.now)))
        }
    }

    /// Returns the first suspected violation that the latest inspection does not explain, and clears the list.
    func resolveSuspectedViolations() -> Violation? {
        defer { suspectedViolations = [] }
        for suspect in suspectedViolations {
            if inspector.isExemptFromChecks(suspect.task, sentAt: submissions[suspect.task]?.sentAt) { continue }
            guard let earlier = suspect.earlier, let cause = causeForRepeating(earlier, since: earlier.began) else {
                return suspect.violation
            }
            if suspect.violation.invariant == .causelessDuplicate { duplicates[cause, default: 0] += 1 }
        }
        return nil
    }

    /// Returns the cause that justifies repeating `run`, or nil if there is none.
    private func causeForRepeating(_ run: Observations.HandlerRun, since: Instant) -> DuplicateCause? {
        if run.end == .interrupted { return .interrupted }
        if run.wasPaused { return .fault }
        // For a run on an external worker, a fault on any node justifies a repeat. The worker may contact any node, and
        // any node may own the tasks that it leases.
        if run.worker != nil, world.nodes.indices.contains(where: { groundTruth.wasAffectedByFault($0, since: since) })
        {
            return .fault
        }
        if groundTruth.wasAffectedByFault(run.node, since: since) { return .fault }
        // A disk fault justifies repeating a completed attempt. If the disk rejects writes, the result may not be
        // stored anywhere, and the attempt then fails.
        if run.end == .completed, groundTruth.mayExitOnDiskFault(run.node, since: since) { return .fault }
        if let identity = identities[AttemptKey(task: run.task, token: run.token)],
            groundTruth.removedMembers.contains(identity)
        {
            return .suspicion
        }
        // A cancelled handler does not count as completed, whatever work it did.
        if run.end == .cancelled { return .interrupted }
        return run.worker != nil && !groundTruth.isNetworkReliable ? .unreliableNetwork : nil
    }

    private func checkStartTime(of run: Observations.HandlerRun, against known: Submissions.KnownTask) -> Violation? {
        guard known.changesRequested == 0, run.token.run == 1 else {
            guard let notBefore = known.notBefore, run.token.run == 1,
                // Tolerate a start that is early by 3% plus 50 ms, because clock rates differ by up to 2%.
                world.now < notBefore - (notBefore - known.sentAt) * 3 / 100 - .milliseconds(50),
                !groundTruth.mayHaveClockJumped(since: known.sentAt)
            else { return nil }
            return Violation(
                .tooEarly, "\(run.task) started at \(world.now), although it was rescheduled to \(notBefore)",
                at: world.now)
        }
        // A task whose expiry is shorter than its delay must never start. Clock errors cannot change this, because both
        // durations are measured on the same clock.
        if let expiry = known.task.spec.expiry, known.task.spec.delay > expiry {
            return Violation(
                .tooLate,
                "\(run.task) started, although it expires after \(expiry) ms of its \(known.task.spec.delay) ms delay",
                at: world.now)
        }
        guard known.task.spec.delay > 0 else { return nil }
        let waited = world.now - known.sentAt
        // Tolerate a start that is early by 3% plus 50 ms, because clock rates differ by up to 2%.
        guard waited < .milliseconds(Int64(known.task.spec.delay) * 97 / 100 - 50),
            !groundTruth.mayHaveClockJumped(since: known.sentAt)
        else { return nil }
        return Violation(
            .tooEarly, "\(run.task) started after \(waited.milliseconds) ms of its \(known.task.spec.delay) ms delay",
            at: world.now)
    }

    /// Checks that the node which has just started a handler run was in contact with a quorum recently enough to hold a
    /// permit to start tasks. Must be called from outside the node's process, because the check reads the node's view.
    func checkNodeHadPermit(forRunAt index: Int) -> Violation? {
        let run = world.observations.runs[index]
        guard let problem = connectivity.reasonToForbidStarts(onNode: run.node) else { return nil }
        return Violation(
            .startedWhileCutOff, "node \(run.node) started \(run.task) under \(run.token): \(problem)", at: world.now)
    }

    /// Checks that no primary of an earlier term may still start the task that has just started. Must be called from
    /// outside any node's process.
    func checkEarlierPrimaryIsFenced(forRunAt index: Int) -> Violation? {
        let run = world.observations.runs[index]
        guard plan.checksFence, !groundTruth.mayHaveFalseExitProof else { return nil }
        // Skip paused nodes, whose clocks may be behind. Their starts are checked when they resume.
        for other in world.nodes where other.index != run.node && other.isUp && !other.isPaused {
            let found = other.inspect { core in
                core.mayStart ? core.servedLedgers.first { $0.copy.state[run.task] != nil } : nil
            }
            guard let (ledger, term) = (found ?? nil).map({ ($0.copy.id, $0.term) }), term < run.token.term else {
                continue
            }
            // The current primary of another ledger has adopted a second copy of the task after a forced recovery.
            if groundTruth.hasOperatorForcedView, groundTruth.view?.ledger(ledger)?.term == term { continue }
            // An operator's forced view cannot fence nodes that keep running with their own quorum.
            if groundTruth.exemptLedgers[ledger] != nil,
                run.token.term.rawValue - term.rawValue >= Limits.minimumForcedLead
            {
                continue
            }
            return Violation(
                .startedTooSoon,
                "node \(run.node) started \(run.task) under \(run.token), but node \(other.index) serves \(ledger) in term "
                    + "\(term) and may also start it", at: world.now)
        }
        return nil
    }

    /// Checks that the task's queue is not paused in the view of the node that started the task. Must be called from
    /// outside any node's process.
    ///
    /// A handler is called shortly after the node decides to start it, and may be delayed. A pause that arrives in
    /// between is not a violation.
    func checkQueueIsNotPaused(forRunAt index: Int) -> Violation? {
        let run = world.observations.runs[index]
        guard let view = world.nodes[run.node].inspect({ $0.view }) ?? nil,
            view.settings.queues.contains(where: \.isPaused)
        else { return nil }
        startsDuringAnyPause += 1
        let since = groundTruth.machines[run.node].installedAt
        guard let spec = submissions[run.task]?.task.spec, view.settings.queueSettings(named: spec.queue).isPaused,
            groundTruth.machines[run.node].installedView?.number == view.number, world.now - since > .milliseconds(50),
            !groundTruth.wasAffectedByFault(run.node, since: since)
        else { return nil }
        return Violation(
            .startedWhilePaused,
            "node \(run.node) started \(run.task) under \(run.token), but its queue \(spec.queue) is paused in the view that the "
                + "node has had for \((world.now - since).milliseconds) ms", at: world.now)
    }

    /// Checks that the owner of the task that has just started respects the concurrency limit of the task's type.
    /// Leases granted before the owner's current view are not counted, because they may wait for a slot on another node
    /// and start later. Must be called from outside any node's process.
    func checkTypeConcurrencyLimit(forRunAt index: Int) -> Violation? {
        let run = world.observations.runs[index]
        for node in world.nodes where node.isUp && !node.isPaused {
            let machine = groundTruth.machines[node.index]
            let found = node.inspect { core -> (type: String, limit: UInt32, tasks: [TaskID])? in
                guard let view = core.view, machine.installedView?.number == view.number,
                    let record = core.servedLedgers.lazy.compactMap({ $0.copy.state[run.task] }).first,
                    record.lease?.token == run.token,
                    let limit = view.settings.typeSettings(named: record.spec.type).concurrency
                else { return nil }
                let installedAt = VirtualClock.trueTimestamp(
                    at: machine.installedAt + groundTruth.clockError + .milliseconds(20))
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
                "\(running) tasks of type \(type) that node \(node.index) owns are running, but the limit is \(limit)",
                at: world.now)
        }
        return nil
    }

    // MARK: Start reports and priorities

    /// Checks that the task's owner has recorded the start of a handler run that has just ended. Applies only to runs
    /// that lasted more than 3 s without faults.
    func checkOwnerKnowsStart(of run: Observations.HandlerRun) -> Violation? {
        guard run.worker == nil, world.now - run.began > .seconds(3), groundTruth.isFaultFree(since: run.began),
            let (record, owner, isServed) = inspector.findTaskRecord(of: run.task), isServed, let lease = record.lease,
            lease.token == run.token, !lease.isStarted
        else { return nil }
        return Violation(
            .startUnreported,
            "\(run.task) has been running at node \(run.node) since \(run.began), but its owner, node \(owner), has not recorded the start",
            at: world.now)
    }

    /// Returns true at random for one call in eight, to select the handler starts whose priority order is checked.
    func shouldCheckPriority() -> Bool { random.next() & 7 == 0 }

    /// Returns whether an older task of the same priority explains why `record` started ahead of its turn.
    ///
    /// An old task can make its whole priority level the most urgent one. Fair scheduling may then choose `record` from
    /// that level instead of the old task. This method searches the ledgers, because the older task may have arrived
    /// after the snapshot of ready tasks was taken.
    private func wasPromotedByOlderTask(
        _ record: TaskRecord, aheadOfSortKey key: Instant, since: Instant, in served: [ServedLedger]
    ) -> Bool {
        served.contains { served in
            served.copy.state.tasks.contains { other in
                if wasReprioritized(other, from: record.spec.priority, maxSortKey: key) { return true }
                guard other.id != record.id, other.spec.priority == record.spec.priority,
                    ReadyList.sortKey(other) <= key
                else { return false }
                let last = world.observations.runs(of: other.id).last
                // The task is leased but has not started: it is waiting for the commit, or is in transit to its
                // executor.
                if other.status == .processing, last?.token != other.lease?.token { return true }
                return other.status == .pending || last.map { $0.began >= since } ?? false
            }
        }
    }

    /// Returns whether the task previously had `priority`, with a sort key of at most `key`, until a client changed its
    /// priority. Such a task still affects the start order, because a stale entry for it stays in the old priority's
    /// queue until that entry is dequeued.
    private func wasReprioritized(_ task: TaskRecord, from priority: Priority, maxSortKey key: Instant) -> Bool {
        guard task.changes > 0, task.enqueuedAt - Limits.agingWeight * Int(priority.rawValue - 1) <= key else {
            return false
        }
        return task.history.entries.contains { entry in
            if case .changed(_, from: priority) = entry.kind { true } else { false }
        }
    }

    func checkPriorityOrder(forRunAt index: Int) -> Violation? {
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
            // Skip the priority check if the view changed after the snapshot of ready tasks was taken. The node may
            // have chosen this task under the previous view's settings.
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
                    case let rules = view.settings.queueSettings(named: item.queue), !rules.isPaused, rules.rate == nil,
                    rules.concurrency == nil, rules.perKey.isEmpty || item.fairnessKey == nil
                else { continue }
                guard let ledger = served.first(where: { $0.copy.state[item.id] != nil })?.copy,
                    !core.isQuiescing(ledger.id),
                    let other = ledger.state[item.id], other.status == .pending,
                    other.attempts == item.attempts,
                    // Skip a task whose type has settings, because a concurrency limit or circuit breaker may hold it
                    // back.
                    view.settings.typeSettings(named: other.spec.type) == TypeSettings(name: other.spec.type)
                else { continue }
                if item.priority != record.spec.priority,
                    wasPromotedByOlderTask(record, aheadOfSortKey: item.key, since: list.at, in: served)
                {
                    continue
                }
                return Violation(
                    .inversion,
                    "node \(run.node) started \(run.task) (priority \(record.spec.priority.rawValue)) before \(item.id) "
                        + "(priority \(other.spec.priority.rawValue)), which is ahead by "
                        + "\((key - item.key).milliseconds) ms and was ready", at: world.now)
            }
            return nil
        } ?? nil
    }
}
