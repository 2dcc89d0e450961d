public import ApusPrimitives
import DequeModule

/// The tasks and keys that result from applying a ledger's entries. The same entries produce the same state on every
/// replica.
///
/// No entry records that a `scheduled` task has become due, because every replica can derive that from the time.
public struct LedgerState: Sendable {
    public private(set) var tasks = TaskTable()
    /// The number of tasks without an outcome.
    public private(set) var unfinishedCount = 0
    /// The approximate size of the unfinished tasks in bytes.
    public private(set) var unfinishedCost = 0
    /// The approximate size of all tasks in bytes.
    public private(set) var cost = 0
    /// The number and approximate bytes of finished tasks, excluding dead letters and stored values.
    public private(set) var outcomeCount = 0
    public private(set) var outcomeCost = 0
    /// The number and approximate bytes of dead letters.
    public private(set) var deadLetterCount = 0
    public private(set) var deadLetterCost = 0
    /// The space used by signals and files that have a value: bytes in the ledger, and the number and bytes of files on
    /// disk.
    private(set) var storedValueUsage = (cost: 0, files: 0, fileBytes: 0)
    /// The number of tasks with a `replace` key that finished unsuccessfully, by ordering key.
    private(set) var unsuccessfulReplacements: [String: Int] = [:]  // Bound: one entry per task.
    /// The number of tasks in each queue, indexed by the raw value of their status.
    public private(set) var statusCountsByQueue: [String: [Int]] = [:]  // Bound: one entry per queue with tasks.
    /// The approximate bytes of the unfinished tasks in each queue.
    public private(set) var unfinishedCostByQueue: [String: Int] = [:]  // Bound: one per queue with unfinished tasks.
    /// The tasks that are in backoff after a failed attempt.
    private(set) var retrying = SortedChunks<TaskID>()  // Bound: one entry per unfinished task.
    private(set) var retryingCountByQueue: [String: Int] = [:]  // Bound: one entry per queue with unfinished tasks.
    /// The final statuses of evicted tasks. A full copy carries these counts separately, because it has no records of
    /// those tasks.
    public private(set) var evictedCounts = TaskCounts()

    /// The number of tasks in each status, including evicted tasks.
    public var counts: TaskCounts {
        statusCountsByQueue.values.reduce(into: evictedCounts) { sums, counts in
            for (status, count) in counts.enumerated() { sums[UInt8(status)] &+= UInt64(max(0, count)) }
        }
    }

    public private(set) var keys = KeyBindings()
    /// The approximate size of all tasks and keys in bytes.
    public var liveCost: Int { cost + keys.cost }
    private var lanes = OrderingLanes()
    /// The number of tasks in each shard that have an ordering key and have not completed.
    private var orderedTasksByShard: [KeyShard: Int] = [:]  // Bound: `Limits.keyShards`.
    /// The task that became the first of its ordering lane through the last event, if any.
    private(set) var lastUnblockedTask: TaskID?

    private var processing: Set<TaskID> = []  // Bound: one entry per task.
    private var urgent = SortedChunks<UrgentTaskKey>()  // Bound: one entry per task.
    /// Completed tasks whose results are stored outside the ledger. Sort the set before iterating, for determinism.
    private(set) var detached: Set<TaskID> = []  // Bound: one entry per task.
    /// The total size of the detached results in bytes.
    private(set) var fileBytes = 0
    /// Recently evicted tasks with the token of their outcome, used to recognize a later outcome as a duplicate.
    private(set) var recentlyEvicted: [TaskID: FencingToken] = [:]  // Bound: `Limits.rememberedEvictions`.
    private var evictionOrder: Deque<TaskID> = []
    /// Tasks up to this ID may have been evicted although `recentlyEvicted` does not list them.
    private var evictionHorizon: TaskID?

    /// Returns whether the task was evicted recently. Returns false for a task that was evicted long ago.
    public func hasEvicted(_ id: TaskID) -> Bool { recentlyEvicted[id] != nil }

    /// Returns whether an unknown task may have been evicted, in which case it must not be treated as new.
    func mayHaveEvicted(_ id: TaskID) -> Bool {
        recentlyEvicted[id] != nil || evictionHorizon.map { id <= $0 } ?? false
    }

    /// The highest ID that may have been evicted. A full copy carries this value in addition to the task records.
    public var evictedUpTo: TaskID? { [recentlyEvicted.keys.max(), evictionHorizon].compactMap(\.self).max() }

    mutating func recordEvictions(upTo id: TaskID?, counts: TaskCounts? = nil) {
        evictionHorizon = [id, evictionHorizon].compactMap(\.self).max()
        if let counts { evictedCounts = counts }
    }

    public init() {}

    func nextUrgent(after mark: UrgentTaskKey?) -> UrgentTaskKey? { urgent.position(after: mark).map { urgent[$0] } }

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
        lastUnblockedTask = nil
        lanes.advanceOrdinals(to: entry.position.sequence)
        let event = entry.event
        switch event {
        case .accepted(let acceptance):
            guard !contains(acceptance.id) else { return }
            accept(acceptance)
        case .restored(let record): restore(record)
        case .acceptedTogether(let acceptances):
            for acceptance in acceptances where !contains(acceptance.id) { accept(acceptance) }
        case .keysBound(let bindings):
            for binding in bindings { keys.bind(binding, at: nil) }
        case .callbackCreated(let id, let acceptance):
            applyEvent(to: id, event)
            // Accept the delivery even if the finished task is missing, which can happen during a full copy.
            if !contains(acceptance.id) { accept(acceptance) }
        case .amended(let id, let amendment):
            applyEvent(to: id, event)
            if let binding = amendment.binding { keys.bind(binding, at: nil) }
        case .evicted(let id):
            guard let record = tasks.remove(id, if: { $0.status.isFinal }) else { return }
            removeFromTotals(record)
            rememberEviction(record)
            if !record.spec.isWorkflow { evictedCounts[record.status.rawValue] &+= 1 }
        default:
            if let id = event.task { applyEvent(to: id, event) }
        }
    }

    private mutating func accept(_ acceptance: Acceptance) {
        var record = TaskRecord(acceptance)
        if let key = record.spec.orderingKey {
            record.ordinal = lanes.append(record.id, to: key)
            if !lanes.isFirst(record.id, of: key) { record.block() }
        }
        add(record)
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
            if lanes.isFirst(record.id, of: key) { record.unblock() } else { record.block() }
        }
        add(record)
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
            let isFirst = lanes.isFirst(id, of: key)
            update(id) { record in
                record.ordinal = ordinal
                if !isFirst { record.block() }
            }
        } else if let next = lanes.remove(id, from: key) {
            update(next) { $0.unblock() }
            lastUnblockedTask = next
        }
    }

    /// Returns whether the task is the first of its ordering lane, or has no ordering key.
    func isFirstInLane(_ record: TaskRecord) -> Bool {
        record.spec.orderingKey.map { lanes.isFirst(record.id, of: $0) } ?? true
    }

    /// Returns the number of tasks with the same ordering key that are ahead of this task.
    func countBefore(_ record: TaskRecord) -> Int {
        record.spec.orderingKey.map { lanes.count(before: record.id, of: $0) } ?? 0
    }

    /// Returns the unfinished tasks with an ordering key, in order.
    func lane(of key: String) -> [TaskID] { lanes.tasks(of: key) }

    func firstTask(of key: String) -> TaskID? { lanes.first(of: key) }

    /// Visits each ordering key of a shard that has several tasks. See `OrderingLanes.forEachContended`.
    func forEachContendedLane(inShard shard: Int, _ visit: (String, [TaskID], Int) -> Void) -> Int {
        lanes.forEachContended(inShard: shard, visit)
    }

    func lastTask(of key: String) -> TaskID? { lanes.last(of: key) }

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
        update(id) { if isFirst { $0.unblock() } else { $0.block() } }
    }

    mutating func pruneKeys(at now: Instant, upTo limit: Int) { keys.prune(at: now, upTo: limit) }

    mutating func bind(_ binding: KeyBinding) { keys.bind(binding, at: nil) }

    /// Mutates a record in place, without copying it, and updates the ledger's totals.
    private mutating func update(_ id: TaskID, _ change: (inout TaskRecord) -> Void) {
        let changed = tasks.update(id) { record in
            let before = TaskTotals(record)
            change(&record)
            return (before: before, after: TaskTotals(record), names: TaskGrouping(record))
        }
        if let changed { updateTotals(id, changed.names, from: changed.before, to: changed.after) }
    }

    /// Updates the counters and indexes for a changed task. `before` is nil for a new task, and `after` for a removed
    /// task.
    private mutating func updateTotals(
        _ id: TaskID, _ names: TaskGrouping, from before: TaskTotals?, to after: TaskTotals?
    ) {
        guard before != after else { return }
        if let before { add(before, -1) }
        if let after { add(after, 1) }
        if let key = names.orderingKey, before?.isOrdered ?? false != after?.isOrdered ?? false {
            let shard = KeyShard(of: key, in: .ordering)
            orderedTasksByShard[shard, default: 0] += after?.isOrdered ?? false ? 1 : -1
            if orderedTasksByShard[shard] == 0 { orderedTasksByShard[shard] = nil }
        }
        if let key = names.orderingKey, before?.isFailedReplacement ?? false != after?.isFailedReplacement ?? false {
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
        // A workflow's own record belongs to no queue.
        guard !names.isWorkflow else { return }
        if before?.isRetrying ?? false != after?.isRetrying ?? false {
            updateRetrying(id, in: names.queue, after?.isRetrying ?? false)
        }
        let bytes = (after?.waitingCost ?? 0) - (before?.waitingCost ?? 0)
        if bytes != 0 {
            let sum = unfinishedCostByQueue[names.queue, default: 0] + bytes
            unfinishedCostByQueue[names.queue] = sum == 0 ? nil : sum
        }
        guard before?.status != after?.status else { return }
        Self.updateStatusCounts(
            &statusCountsByQueue[names.queue, default: Array(repeating: 0, count: TaskStatus.allCases.count)],
            before?.status,
            after?.status)
    }

    private mutating func updateRetrying(_ id: TaskID, in queue: String, _ isRetrying: Bool) {
        if isRetrying { retrying.insert(id) } else { retrying.remove(id) }
        let count = retryingCountByQueue[queue, default: 0] + (isRetrying ? 1 : -1)
        retryingCountByQueue[queue] = count == 0 ? nil : count
    }

    private mutating func add(_ totals: TaskTotals, _ sign: Int) {
        cost += sign * totals.cost
        fileBytes += sign * totals.fileBytes
        switch totals.kind {
        case .unfinished:
            unfinishedCount += sign
            unfinishedCost += sign * totals.cost
        case .deadLetter:
            deadLetterCount += sign
            deadLetterCost += sign * totals.cost
        case .storedValue:
            storedValueUsage.cost += sign * totals.cost
            storedValueUsage.files += totals.fileBytes > 0 ? sign : 0
            storedValueUsage.fileBytes += sign * totals.fileBytes
        case .outcome:
            outcomeCount += sign
            outcomeCost += sign * totals.cost
        }
    }

    private static func updateMembership(_ id: TaskID, in set: inout Set<TaskID>, _ wasMember: Bool, _ isMember: Bool) {
        guard wasMember != isMember else { return }
        if isMember { set.insert(id) } else { set.remove(id) }
    }

    private static func updateStatusCounts(_ counts: inout [Int], _ before: TaskStatus?, _ after: TaskStatus?) {
        if let before { counts[Int(before.rawValue)] -= 1 }
        if let after { counts[Int(after.rawValue)] += 1 }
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
        add(record)
    }

    private mutating func add(_ record: TaskRecord) {
        tasks.add(record)
        updateTotals(record.id, TaskGrouping(record), from: nil, to: TaskTotals(record))
    }

    private mutating func removeFromTotals(_ record: TaskRecord) {
        updateTotals(record.id, TaskGrouping(record), from: TaskTotals(record), to: nil)
        // Drop the counters of an empty queue, or queue names chosen by clients would accumulate.
        if statusCountsByQueue[record.spec.queue]?.allSatisfy({ $0 == 0 }) == true {
            statusCountsByQueue[record.spec.queue] = nil
        }
    }

    private mutating func rememberEviction(_ record: TaskRecord) {
        recentlyEvicted[record.id] = record.finalToken ?? FencingToken(run: record.run, term: Term(0), attempt: 0)
        evictionOrder.append(record.id)
        while evictionOrder.count > Limits.rememberedEvictions, let oldest = evictionOrder.popFirst() {
            recentlyEvicted[oldest] = nil
            recordEvictions(upTo: oldest)
        }
    }

    mutating func markDue(_ id: TaskID) { update(id) { $0.markDue() } }
}

/// The contribution of one task to its ledger's counters and indexes.
private struct TaskTotals: Equatable {
    enum Kind {
        case unfinished
        case deadLetter
        case storedValue
        case outcome
    }

    let kind: Kind
    let status: TaskStatus
    let cost: Int
    /// The bytes that count against the task's queue. Zero once the task has finished.
    let waitingCost: Int
    /// Whether tasks with the same ordering key may still have to wait for this task.
    let isOrdered: Bool
    /// The size of the task's detached result in bytes, or 0 if it has none.
    let fileBytes: Int
    let urgency: UrgentTaskKey?
    let isRetrying: Bool
    let isFailedReplacement: Bool

    init(_ record: borrowing TaskRecord) {
        status = record.status
        kind =
            !status.isFinal
            ? .unfinished : record.isDeadLetter ? .deadLetter : record.isStoredValue ? .storedValue : .outcome
        cost = record.cost
        waitingCost = kind == .unfinished ? record.spec.cost : 0
        isOrdered = record.spec.orderingKey != nil && status != .completed
        fileBytes = record.result?.detached.map { max(1, Int($0.byteCount)) } ?? 0
        urgency = UrgentTaskKey(record)
        isRetrying = record.isRetrying
        isFailedReplacement = status.isFinal && status != .completed && record.spec.unique?.onRepeat == .replace
    }
}

/// The attributes by which a task is grouped in its ledger's counters.
private struct TaskGrouping {
    let queue: String
    let orderingKey: String?
    let isWorkflow: Bool

    init(_ record: borrowing TaskRecord) {
        queue = record.spec.queue
        orderingKey = record.spec.orderingKey
        isWorkflow = record.spec.isWorkflow
    }
}

extension Limits {
    /// The number of evicted tasks that a ledger still recognizes.
    public static let rememberedEvictions = 65_536
}
