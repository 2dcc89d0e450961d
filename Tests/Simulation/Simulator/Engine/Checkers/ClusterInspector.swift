import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

/// Periodically inspects the state of all nodes, and checks the invariants of views, ledgers, replicas and size limits.
///
/// The inspector retains no ledger state, because a second reference would make the node copy the whole ledger on its
/// next change.
///
/// `@unchecked`: used only on the simulation thread.
final class ClusterInspector: @unchecked Sendable {
    private let world: World
    private let groundTruth: GroundTruth
    private let submissions: Submissions
    private let eventLog: EventLog
    /// The committed history of each ledger. Iterated only in sorted order.
    private(set) var histories: [LedgerID: LedgerHistory] = [:]
    /// The ledger in which each task was last seen. Never iterated, because dictionary order is not deterministic.
    private var ledgerOfTask: [TaskID: LedgerID] = [:]
    /// The ready tasks of each node at the last inspection, by node index.
    private(set) var readyLists: [Int: ReadyList] = [:]
    /// The time at which each ledger was first seen with a primary in its current term.
    private(set) var servedSince: [LedgerID: (term: Term, at: Instant)] = [:]
    /// The time at which each ledger was last seen with a primary.
    private var lastServed: [LedgerID: Instant] = [:]
    /// Since when each ledger has retained too many outcomes.
    private var overRetentionSince: [LedgerID: Instant] = [:]
    private var viewNumbers: [Int: UInt64] = [:]
    private(set) var replicaCheckCount = 0
    /// The highest feature level in any view seen so far.
    private var featureLevel: UInt64 = 0
    private var deadMembers = DeadMemberTracker()
    private var countChecker = CountChecker()
    private var keyCapacity = KeyCapacityChecker()
    /// The tasks that were already compared with their submissions. Each task is compared once.
    private var seenTasks: Set<TaskID> = []

    init(_ groundTruth: GroundTruth, _ submissions: Submissions, _ eventLog: EventLog) {
        self.groundTruth = groundTruth
        self.submissions = submissions
        self.eventLog = eventLog
        world = groundTruth.world
    }

    var entryCount: Int { histories.values.reduce(0) { $0 + $1.entryCount } }

    /// Whether the histories contain every committed entry.
    var hasAllEntries: Bool { !groundTruth.applies(.historyGap, if: histories.values.contains { !$0.isComplete }) }

    /// Inspects every running node, and returns the first violation.
    func inspectAllNodes() -> Violation? {
        groundTruth.trackNewNodes()
        for node in world.nodes {
            guard let (identity, profile) = node.inspect({ ($0.identity, $0.profile) }) else { continue }
            if let violation = groundTruth.recordProcess(identity, profile: profile, onNode: node.index) {
                return violation
            }
        }
        // Inspect the views first, because the newest view determines which replicas must be complete.
        if let violation = groundTruth.recordStoredViews() { return violation }
        for node in world.nodes {
            guard let view = node.inspect({ $0.view }) ?? nil else { continue }
            groundTruth.machines[node.index].installedView = view
            featureLevel = max(featureLevel, view.settings.featureLevel, groundTruth.view?.settings.featureLevel ?? 0)
            if viewNumbers[node.index] != view.number {
                viewNumbers[node.index] = view.number
                groundTruth.machines[node.index].installedAt = world.now
                eventLog.record(
                    world.now,
                    "node \(node.index) is in view \(view.number): members \(view.members.map(\.id.name)), voters "
                        + "\(view.voters.map(\.name)), ledgers "
                        + view.ledgers.map { "\($0.id)/\($0.term): \($0.primary.name) \($0.secondaries.map(\.name))" }
                        .joined(separator: ", "))
                if let violation = groundTruth.recordView(view, installedOnNode: node.index) { return violation }
            }
        }
        groundTruth.exemptDivergedLedgersFromChecks()
        if MemoryChecker(world).isAnyNodeCritical { groundTruth.wasMemoryCritical = true }
        for node in world.nodes {
            guard let members = node.inspect({ $0.knownMembers }),
                let observer = members.first(where: { $0.id.name == node.name }),
                let resurrected = deadMembers.findResurrectedMember(
                    among: members, seenBy: observer.id, startCount: node.startCount, onNode: node.index)
            else { continue }
            return Violation(
                .memberResurrected,
                "\(resurrected) is alive on node \(node.index), which had marked it dead or departed",
                at: world.now)
        }
        for node in world.nodes {
            if let violation = node.inspect({ [self] in inspectServedLedgers(of: $0, onNode: node.index) }) ?? nil {
                return violation
            }
        }
        for node in world.nodes {
            if let violation = node.inspect({ [self] in inspectSecondaries(of: $0, onNode: node.index) }) ?? nil {
                return violation
            }
        }
        return nil
    }

    /// Makes each node recompute the state that it derives from its tasks, and returns a violation if the result
    /// differs from the node's current state. This check is slower than `inspectAllNodes`, so it runs less often.
    func checkDerivedStateMatchesTasks() -> Violation? {
        for node in world.nodes {
            guard let fault = SliceMeter.withoutCounting({ node.inspect(\.derivedFault) ?? nil }) else { continue }
            return Violation(.falseDerivedState, "node \(node.index): \(fault)", at: world.now)
        }
        return nil
    }

    // MARK: Ledgers

    private func inspectServedLedgers(of core: NodeCore, onNode node: Int) -> Violation? {
        var list = ReadyList(at: world.now)
        let served = core.servedLedgers
        let isListed = ReadyList.isSnapshotDue(
            lastTakenAt: readyLists[node]?.at, taskCount: served.reduce(0) { $0 + $1.copy.state.tasks.count },
            at: world.now)
        for served in served {
            let id = served.copy.id
            lastServed[id] = world.now
            countChecker.recordCounts(ofPrimary: served.copy)
            if servedSince[id].map({ $0.term < served.term }) ?? true { servedSince[id] = (served.term, world.now) }
            if let problem = recordAndVerifyCommits(of: served, onNode: node) {
                return Violation(problem.0, problem.1, at: world.now)
            }
            if let violation = checkNewTasksMatchSubmissions(in: served.copy) { return violation }
            if let assignment = groundTruth.view?.ledger(id), assignment.term == served.term,
                let violation = checkReplicaIsComplete(served.copy, onNode: node, core: core, isPrimary: true)
            {
                return violation
            }
            let tasks = served.copy.state.tasks.count
            guard tasks <= world.settings.maxQueued + Self.finishedTasksPerRun else {
                return Violation(.unbounded, "\(id) at node \(node) has \(tasks) tasks", at: world.now)
            }
            if let violation = checkRetentionLimits(of: served, onNode: node) { return violation }
            // Add the ledger's ready tasks to the snapshot. Mark them as held back (`isFenced`) just after a failover,
            // because the new primary starts no task until the previous primary's permit to start tasks has expired
            // (rule R3).
            if isListed {
                list.addReadyTasks(
                    of: served.copy,
                    excludingType: world.settings.nodeWithoutRareType == node ? SimulatedHandler.rareType : nil,
                    isFenced: served.term > .first && world.now - (servedSince[id]?.at ?? .zero) < .seconds(10))
            }
        }
        if isListed { readyLists[node] = list }
        return nil
    }

    /// Checks the ledger's limits on idempotency keys and archived outcomes, in runs that configure small limits.
    private func checkRetentionLimits(of served: ServedLedger, onNode node: Int) -> Violation? {
        let id = served.copy.id
        if let problem = keyCapacity.problem(in: served, groundTruth) {
            return Violation(.unbounded, "at node \(node), \(problem)", at: world.now)
        }
        let limit = world.settings.retention.cachedOutcomes
        let isOverLimit = world.settings.hasShortRetention && served.evictableCount > limit + Self.archivedSlack
        // Several workflows can release their steps at once, which are then evicted a slice at a time.
        overRetentionSince[id] = isOverLimit ? overRetentionSince[id] ?? world.now : nil
        guard let since = overRetentionSince[id], world.now - since > .seconds(10),
            !groundTruth.wasAffectedByFault(node, since: since)
        else { return nil }
        return Violation(
            .unbounded,
            "\(id) at node \(node) retains \(served.evictableCount) evictable outcomes that are already in Redis",
            at: world.now)
    }

    /// How many more archived outcomes a busy ledger may hold than its limit allows.
    private static let archivedSlack = 50
    /// More finished tasks than any run produces without a loop.
    private static let finishedTasksPerRun = 120_000

    private func inspectSecondaries(of core: NodeCore, onNode node: Int) -> Violation? {
        for copy in core.copies {
            if let violation = checkReplicaIsComplete(copy, onNode: node, core: core, isPrimary: false) {
                return violation
            }
            // Skip ledgers that have lost data, because their replicas may have different entries at the same log
            // position.
            if groundTruth.exemptLedgers[copy.id] == nil, let problem = countChecker.countMismatch(in: copy) {
                return Violation(.falseLiveStats, "node \(node) \(problem)", at: world.now)
            }
            guard copy.recentEntries.count <= Limits.uncommittedEntries + Limits.recentEntries + 2 * Limits.batchTasks
            else {
                return Violation(
                    .unbounded, "the replica of \(copy.id) at node \(node) retains \(copy.recentEntries.count) entries",
                    at: world.now)
            }
        }
        return nil
    }

    private func recordAndVerifyCommits(of served: ServedLedger, onNode node: Int) -> (Invariant, String)? {
        let id = served.copy.id
        // If the ledger has lost data, skip a primary from an earlier term. That former primary still has entries that
        // the current primary has lost.
        if groundTruth.exemptLedgers[id] != nil, groundTruth.view?.ledger(id).map({ served.term < $0.term }) ?? true {
            return nil
        }
        var history = histories.removeValue(forKey: id) ?? LedgerHistory(id: id)
        defer { histories[id] = history }
        if let exemptAt = groundTruth.exemptLedgers[id], appliedExemptions[id] != exemptAt {
            appliedExemptions[id] = exemptAt
            history.reset()
        }
        history.now = world.now
        if let problem = history.appendCommittedEntries(of: served, onNode: node) { return problem }
        guard !history.tasks.isEmpty, featureLevel < Limits.baseFeatureLevel else { return nil }
        return (.unreadable, "\(id) committed a task before any view raised the feature level")
    }

    private var appliedExemptions: [LedgerID: Instant] = [:]

    /// Checks that a replica listed in the newest view holds every committed entry (rule R2).
    private func checkReplicaIsComplete(_ copy: LedgerCopy, onNode node: Int, core: NodeCore, isPrimary: Bool)
        -> Violation?
    {
        guard let ledger = groundTruth.view?.ledger(copy.id), let history = histories[copy.id],
            ledger.replicas.contains(StoreHolder(name: world.nodes[node].name, store: core.profile.store))
        else { return nil }
        replicaCheckCount += 1
        switch history.isContained(in: copy) {
        case true?:
            // Mark a damaged replica as intact again only if three conditions hold:
            // - All its entries are on disk, because the process may exit.
            // - It also has the primary's uncommitted entries, because it may have acknowledged them before it lost
            //   data.
            // - The primary was inspected after the data loss, because otherwise those uncommitted entries are unknown.
            let isSeen = lastServed[copy.id].map { $0 > groundTruth.machines[node].lastLoss ?? .zero } ?? false
            if core.unwrittenBytes == 0, copy.last == history.newest, isSeen {
                groundTruth.markReplicaIntact(of: copy.id, onNode: node)
            }
            return nil
        case nil: return nil
        case false?:
            // A damaged replica may be incomplete, but must not be the primary.
            guard isPrimary || groundTruth.machines[node].damagedLedgers[copy.id] == nil,
                groundTruth.exemptLedgers[copy.id] == nil
            else { return nil }
            return Violation(
                .replicaIncomplete,
                "\(copy.id) is committed up to \(history.last), but node \(node), which view \(groundTruth.view?.number ?? 0) "
                    + "lists as a replica, has entries only up to \(copy.last)", at: world.now)
        }
    }

    /// Checks that every new task in the ledger was submitted by a client, and is in no other ledger.
    private func checkNewTasksMatchSubmissions(in copy: LedgerCopy) -> Violation? {
        guard copy.state.tasks.count != checkedTaskCounts[copy.id] else { return nil }
        checkedTaskCounts[copy.id] = copy.state.tasks.count
        // Visit the tasks in a deterministic order. Simulated clients query the most recently recorded tasks, so this
        // order affects the rest of the simulation.
        for record in copy.state.tasks where !seenTasks.contains(record.id) {
            let id = record.id
            seenTasks.insert(id)
            // Do not report duplicates here, because an uncommitted task may be discarded and then accepted again under
            // the same idempotency key. The check at the end of the simulation detects real duplicates.
            let violation = submissions.checkTaskMatchesSubmission(
                id, spec: record.spec, at: world.now, isCommitted: false)
            if let violation { return violation }
            // Each run of a task has a reservation with the same ID, and the key's home may have moved in between.
            if record.spec.kind == .reservation { continue }
            // A task must not appear in two ledgers. The exception is a ledger whose replicas were destroyed, because
            // other ledgers take over its remaining tasks.
            if let other = ledgerOfTask[id], other != copy.id, groundTruth.exemptLedgers[other] == nil {
                return Violation(.resurrected, "\(id) is in both \(other) and \(copy.id)", at: world.now)
            }
            ledgerOfTask[id] = copy.id
        }
        return nil
    }

    private var checkedTaskCounts: [LedgerID: Int] = [:]

    func ledger(containing id: TaskID) -> LedgerID? {
        if let known = ledgerOfTask[id] { return known }
        return histories.keys.sorted().first { TaskID.tag(of: $0) == id.ledgerTag }
    }

    /// Returns whether a ledger's primary has evicted the task.
    ///
    /// This method reads the nodes' state instead of `LedgerHistory`, because the history forgets earlier evictions
    /// when it is reset. A replica that was created from a snapshot knows only the highest evicted task ID. A missing
    /// task therefore also counts as evicted if its ID is not above that ID.
    func isEvicted(_ id: TaskID) -> Bool {
        let isPast = history(of: id)?.end == nil
        return world.nodes.contains { node in
            node.inspect { core in
                core.servedLedgers.contains { served in
                    let state = served.copy.state
                    return state.evictions.contains(id)
                        || isPast && TaskID.tag(of: served.copy.id) == id.ledgerTag && state[id] == nil
                            && state.evictions.highestID.map { id <= $0 } ?? false
                }
            } ?? false
        }
    }

    func history(of id: TaskID) -> LedgerHistory.History? {
        ledger(containing: id).flatMap { histories[$0]?.tasks[id] }
    }

    /// Returns whether the task is exempt from checks, because its ledger may have lost committed entries after the
    /// task was sent. If the send time is nil, such a loss at any time counts.
    func isExemptFromChecks(_ id: TaskID, sentAt: Instant?) -> Bool {
        // Consider both the ledger that first accepted the task and any ledger that has since taken the task over.
        let owners = [ledgerOfTask[id]] + groundTruth.exemptLedgers.keys.filter { TaskID.tag(of: $0) == id.ledgerTag }
        guard let at = owners.compactMap({ $0.flatMap { groundTruth.exemptLedgers[$0] } }).max() else { return false }
        return sentAt.map { $0 <= at + .seconds(1) } ?? true
    }

    /// Returns whether the checks on the task's idempotency key must be skipped because of data loss. A loss in any
    /// ledger counts, because the shard that stores the key may have moved between ledgers.
    func isIdempotencyKeyExempt(of id: TaskID, sentAt: Instant?) -> Bool {
        isExemptFromChecks(id, sentAt: sentAt)
            || groundTruth.exemptLedgers.values.contains { at in
                sentAt.map { $0 <= at + .seconds(1) } ?? true
            }
    }

    /// Removes the error `result_lost` if no holder has the result. `ResultChecker` checks whether that loss is allowed.
    func ignoringLostResult(in outcome: ReportedOutcome, of record: @autoclosure () -> TaskRecord?) -> ReportedOutcome {
        guard outcome.failure == "result_lost", let (id, detached) = record()?.detachedResult else { return outcome }
        let holders = detached.holders.compactMap { groundTruth.nodeIndex(named: $0.name) }
        var outcome = outcome
        if groundTruth.applies(.lostResult, if: !holders.contains { world.nodes[$0].hasIntactResult(id, detached) }) {
            outcome.failure = nil
        }
        return outcome
    }

    /// Returns the task's record and the node that has it, preferring the ledger's primary over a secondary.
    /// `isServed` is true for the primary. Returns nil if no running node has the task.
    func findTaskRecord(of id: TaskID) -> (record: TaskRecord, node: Int, isServed: Bool)? {
        for node in world.nodes {
            let record = node.inspect { core in core.servedLedgers.lazy.compactMap { $0.copy.state[id] }.first } ?? nil
            if let record { return (record, node.index, true) }
        }
        for node in world.nodes {
            let record = node.inspect { core in core.copies.lazy.compactMap { $0.state[id] }.first } ?? nil
            if let record { return (record, node.index, false) }
        }
        return nil
    }
}

/// A snapshot of the ready tasks of one node, used to check that tasks start in priority order.
struct ReadyList {
    struct Item {
        var id: TaskID
        var key: Instant
        var attempts: UInt32
        var priority: Priority
        var queue: String
        var fairnessKey: String?

        /// Returns whether both tasks share a queue and a fairness key, so that fair scheduling does not affect their
        /// order.
        func hasSameQueueAndFairnessKey(as record: TaskRecord) -> Bool {
            queue == record.spec.queue && fairnessKey == record.spec.fairnessKey
        }
    }

    static let length = 16

    let at: Instant
    /// The IDs of all ready tasks.
    private(set) var pending: Set<TaskID> = []
    /// The first ready tasks in the order in which they should start, up to `length` tasks. Includes only tasks that
    /// the node was allowed to start.
    private(set) var best: [Item] = []

    init(at: Instant) { self.at = at }

    /// Returns whether a new snapshot of the ready tasks should be taken. A node with 300 or more tasks gets at most
    /// one snapshot per second, because a snapshot visits every task.
    static func isSnapshotDue(lastTakenAt last: Instant?, taskCount: Int, at now: Instant) -> Bool {
        taskCount < 300 || last.map { now - $0 >= .seconds(1) } ?? true
    }

    /// Returns the static sort key that `ReadyQueue` uses. A task with a smaller key starts first.
    static func sortKey(_ record: TaskRecord) -> Instant {
        record.enqueuedAt - Limits.agingWeight * Int(record.spec.priority.rawValue - 1)
    }

    /// Adds the ready tasks of a ledger to the snapshot.
    /// - Parameters:
    ///   - type: A task type that the node cannot run, or nil. Tasks of this type and tasks for external workers are
    ///     left out of `best`.
    ///   - isFenced: Whether the ledger's tasks may still be held back after a failover. If true, none is added to
    ///     `best`.
    mutating func addReadyTasks(of copy: LedgerCopy, excludingType type: String?, isFenced: Bool) {
        guard copy.state.usage.unfinishedCount > 0, copy.state.usage.unfinishedCount < 2000 else { return }
        for record in copy.state.tasks where record.status == .pending {
            let id = record.id
            pending.insert(id)
            // Leave a task out of `best` if it was leased before, because the node may hold it back until the previous
            // lease has certainly expired.
            if !isFenced, record.attempts == 0, record.spec.type != type, record.spec.type != SimulatedWorkers.taskType,
                !SQSClients.isMessage(record.spec)
            {
                best.append(
                    Item(
                        id: id, key: Self.sortKey(record), attempts: record.attempts, priority: record.spec.priority,
                        queue: record.spec.queue, fairnessKey: record.spec.fairnessKey))
            }
        }
        best.sort { ($0.key, $0.id) < ($1.key, $1.id) }
        if best.count > Self.length { best.removeLast(best.count - Self.length) }
    }
}
