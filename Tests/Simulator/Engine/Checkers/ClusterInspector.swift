import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

/// Looks into all nodes now and then, and compares what is there with what may be: views, ledgers, the lemma, sizes.
///
/// It looks and lets go: a second reference to a ledger would have the node copy all of it at its next change.
///
/// `@unchecked`: only touched by the world's thread.
final class ClusterInspector: @unchecked Sendable {
    private let world: World
    private let groundTruth: GroundTruth
    private let submissions: Submissions
    private let eventLog: EventLog
    /// By ledger; iterated only in sorted order.
    private(set) var histories: [LedgerID: LedgerHistory] = [:]
    /// Where a task was accepted. Never iterated.
    private var ledgerOfTask: [TaskID: LedgerID] = [:]
    /// Of each node: what was ready when it was looked at last.
    private(set) var readyLists: [Int: ReadyList] = [:]
    /// When each ledger was first served in its term.
    private(set) var servedSince: [LedgerID: (term: Term, at: Instant)] = [:]
    /// When each was last seen to be served.
    private var lastServed: [LedgerID: Instant] = [:]
    private var viewNumbers: [Int: UInt64] = [:]
    private(set) var replicaCheckCount = 0
    /// The greatest of all views that were seen.
    private var featureLevel: UInt64 = 0
    private var deadMembers = DeadMemberTracker()
    private var countChecker = CountChecker()
    /// Tasks are compared with what was submitted when they are first seen.
    private var seenTasks: Set<TaskID> = []

    init(_ groundTruth: GroundTruth, _ submissions: Submissions, _ eventLog: EventLog) {
        self.groundTruth = groundTruth
        self.submissions = submissions
        self.eventLog = eventLog
        world = groundTruth.world
    }

    var entryCount: Int { histories.values.reduce(0) { $0 + $1.entryCount } }

    /// Looks at every node.
    func inspectAllNodes() -> Violation? {
        groundTruth.trackNewNodes()
        for node in world.nodes {
            guard let (identity, profile) = node.inspect({ ($0.identity, $0.profile) }) else { continue }
            groundTruth.machines[node.index].identity = identity
            groundTruth.machines[node.index].profile = profile
        }
        // Views first: what is the newest one decides what the ledgers have to hold.
        for node in world.nodes {
            guard let view = node.inspect({ $0.view }) ?? nil else { continue }
            groundTruth.machines[node.index].installedView = view
            featureLevel = max(featureLevel, view.settings.featureLevel)
            if viewNumbers[node.index] != view.number {
                viewNumbers[node.index] = view.number
                groundTruth.machines[node.index].installedAt = world.now
                eventLog.record(
                    world.now,
                    "node \(node.index) is in view \(view.number): members \(view.members.map(\.id.name)), voters "
                        + "\(view.voters.map(\.name)), ledgers "
                        + view.ledgers.map { "\($0.id)/\($0.term): \($0.primary.name) \($0.backups.map(\.name))" }
                        .joined(separator: ", "))
                if let violation = groundTruth.recordView(view, at: node.index) { return violation }
            }
        }
        groundTruth.exemptDivergedLedgers()
        for node in world.nodes {
            guard let members = node.inspect({ $0.knownMembers }),
                let observer = members.first(where: { $0.id.name == node.name }),
                let resurrected = deadMembers.findResurrectedMember(
                    members, by: observer.id, start: node.startCount, at: node.index)
            else { continue }
            return Violation(
                .memberResurrected, "\(resurrected) lives for node \(node.index), which held it dead or gone",
                at: world.now)
        }
        for node in world.nodes {
            if let violation = node.inspect({ [self] in inspectServedLedgers($0, at: node.index) }) ?? nil {
                return violation
            }
        }
        for node in world.nodes {
            if let violation = node.inspect({ [self] in inspectBackupReplicas($0, at: node.index) }) ?? nil {
                return violation
            }
        }
        return nil
    }

    /// Has each owner count anew what it derives from its tasks. That takes longer than `inspect`, so it is done less often.
    func checkDerivedState() -> Violation? {
        for node in world.nodes {
            guard let fault = StepMeter.withoutCounting({ node.inspect(\.derivedFault) ?? nil }) else { continue }
            return Violation(.falseDerivedState, "at node \(node.index) \(fault)", at: world.now)
        }
        return nil
    }

    // MARK: Ledgers

    private func inspectServedLedgers(_ core: NodeCore, at node: Int) -> Violation? {
        var list = ReadyList(at: world.now)
        let served = core.servedLedgers
        let isListed = ReadyList.isDue(
            after: readyLists[node]?.at, tasks: served.reduce(0) { $0 + $1.copy.state.tasks.count }, at: world.now)
        for served in served {
            let id = served.copy.id
            lastServed[id] = world.now
            countChecker.recordCounts(ofPrimary: served.copy)
            if servedSince[id].map({ $0.term < served.term }) ?? true { servedSince[id] = (served.term, world.now) }
            if let problem = updateHistory(served, at: node) { return Violation(problem.0, problem.1, at: world.now) }
            if let violation = checkNewTasks(served.copy) { return violation }
            if let assignment = groundTruth.view?.ledger(id), assignment.term == served.term,
                let violation = checkReplicaIsComplete(served.copy, at: node, core)
            {
                return violation
            }
            let tasks = served.copy.state.tasks.count
            let kept = world.settings.retention
            guard
                tasks <= kept.outcomesWithoutRegistry + world.settings.maxQueued + kept.cachedOutcomes
                    + kept.deadLetters
            else {
                return Violation(.unbounded, "\(id) at node \(node) has \(tasks) tasks", at: world.now)
            }
            if let violation = checkRetentionLimits(of: served, at: node) { return violation }
            // What was taken over waits for the fence of the node that had it (rule R3).
            if isListed {
                list.add(
                    served.copy,
                    excluding: world.settings.nodeWithoutRareType == node ? SimulatedHandler.rareType : nil,
                    isFenced: served.term > .first && world.now - (servedSince[id]?.at ?? .zero) < .seconds(10))
            }
        }
        if isListed { readyLists[node] = list }
        return nil
    }

    /// Where little is kept it is seen whether that is so.
    private func checkRetentionLimits(of served: ServedLedger, at node: Int) -> Violation? {
        let id = served.copy.id
        // With a key shard a ledger gets what another one has taken.
        if let limit = world.settings.maxKeyBytes, let view = groundTruth.view,
            served.copy.state.keys.cost > limit * max(1, keyOwnerCount(in: view))
        {
            return Violation(
                .unbounded, "the keys of \(id) at node \(node) take \(served.copy.state.keys.cost) bytes", at: world.now
            )
        }
        let limit = world.settings.retention.cachedOutcomes
        guard world.settings.hasShortRetention, served.evictableCount > limit + Self.archivedSlack
        else { return nil }
        return Violation(
            .unbounded,
            "\(id) at node \(node) keeps \(served.evictableCount) outcomes that Redis has, and that may be forgotten",
            at: world.now)
    }

    /// How many ledgers may have taken keys up to the bound. Errands fill each one soon, also one that is deleted since.
    private func keyOwnerCount(in view: View) -> Int {
        histories.values.allSatisfy(\.scenarioEntries.isEmpty) ? view.ledgers.count : Int(view.nextLedger.rawValue) - 1
    }

    /// With the end of a workflow its steps may be forgotten.
    private static let archivedSlack = 50

    private func inspectBackupReplicas(_ core: NodeCore, at node: Int) -> Violation? {
        for copy in core.copies {
            if let violation = checkReplicaIsComplete(copy, at: node, core) { return violation }
            // A ledger that was given up may have had other entries at the same place.
            if groundTruth.exemptLedgers[copy.id] == nil, let problem = countChecker.countMismatch(in: copy) {
                return Violation(.falseLiveStats, "node \(node) \(problem)", at: world.now)
            }
            guard copy.recentEntries.count <= Limits.uncommittedEntries + Limits.recentEntries + 2 * Limits.batchTasks
            else {
                return Violation(
                    .unbounded, "the copy of \(copy.id) at node \(node) keeps \(copy.recentEntries.count) entries",
                    at: world.now)
            }
        }
        return nil
    }

    private func updateHistory(_ served: ServedLedger, at node: Int) -> (Invariant, String)? {
        let id = served.copy.id
        // A node that does not know yet that it was replaced by a copy which lacked something still has what was given up.
        if groundTruth.exemptLedgers[id] != nil, groundTruth.view?.ledger(id).map({ served.term < $0.term }) ?? true {
            return nil
        }
        var history = histories.removeValue(forKey: id) ?? LedgerHistory(id: id)
        defer { histories[id] = history }
        if let exemptAt = groundTruth.exemptLedgers[id], appliedExemptions[id] != exemptAt {
            appliedExemptions[id] = exemptAt
            history.reset()
        }
        if let problem = history.appendCommittedEntries(served, at: node) { return problem }
        // A process that ends by itself may be the only one that had the view, and nobody has looked at it before.
        guard let place = history.firstExtendedEntry, featureLevel < Limits.waitsFeatureLevel,
            !world.nodes.indices.contains(where: { groundTruth.mayExitOnDiskFault($0, since: .zero) })
        else { return nil }
        return (.unreadable, "\(id) has committed \(place), and no view has raised the vocabulary")
    }

    private var appliedExemptions: [LedgerID: Instant] = [:]

    /// The lemma: every replica that the newest view lists holds everything that is committed.
    private func checkReplicaIsComplete(_ copy: LedgerCopy, at node: Int, _ core: NodeCore) -> Violation? {
        guard let ledger = groundTruth.view?.ledger(copy.id), let history = histories[copy.id],
            ledger.replicas.contains(StoreHolder(name: world.nodes[node].name, store: core.profile.store))
        else { return nil }
        replicaCheckCount += 1
        switch history.isContained(in: copy) {
        case true?:
            // Not as long as its disk lacks a part of it, since the process may end; nor without what it may have acknowledged
            // before and its primary does not know to be committed yet: what that had at last, if it serves nothing any more,
            // was not seen.
            let isSeen = lastServed[copy.id].map { $0 > groundTruth.machines[node].lastLoss ?? .zero } ?? false
            if core.unwrittenBytes == 0, copy.last == history.newest, isSeen {
                groundTruth.markIntact(copy.id, at: node)
            }
            return nil
        case nil: return nil
        case false?:
            guard !groundTruth.machines[node].damagedLedgers.contains(copy.id),
                groundTruth.exemptLedgers[copy.id] == nil
            else { return nil }
            return Violation(
                .replicaIncomplete,
                "\(copy.id) is committed up to \(history.last), and node \(node), which view \(groundTruth.view?.number ?? 0) "
                    + "lists, has it up to \(copy.last)", at: world.now)
        }
    }

    /// Every task that is there was submitted, and is in one ledger.
    private func checkNewTasks(_ copy: LedgerCopy) -> Violation? {
        guard copy.state.tasks.count != checkedTaskCounts[copy.id] else { return nil }
        checkedTaskCounts[copy.id] = copy.state.tasks.count
        // In an order that is the same in every run: clients ask for what became known last.
        for record in copy.state.tasks where !seenTasks.contains(record.id) {
            let id = record.id
            seenTasks.insert(id)
            // One that is not committed may come to nothing, and be accepted anew under its key: the end will tell.
            let violation = submissions.checkLedgerTask(id, record.spec, at: world.now, isCommitted: false)
            if let violation { return violation }
            // What is left of a ledger whose copies were destroyed is taken in by others.
            if let other = ledgerOfTask[id], other != copy.id, groundTruth.exemptLedgers[other] == nil {
                return Violation(.resurrected, "\(id) is in \(other) and in \(copy.id)", at: world.now)
            }
            ledgerOfTask[id] = copy.id
        }
        return nil
    }

    private var checkedTaskCounts: [LedgerID: Int] = [:]

    func ledger(of id: TaskID) -> LedgerID? {
        if let known = ledgerOfTask[id] { return known }
        return histories.keys.sorted().first { TaskID.tag(of: $0) == id.ledgerTag }
    }

    /// By a ledger that is served. Its history does not say so if that began anew after that; and a copy that was made of a
    /// snapshot does not know which tasks were forgotten, but up to which.
    func isEvicted(_ id: TaskID) -> Bool {
        let isPast = history(of: id)?.end == nil
        return world.nodes.contains { node in
            node.inspect { core in
                core.servedLedgers.contains { served in
                    let state = served.copy.state
                    return state.hasEvicted(id)
                        || isPast && TaskID.tag(of: served.copy.id) == id.ledgerTag && state[id] == nil
                            && state.evictedUpTo.map { id <= $0 } ?? false
                }
            } ?? false
        }
    }

    func history(of id: TaskID) -> LedgerHistory.History? { ledger(of: id).flatMap { histories[$0]?.tasks[id] } }

    /// Whether what is known of the task may be wrong, since every copy of its ledger was destroyed after it was accepted.
    func isExempt(_ id: TaskID, since: Instant?) -> Bool {
        // Of the ledger that has accepted it, or of one that has taken it in since.
        let owners = [ledgerOfTask[id]] + groundTruth.exemptLedgers.keys.filter { TaskID.tag(of: $0) == id.ledgerTag }
        guard let at = owners.compactMap({ $0.flatMap { groundTruth.exemptLedgers[$0] } }).max() else { return false }
        return since.map { $0 <= at + .seconds(1) } ?? true
    }

    /// What a key stands for may be known by any ledger by now: its shard may have moved.
    func isKeyExempt(_ id: TaskID, since: Instant?) -> Bool {
        isExempt(id, since: since)
            || (Array(groundTruth.exemptLedgers.values) + Array(groundTruth.damagedLedgers.values)).contains { at in
                since.map { $0 <= at + .seconds(1) } ?? true
            }
    }

    /// The record of a task wherever it is: with its primary first.
    func record(of id: TaskID) -> (record: TaskRecord, node: Int, isServed: Bool)? {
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

/// What was ready at a node at some moment, for the check of priorities: the best few, and all that was.
struct ReadyList {
    struct Item {
        var id: TaskID
        var key: Instant
        var attempts: UInt32
        var priority: Priority
        var queue: String
        var fairnessKey: String?

        /// Whether nothing but time decides which of the two comes first.
        func hasSameQueueAndFairnessKey(as record: TaskRecord) -> Bool {
            queue == record.spec.queue && fairnessKey == record.spec.fairnessKey
        }
    }

    static let length = 16

    let at: Instant
    /// Every task that was ready.
    private(set) var pending: Set<TaskID> = []
    /// Those that nothing kept from starting, the best first.
    private(set) var best: [Item] = []

    init(at: Instant) { self.at = at }

    /// Long ledgers are listed less often: all their tasks are looked at.
    static func isDue(after last: Instant?, tasks: Int, at now: Instant) -> Bool {
        tasks < 300 || last.map { now - $0 >= .seconds(1) } ?? true
    }

    /// The static key of `ReadyQueue`: smaller is better.
    static func sortKey(_ record: TaskRecord) -> Instant {
        record.enqueuedAt - Limits.agingWeight * Int(record.spec.priority.rawValue - 1)
    }

    /// - Parameter type: of which the node can start nothing itself, as of that of workers.
    mutating func add(_ copy: LedgerCopy, excluding type: String?, isFenced: Bool) {
        guard copy.state.unfinishedCount > 0, copy.state.unfinishedCount < 2000 else { return }
        for record in copy.state.tasks where record.status == .pending {
            let id = record.id
            pending.insert(id)
            // One whose lease was lost rests as well.
            if !isFenced, record.attempts == 0, record.spec.type != type, record.spec.type != SimulatedWorkers.taskType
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
