public import ApusPrimitives
import DequeModule

/// What the entries of a ledger add up to: its tasks. The same entries give the same state at every replica.
///
/// That a `scheduled` task has become due is not an entry: every replica can see it from the time.
public struct LedgerState: Sendable {
    public private(set) var tasks = TaskTable()
    /// Tasks without an outcome.
    public private(set) var unfinishedCount = 0
    /// About how many bytes those take.
    public private(set) var unfinishedCost = 0
    /// About how many bytes all tasks take.
    public private(set) var cost = 0
    /// Ended tasks other than dead letters and stored values, and their approximate size in bytes.
    public private(set) var outcomeCount = 0
    public private(set) var outcomeCost = 0
    /// Tasks that have failed for good, and about how many of the bytes are theirs.
    public private(set) var deadLetterCount = 0
    public private(set) var deadLetterCost = 0
    /// What signals and files with a value occupy: in the ledger, and as files on disk.
    private(set) var storedValueUsage = (cost: 0, files: 0, fileBytes: 0)
    /// How many tasks with a `replace` key ended without success, by lane.
    private(set) var unsuccessfulReplacements: [String: Int] = [:]  // Bound: tasks.
    /// How many tasks of each queue are in each status, by the status's raw value.
    public private(set) var statusCountsByQueue: [String: [Int]] = [:]  // Bound: queues with tasks.
    /// About how many bytes the open tasks of each queue take.
    public private(set) var unfinishedCostByQueue: [String: Int] = [:]  // Bound: queues with open tasks.
    /// Tasks that rest after a failed attempt, and how many of them each queue has.
    private(set) var retrying = SortedChunks<TaskID>()  // Bound: open tasks.
    private(set) var retryingCountByQueue: [String: Int] = [:]  // Bound: queues with open tasks.
    /// How the tasks had ended that are forgotten. A copy that is made of tasks alone has to be told.
    public private(set) var evictedCounts = TaskCounts()

    /// All tasks that the ledger ever had.
    public var counts: TaskCounts {
        statusCountsByQueue.values.reduce(into: evictedCounts) { sums, counts in
            for (status, count) in counts.enumerated() { sums[UInt8(status)] &+= UInt64(max(0, count)) }
        }
    }

    public private(set) var keys = KeyBindings()
    /// About how many bytes all of it takes.
    public var liveCost: Int { cost + keys.cost }
    private var lanes = OrderingLanes()
    /// How many tasks with ordering keys of each shard have not completed.
    private var orderedTasksByShard: [KeyShard: Int] = [:]  // Bound: `Limits.keyShards`.
    /// The task that the last event let go, if any: nothing comes before it any more.
    private(set) var lastUnblockedTask: TaskID?

    private var processing: Set<TaskID> = []  // Bound: tasks.
    private var urgent = SortedChunks<UrgentTaskKey>()  // Bound: tasks.
    /// Tasks that have completed, and whose results are kept elsewhere. Never iterated unsorted.
    private(set) var detached: Set<TaskID> = []  // Bound: tasks.
    /// What those take.
    private(set) var fileBytes = 0
    /// Tasks that were forgotten not long ago, with the token of their outcome: a later outcome of one is a duplicate.
    private(set) var recentlyEvicted: [TaskID: FencingToken] = [:]  // Bound: `Limits.forgottenTasks`.
    private var evictionOrder: Deque<TaskID> = []
    /// Ids up to this one may have been forgotten, though `forgotten` does not say so.
    private var evictionHorizon: TaskID?

    /// Whether the task was here, has ended and is kept no more; false as well of one that was forgotten long before.
    public func hasEvicted(_ id: TaskID) -> Bool { recentlyEvicted[id] != nil }

    /// Whether a task that is not known now may have been: it is not to be taken for a new one.
    func mayHaveEvicted(_ id: TaskID) -> Bool {
        recentlyEvicted[id] != nil || evictionHorizon.map { id <= $0 } ?? false
    }

    /// What a copy of this state that is made of its tasks alone has to be told.
    public var evictedUpTo: TaskID? { [recentlyEvicted.keys.max(), evictionHorizon].compactMap(\.self).max() }

    mutating func recordEvictions(upTo id: TaskID?, counts: TaskCounts? = nil) {
        evictionHorizon = [id, evictionHorizon].compactMap(\.self).max()
        if let counts { evictedCounts = counts }
    }

    public init() {}

    func nextUrgent(after mark: UrgentTaskKey?) -> UrgentTaskKey? { urgent.position(after: mark).map { urgent[$0] } }

    /// Tasks that an executor has, ascending.
    public var leased: [TaskID] { processing.sorted() }

    /// What a process has begun, and not ended as far as this copy knows.
    public func startedTasks(by holder: NodeID) -> [TaskSpec] {
        processing.compactMap { id in
            guard let record = tasks[id], let lease = record.lease, lease.holder == holder, lease.isStarted else {
                return nil
            }
            return record.spec
        }
    }

    public subscript(id: TaskID) -> TaskRecord? { tasks[id] }

    /// Without taking the record out, which is large.
    func contains(_ id: TaskID) -> Bool { tasks.contains(id) }

    func status(of id: TaskID) -> TaskStatus? { tasks.withRecord(id) { $0.status } }

    /// In a stable order: ids ascend, so that two replicas walk their tasks alike.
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
            // Of a copy that is being made, the task that has ended may not be here yet.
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

    /// A known task stays as it is. Only the opening of a workflow gives way, to its closing.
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

    /// Whether a task is the first one of its ordering key, or has none.
    func isFirstInLane(_ record: TaskRecord) -> Bool {
        record.spec.orderingKey.map { lanes.isFirst(record.id, of: $0) } ?? true
    }

    /// How many tasks with the same ordering key come before this one.
    func countBefore(_ record: TaskRecord) -> Int {
        record.spec.orderingKey.map { lanes.count(before: record.id, of: $0) } ?? 0
    }

    /// The open tasks with an ordering key, in their order.
    func lane(of key: String) -> [TaskID] { lanes.tasks(of: key) }

    func firstTask(of key: String) -> TaskID? { lanes.first(of: key) }

    /// See `OrderingLanes.forEachContended`.
    func forEachContendedLane(inShard shard: Int, _ visit: (String, [TaskID], Int) -> Void) -> Int {
        lanes.forEachContended(inShard: shard, visit)
    }

    func lastTask(of key: String) -> TaskID? { lanes.last(of: key) }

    /// Whether no task with an ordering key of this shard is here that is open, or may be run again.
    func hasNoOrderedTasks(in shard: KeyShard) -> Bool { orderedTasksByShard[shard] == nil }

    /// The first task of each lane may run, and no other: a copy that was made of records and entries in between may have
    /// it otherwise.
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

    /// In place: a record is not copied to be changed.
    private mutating func update(_ id: TaskID, _ change: (inout TaskRecord) -> Void) {
        let changed = tasks.update(id) { record in
            let before = TaskTotals(record)
            change(&record)
            return (before: before, after: TaskTotals(record), names: TaskGrouping(record))
        }
        if let changed { updateTotals(id, changed.names, from: changed.before, to: changed.after) }
    }

    /// Nil: it was not there before, or is not there any more.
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
        // A workflow is in no queue.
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

    /// A record from a snapshot replaces what was known of its task.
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
        // A queue that nobody uses any more is forgotten, or names chosen by clients would pile up.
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

/// What a task adds to the sums of its ledger.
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
    /// In its queue, as long as it is open.
    let waitingCost: Int
    /// Tasks with the same ordering key may still have to wait for it.
    let isOrdered: Bool
    /// Of a result that is kept elsewhere; 0: of none.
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

/// By what a task is counted.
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
    /// Tasks that a ledger has forgotten and would still recognise.
    public static let rememberedEvictions = 65_536
}
