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
    /// The number of tasks with a `replace` key that finished unsuccessfully, by ordering key.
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
    private var lanes = OrderingLanes()
    /// The number of tasks in each shard that have an ordering key and have not completed.
    private var orderedTasksByShard: [KeyShard: Int] = [:]  // Bound: `Limits.keyShards`.
    /// The task that became the first of its ordering lane through the last event, if any.
    private(set) var lastUnblockedTask: TaskID?

    private var processing: Set<TaskID> = []  // Bound: one entry per task.
    private var urgent = SortedChunks<UrgentTaskKey>()  // Bound: one entry per task.
    /// Completed tasks whose results are stored outside the ledger. Sort the set before iterating, for determinism.
    private(set) var detached: Set<TaskID> = []  // Bound: one entry per task.

    mutating func recordEvictions(upTo id: TaskID?, counts: TaskCounts? = nil) {
        evictions.raiseHighestEvictedID(to: id, counts: counts)
    }

    public init() {}

    func nextUrgentTask(after mark: UrgentTaskKey?) -> UrgentTaskKey? {
        urgent.position(after: mark).map { urgent[$0] }
    }

    /// The tasks that are leased to an executor, sorted by ID.
    public var leased: [TaskID] { processing.sorted() }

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
        defer { checkInvariants() }
        lastUnblockedTask = nil
        lanes.advanceOrdinals(to: entry.position.sequence)
        let event = entry.event
        switch event {
        case .accepted(let acceptance):
            guard !contains(acceptance.id) else { return }
            addAcceptedTask(acceptance)
        case .restored(let record): restore(record)
        case .acceptedTogether(let acceptances):
            for acceptance in acceptances where !contains(acceptance.id) { addAcceptedTask(acceptance) }
        case .keysBound(let bindings):
            for binding in bindings { keys.bind(binding, at: nil) }
        case .callbackCreated(let id, let acceptance):
            applyEvent(to: id, event)
            // Accept the delivery even if the finished task is missing, which can happen during a full copy.
            if !contains(acceptance.id) { addAcceptedTask(acceptance) }
        case .amended(let id, let amendment):
            applyEvent(to: id, event)
            if let binding = amendment.binding { keys.bind(binding, at: nil) }
        case .evicted(let id):
            guard let record = tasks.remove(id, if: { $0.status.isFinal }) else { return }
            removeFromTotals(record)
            evictions.add(record)
        default:
            if let id = event.task { applyEvent(to: id, event) }
        }
    }

    private mutating func addAcceptedTask(_ acceptance: Acceptance) {
        var record = TaskRecord(acceptance)
        if let key = record.spec.orderingKey {
            record.ordinal = lanes.append(record.id, to: key)
            if !lanes.isFirstTask(record.id, forKey: key) { record.blockOnOrderingKey() }
        }
        addNewRecord(record)
        if let binding = acceptance.periodBinding { keys.bind(binding, at: nil) }
        if let binding = acceptance.binding { keys.bind(binding, at: acceptance.enqueuedAt) }
    }

    /// Adds a restored record. An existing task is left unchanged, except that a workflow's trailer replaces its
    /// header.
    private mutating func restore(_ exported: TaskRecord) {
        guard tasks.withRecord(exported.id, { $0.awaitsSteps }) != false else { return }
        if let header = tasks.remove(exported.id) { removeFromTotals(header) }
        var record = exported
        if let key = record.spec.orderingKey, !record.status.isFinal {
            record.ordinal = lanes.append(record.id, to: key)
            if lanes.isFirstTask(record.id, forKey: key) {
                record.markFirstInOrderingLane()
            } else {
                record.blockOnOrderingKey()
            }
        }
        addNewRecord(record)
    }

    private mutating func applyEvent(to id: TaskID, _ event: LedgerEvent) {
        var key: String?
        var wasUnfinished = false
        var isUnfinished = false
        update(id) { record in
            wasUnfinished = !record.status.isFinal
            record.apply(event)
            isUnfinished = !record.status.isFinal
            key = record.spec.orderingKey
        }
        guard let key, wasUnfinished != isUnfinished else { return }
        if isUnfinished {
            let ordinal = lanes.append(id, to: key)
            let isFirst = lanes.isFirstTask(id, forKey: key)
            update(id) { record in
                record.ordinal = ordinal
                if !isFirst { record.blockOnOrderingKey() }
            }
        } else if let next = lanes.remove(id, from: key) {
            update(next) { $0.markFirstInOrderingLane() }
            lastUnblockedTask = next
        }
    }

    /// Returns whether the task is the first of its ordering lane, or has no ordering key.
    func isFirstInLane(_ record: TaskRecord) -> Bool {
        record.spec.orderingKey.map { lanes.isFirstTask(record.id, forKey: $0) } ?? true
    }

    /// Returns the number of tasks with the same ordering key that are ahead of this task.
    func laneTaskCount(aheadOf record: TaskRecord) -> Int {
        record.spec.orderingKey.map { lanes.taskCount(aheadOf: record.id, forKey: $0) } ?? 0
    }

    /// Returns the unfinished tasks with an ordering key, in order.
    func taskIDs(withOrderingKey key: String) -> [TaskID] { lanes.tasks(of: key) }

    func firstTask(withOrderingKey key: String) -> TaskID? { lanes.firstTask(forKey: key) }

    /// Visits each ordering key of a shard that has several tasks. See `OrderingLanes.forEachContendedLane`.
    func forEachContendedLane(inShard shard: Int, _ visit: (String, [TaskID], Int) -> Void) -> Int {
        lanes.forEachContendedLane(inShard: shard, visit)
    }

    func lastTask(withOrderingKey key: String) -> TaskID? { lanes.lastTask(forKey: key) }

    /// Returns whether the shard has no task with an ordering key that is unfinished or could be retried.
    func hasNoOrderedTasks(in shard: KeyShard) -> Bool { orderedTasksByShard[shard] == nil }

    /// Unblocks the task if it is the first of its lane, and blocks it otherwise. A replica that was built from records
    /// interleaved with entries may have this wrong.
    mutating func repairLaneOrder(of id: TaskID) {
        guard let record = tasks[id], record.spec.orderingKey != nil else { return }
        let isFirst = isFirstInLane(record)
        guard record.isBlockedByOrderingKey == isFirst, [.blocked, .pending, .scheduled].contains(record.status) else {
            return
        }
        update(id) { if isFirst { $0.markFirstInOrderingLane() } else { $0.blockOnOrderingKey() } }
    }

    mutating func pruneKeys(at now: Instant, upTo limit: Int) { keys.removeExpired(at: now, upTo: limit) }

    mutating func bindKey(_ binding: KeyBinding) { keys.bind(binding, at: nil) }

    /// Mutates a record in place, without copying it, and updates the ledger's totals.
    private mutating func update(_ id: TaskID, _ change: (inout TaskRecord) -> Void) {
        let changed = tasks.update(id) { record in
            let before = TaskTotals(record)
            change(&record)
            return (before: before, after: TaskTotals(record), grouping: TaskGrouping(record))
        }
        if let changed { updateTotals(id, changed.grouping, from: changed.before, to: changed.after) }
    }

    /// Updates the counters and indexes for a changed task. `before` is nil for a new task, and `after` for a removed
    /// task.
    private mutating func updateTotals(
        _ id: TaskID, _ grouping: TaskGrouping, from before: TaskTotals?, to after: TaskTotals?
    ) {
        guard before != after else { return }
        usage.update(from: before, to: after)
        if let key = grouping.orderingKey, before?.isOrdered ?? false != after?.isOrdered ?? false {
            let shard = KeyShard(of: key, in: .ordering)
            orderedTasksByShard[shard, default: 0] += after?.isOrdered ?? false ? 1 : -1
            if orderedTasksByShard[shard] == 0 { orderedTasksByShard[shard] = nil }
        }
        if let key = grouping.orderingKey, before?.isFailedReplacement ?? false != after?.isFailedReplacement ?? false {
            let count = unsuccessfulReplacements[key, default: 0] + (after?.isFailedReplacement ?? false ? 1 : -1)
            unsuccessfulReplacements[key] = count == 0 ? nil : count
        }
        if before?.urgency != after?.urgency {
            if let mark = before?.urgency { urgent.remove(mark) }
            if let mark = after?.urgency { urgent.insert(mark) }
        }
        Self.updateMembership(id, in: &processing, before?.status == .processing, after?.status == .processing)
        Self.updateMembership(
            id, in: &detached, before.map { $0.fileBytes > 0 } ?? false, after.map { $0.fileBytes > 0 } ?? false)
        if !grouping.isWorkflow { queues.update(id, in: grouping.queue, from: before, to: after) }
    }

    private static func updateMembership(_ id: TaskID, in set: inout Set<TaskID>, _ wasMember: Bool, _ isMember: Bool) {
        guard wasMember != isMember else { return }
        if isMember { set.insert(id) } else { set.remove(id) }
    }

    /// Inserts a record from a snapshot or full copy, replacing any existing record of the task.
    mutating func insert(_ record: TaskRecord) {
        if let old = tasks.remove(record.id) {
            removeFromTotals(old)
            if let key = old.spec.orderingKey, !old.status.isFinal { _ = lanes.remove(old.id, from: key) }
        }
        if let key = record.spec.orderingKey, !record.status.isFinal {
            lanes.insert(record.id, key, ordinal: record.ordinal)
        }
        addNewRecord(record)
        checkInvariants()
    }

    private mutating func addNewRecord(_ record: TaskRecord) {
        tasks.add(record)
        updateTotals(record.id, TaskGrouping(record), from: nil, to: TaskTotals(record))
    }

    private mutating func removeFromTotals(_ record: TaskRecord) {
        updateTotals(record.id, TaskGrouping(record), from: TaskTotals(record), to: nil)
        queues.removeIfEmpty(record.spec.queue)
    }

    /// Checks that the incrementally maintained totals and indexes agree with the task table.
    @inline(__always)
    private func checkInvariants() {
        invariant(usage.taskCount == tasks.count, "\(usage.taskCount) of \(tasks.count) tasks are counted")
        invariant(
            processing.count + queues.retrying.count <= usage.unfinishedCount,
            "\(processing.count) leased and \(queues.retrying.count) retrying of \(usage.unfinishedCount) unfinished tasks"
        )
    }

    mutating func markDue(_ id: TaskID) { update(id) { $0.markDue() } }
}
