public import ApusPrimitives

/// The tasks and keys that result from applying a ledger's entries. The same entries produce the same state on every
/// replica.
///
/// No entry records that a `scheduled` task has become due, because every replica can derive that from the time.
public struct LedgerState: Sendable {
    public private(set) var tasks = TaskTable()
    public private(set) var usage = LedgerUsage()
    public private(set) var queues = QueueTotals()
    public private(set) var evictions = EvictionHistory()
    /// For each ordering key, the number of unsuccessfully finished tasks that use the deduplication policy `replace`.
    private(set) var unsuccessfulReplacements: [String: Int] = [:]  // Bound: one entry per task.

    /// The number of tasks in each status, including evicted tasks.
    public var counts: TaskCounts {
        queues.statusCounts.values.reduce(into: evictions.counts) { sums, counts in
            for (status, count) in counts.enumerated() { sums[UInt8(status)] &+= UInt64(max(0, count)) }
        }
    }

    public private(set) var keys = KeyBindings()
    /// The approximate size of all tasks and keys in bytes.
    public var liveCost: Int { usage.cost + keys.cost }
    /// The approximate memory that all tasks and keys take, in bytes.
    public var memoryCost: Int { usage.memory.total + keys.cost }
    private var lanes = OrderingLanes()
    /// The number of records that are reservations. See `TaskOwner+Reservations.swift`.
    public private(set) var reservationCount = 0
    /// The number of unfinished tasks that users see. `usage` includes reservations, because they take up capacity.
    var unfinishedTaskCount: Int { usage.unfinishedCount - reservationCount }
    /// The number of tasks in each shard that have an ordering key or a limit per key, and have not completed.
    private var orderedTasksByShard: [KeyShard: Int] = [:]  // Bound: one entry per key shard.
    /// The task that the last applied event unblocked, by moving it to the front of the tasks that share its ordering
    /// key. Nil if that event unblocked no task.
    private(set) var lastUnblockedTask: TaskID?

    private var processing: Set<TaskID> = []  // Bound: one entry per task.
    private var urgent = SortedChunks<UrgentTaskKey>()  // Bound: one entry per task.
    /// Completed tasks whose results are stored outside the ledger. Sort the set before iterating, for determinism.
    private(set) var detached: Set<TaskID> = []  // Bound: one entry per task.

    mutating func recordEvictions(upTo id: TaskID?, counts: TaskCounts? = nil) {
        evictions.raiseHighestEvictedID(to: id, counts: counts)
    }

    public init() {}

    func nextHighPriorityTask(after mark: UrgentTaskKey?) -> UrgentTaskKey? {
        urgent.position(after: mark).map { urgent[$0] }
    }

    /// The tasks that are leased to an executor, sorted by ID.
    public var leased: [TaskID] { processing.indexSorted() }

    /// Returns the specs of the tasks that `holder` has started and, according to this replica, not finished.
    public func startedTasks(by holder: NodeID) -> [TaskSpec] {
        processing.compactMap { id in
            guard let record = tasks[id], let lease = record.lease, lease.holder == holder, lease.isStarted else {
                return nil
            }
            return record.spec
        }
    }

    public subscript(id: TaskID) -> TaskRecord? { tasks[id] }

    /// Returns whether the task exists, without copying its large record.
    func contains(_ id: TaskID) -> Bool { tasks.contains(id) }

    func status(of id: TaskID) -> TaskStatus? { tasks.withRecord(id) { $0.status } }

    /// All task IDs in ascending order, which is the same on every replica.
    public var sortedIDs: [TaskID] { tasks.map(\.id) }

    mutating func apply(_ entry: LedgerEntry) {
        lastUnblockedTask = nil
        lanes.advanceOrdinals(toEntrySequence: entry.position.sequence)
        apply(entry.event)
        checkInvariants()
    }

    private mutating func apply(_ event: LedgerEvent) {
        switch event {
        case .accepted(let acceptance):
            guard !contains(acceptance.id) else { return }
            addAcceptedTask(acceptance)
        case .restored(let record): restore(record)
        case .acceptedTogether(let acceptances):
            for acceptance in acceptances where !contains(acceptance.id) { addAcceptedTask(acceptance) }
        case .keysBound(let bindings):
            for binding in bindings { keys.bind(binding, at: nil) }
        case .keysRemoved(let shard): keys.removeBindings(of: shard)
        case .callbackCreated(let id, let acceptance):
            applyToTask(id, event: event)
            // Add the webhook delivery task even if this replica lacks the finished task that the webhook reports. That
            // task can be missing while the replica is still receiving a full copy of the ledger.
            if !contains(acceptance.id) { addAcceptedTask(acceptance) }
        case .amended(let id, let amendment):
            applyToTask(id, event: event)
            if let binding = amendment.binding { keys.bind(binding, at: nil) }
            if let ordinal = amendment.ordinal { moveAheadInLane(id, ordinal: ordinal) }
        case .evicted(let id):
            guard let record = tasks.remove(id, if: { $0.status.isFinal || $0.spec.kind == .reservation }) else {
                return
            }
            removeFromTotals(record)
            if record.status.isFinal {
                evictions.recordEviction(of: record)
            } else if let key = record.spec.orderingKey {
                removeFromLane(id, orderingKey: key)
            }
        default:
            if let id = event.task { applyToTask(id, event: event) }
        }
    }

    private mutating func addAcceptedTask(_ acceptance: Acceptance) {
        var record = TaskRecord(acceptance)
        if let key = record.spec.orderingKey {
            record.ordinal = lanes.appendReturningOrdinal(record.id, orderingKey: key)
            if !lanes.isFirstTask(record.id, forOrderingKey: key) { record.blockOnOrderingKey() }
        }
        addNewRecord(record)
        if let binding = acceptance.periodBinding { keys.bind(binding, at: nil) }
        if let binding = acceptance.binding { keys.bind(binding, at: acceptance.enqueuedAt) }
    }

    /// Adds a task record from a backup. An existing task is left unchanged, with one exception. A backup has a
    /// preliminary and a final record for each workflow, and the final record replaces the preliminary one.
    private mutating func restore(_ exported: TaskRecord) {
        guard tasks.withRecord(exported.id, { $0.awaitsSteps }) != false else { return }
        if let header = tasks.remove(exported.id) { removeFromTotals(header) }
        var record = exported
        if let key = record.spec.orderingKey, !record.status.isFinal {
            record.ordinal = lanes.appendReturningOrdinal(record.id, orderingKey: key)
            if lanes.isFirstTask(record.id, forOrderingKey: key) {
                record.unblockFromOrderingKey()
            } else {
                record.blockOnOrderingKey()
            }
        }
        addNewRecord(record)
    }

    private mutating func applyToTask(_ id: TaskID, event: LedgerEvent) {
        var key: String?
        var wasUnfinished = false
        var isUnfinished = false
        modifyRecord(of: id) { record in
            wasUnfinished = !record.status.isFinal
            record.apply(event)
            isUnfinished = !record.status.isFinal
            key = record.spec.orderingKey
        }
        guard let key, wasUnfinished != isUnfinished else { return }
        if isUnfinished {
            let ordinal = lanes.appendReturningOrdinal(id, orderingKey: key)
            let isFirst = lanes.isFirstTask(id, forOrderingKey: key)
            modifyRecord(of: id) { record in
                record.ordinal = ordinal
                if !isFirst { record.blockOnOrderingKey() }
            }
        } else {
            removeFromLane(id, orderingKey: key)
        }
    }

    private mutating func removeFromLane(_ id: TaskID, orderingKey key: String) {
        guard let next = lanes.removeReturningNewFirstTask(id, orderingKey: key) else { return }
        modifyRecord(of: next) { $0.unblockFromOrderingKey() }
        lastUnblockedTask = next
    }

    private mutating func moveAheadInLane(_ id: TaskID, ordinal: UInt64) {
        guard var record = tasks[id], record.status == .blocked, let key = record.spec.orderingKey else { return }
        let overtaken = lanes.firstTask(forOrderingKey: key)
        record.ordinal = ordinal
        insert(record)
        repairOrderingKeyBlocking(of: id)
        if let overtaken { repairOrderingKeyBlocking(of: overtaken) }
    }

    /// Returns whether the task is the first unfinished task with its ordering key, or has no ordering key.
    func isFirstForItsOrderingKey(_ record: TaskRecord) -> Bool {
        record.spec.orderingKey.map { lanes.isFirstTask(record.id, forOrderingKey: $0) } ?? true
    }

    /// Returns the number of tasks with the same ordering key that are ahead of this task.
    func countOfSameKeyTasks(aheadOf record: TaskRecord) -> Int {
        record.spec.orderingKey.map { lanes.taskCount(aheadOf: record.id, forOrderingKey: $0) } ?? 0
    }

    /// Returns the unfinished tasks with an ordering key, in order.
    func taskIDs(withOrderingKey key: String) -> [TaskID] { lanes.tasks(forOrderingKey: key) }

    func firstTask(withOrderingKey key: String) -> TaskID? { lanes.firstTask(forOrderingKey: key) }

    /// Calls `visit` for each ordering key of a shard that has more than one unfinished task, with the key, its first
    /// few tasks and its task count. Returns the total number of ordering keys in the shard.
    func forEachKeyWithWaitingTasks(inShard shard: Int, _ visit: (String, [TaskID], Int) -> Void) -> Int {
        lanes.forEachKeyWithWaitingTasks(inShard: shard, visit)
    }

    func firstTask(withOrderingKey key: String, where isWanted: (TaskRecord) -> Bool) -> TaskRecord? {
        lanes.firstTask(forOrderingKey: key) { tasks.withRecord($0, isWanted) == true }.flatMap { tasks[$0] }
    }

    func lastTask(withOrderingKey key: String) -> TaskID? { lanes.lastTask(forOrderingKey: key) }

    /// Returns whether every task in the shard that has an ordering key has completed. Returns false if such a task is
    /// unfinished or could be retried.
    func hasNoOrderedTasks(in shard: KeyShard) -> Bool { orderedTasksByShard[shard] == nil }

    /// Unblocks the task if it is the first unfinished task with its ordering key, and blocks it otherwise. The blocked
    /// state can be wrong in a replica that received new entries during a full copy.
    mutating func repairOrderingKeyBlocking(of id: TaskID) {
        guard let record = tasks[id], record.spec.orderingKey != nil else { return }
        let isFirst = isFirstForItsOrderingKey(record)
        guard record.isBlockedByOrderingKey == isFirst, [.blocked, .pending, .scheduled].contains(record.status) else {
            return
        }
        modifyRecord(of: id) { if isFirst { $0.unblockFromOrderingKey() } else { $0.blockOnOrderingKey() } }
    }

    mutating func removeExpiredKeys(at now: Instant, upTo limit: Int) { keys.removeExpired(at: now, upTo: limit) }

    mutating func watchKeys(of shards: Set<KeyShard>) { keys.watch(shards) }

    mutating func takeChangedKeys() -> [KeyName] { keys.takeChangedNames() }

    mutating func bindKey(_ binding: KeyBinding) { keys.bind(binding, at: nil) }

    /// Changes how this replica stores a task's payload. This needs no entry, because it concerns no other replica.
    mutating func updatePayload(of id: TaskID, _ update: TaskPayload.Update) {
        guard let payload = tasks.withRecord(id, { update($0.spec) }) ?? nil else { return }
        modifyRecord(of: id) { $0.spec.storedPayload = payload }
    }

    /// Mutates a record in place, without copying it, and updates the ledger's totals.
    private mutating func modifyRecord(of id: TaskID, _ change: (inout TaskRecord) -> Void) {
        let changed = tasks.modifyRecord(of: id) { record in
            let before = TaskTotals(record)
            change(&record)
            return (before: before, after: TaskTotals(record), grouping: TaskGrouping(record))
        }
        if let changed {
            updateTotals(forTask: id, grouping: changed.grouping, from: changed.before, to: changed.after)
        }
    }

    /// Updates the counters and indexes for a changed task. `before` is nil for a new task, and `after` is nil for a
    /// removed task.
    private mutating func updateTotals(
        forTask id: TaskID, grouping: TaskGrouping, from before: TaskTotals?, to after: TaskTotals?
    ) {
        guard before != after else { return }
        usage.applyTaskChange(from: before, to: after)
        if let key = grouping.homeKey, before?.isOrdered ?? false != after?.isOrdered ?? false {
            let shard = KeyShard(of: key, in: .ordering)
            orderedTasksByShard[shard, default: 0] += after?.isOrdered ?? false ? 1 : -1
            if orderedTasksByShard[shard] == 0 { orderedTasksByShard[shard] = nil }
        }
        if let key = grouping.homeKey, before?.isFailedReplacement ?? false != after?.isFailedReplacement ?? false {
            let count = unsuccessfulReplacements[key, default: 0] + (after?.isFailedReplacement ?? false ? 1 : -1)
            unsuccessfulReplacements[key] = count == 0 ? nil : count
        }
        if before?.urgency != after?.urgency {
            if let mark = before?.urgency { urgent.remove(mark) }
            if let mark = after?.urgency { urgent.insert(mark) }
        }
        Self.updateSetMembership(
            of: id, in: &processing, wasMember: before?.status == .processing, isMember: after?.status == .processing)
        Self.updateSetMembership(
            of: id, in: &detached, wasMember: before.map { $0.fileBytes > 0 } ?? false,
            isMember: after.map { $0.fileBytes > 0 } ?? false)
        if grouping.kind == .reservation {
            reservationCount += (after == nil ? 0 : 1) - (before == nil ? 0 : 1)
        } else if grouping.kind.isCounted {
            queues.applyTaskChange(of: id, inQueue: grouping.queue, from: before, to: after)
        }
    }

    private static func updateSetMembership(of id: TaskID, in set: inout Set<TaskID>, wasMember: Bool, isMember: Bool) {
        guard wasMember != isMember else { return }
        if isMember { set.insert(id) } else { set.remove(id) }
    }

    /// Inserts a record from a snapshot or full copy, replacing any existing record of the task.
    mutating func insert(_ record: TaskRecord) {
        if let old = tasks.remove(record.id) {
            removeFromTotals(old)
            if let key = old.spec.orderingKey, !old.status.isFinal {
                _ = lanes.removeReturningNewFirstTask(old.id, orderingKey: key)
            }
        }
        if let key = record.spec.orderingKey, !record.status.isFinal {
            lanes.insert(record.id, orderingKey: key, ordinal: record.ordinal)
        }
        addNewRecord(record)
        checkInvariants()
    }

    private mutating func addNewRecord(_ record: TaskRecord) {
        tasks.add(record)
        updateTotals(forTask: record.id, grouping: TaskGrouping(record), from: nil, to: TaskTotals(record))
    }

    private mutating func removeFromTotals(_ record: TaskRecord) {
        updateTotals(forTask: record.id, grouping: TaskGrouping(record), from: TaskTotals(record), to: nil)
        queues.removeCountersIfEmpty(ofQueue: record.spec.queue)
    }

    /// Checks that the incrementally maintained totals and indexes agree with the task table.
    /// The function is mutating, because the compiler would otherwise copy the whole state to call it.
    private mutating func checkInvariants() {
        invariant(usage.taskCount == tasks.count, "\(usage.taskCount) of \(tasks.count) tasks are counted")
        invariant(
            processing.count + queues.retrying.count <= usage.unfinishedCount,
            "\(processing.count) leased and \(queues.retrying.count) retrying of \(usage.unfinishedCount) unfinished tasks"
        )
    }

    mutating func markDue(_ id: TaskID) { modifyRecord(of: id) { $0.markPendingIfScheduled() } }
}
