public import ApusPrimitives

/// The priority queue of the tasks that could start now.
///
/// Between priorities, the oldest task of each priority competes with the static sort key `enqueuedAt - weight x
/// (priority - 1)`, and the smallest key wins. Tasks therefore age linearly without any re-sorting. A task overtakes
/// one of lower priority only if it was enqueued at most `weight` later per level of difference, so at most 9 x weight
/// later, and no task starves.
///
/// Within a priority, `FairScheduler` alternates between queues by their weights, and within a queue between fairness
/// keys. Tasks without a key share one key. A key that floods the queue therefore delays only its own tasks. Within a
/// key, tasks start in submission order, and a requeued task keeps its original time.
///
/// A *blocked* queue (paused, or at one of its limits) keeps its tasks, but gets no turns, and the age of its tasks is
/// ignored.
///
/// The caller must remove the item of a task that is no longer ready, because every item affects turns and ages.
///
/// A consumer can restrict the types and queues that it takes (`Filter`). Other tasks are then not examined.
///
/// Each operation takes O(log n) in the number of queues, keys and tasks, times the number of types in the filter.
/// Removing a ledger visits all keys.
struct ReadyQueue: Sendable {
    /// Identifies one insertion of a task into the ready queue. A task is inserted again after a retry, a new attempt
    /// or a change, and the ticket distinguishes its current item from stale items.
    struct Ticket: Sendable, Hashable {
        var run: UInt32
        var attempts: UInt32
        var changes: UInt32
    }

    struct Item: Sendable, Comparable {
        var id: TaskID
        var ledger: LedgerID
        var priority: Priority
        var enqueuedAt: Instant
        var ticket: Ticket
        var queue = "default"
        /// The task's fairness key, or empty if it has none.
        var fairnessKey = ""
        /// The task type.
        var type = ""

        static func < (a: Item, b: Item) -> Bool { (a.enqueuedAt, a.id) < (b.enqueuedAt, b.id) }
    }

    /// An integer that stands for a task type name within this queue. Numbers are never reused.
    typealias Kind = Int

    /// The task types and queues that a consumer accepts.
    struct Filter: Sendable {
        /// The accepted task types, as `Kind` numbers in ascending order.
        fileprivate(set) var kinds: [Kind]
        /// The names of the accepted queues. Nil means all queues.
        var queues: [String]?
    }

    private var levels = (1...10).compactMap { Priority($0) }.map { PriorityLevel(priority: $0) }
    private let weight: Duration
    private var blocked: Set<String> = []  // Bound: one entry per configured queue.
    private var fencedLedgers: Set<LedgerID> = []  // Bound: one entry per ledger in the view.
    private var shares: [String: UInt16] = [:]  // Bound: one entry per configured queue.
    /// The number of ready tasks. Includes tasks that cannot start yet, because their queue is paused or at a limit, or
    /// because their ledger is waiting after a failover.
    private(set) var count = 0
    /// The `Kind` number and the task count of each task type that has ready tasks, keyed by type name.
    private(set) var types: [String: (kind: Kind, count: Int)] = [:]  // Bound: one entry per type with ready tasks.
    private var names: [Kind: String] = [:]  // Bound: one entry per type with ready tasks.
    private var lastKind = 0

    /// Creates an empty queue.
    ///
    /// - Parameter weight: The waiting time that is worth one priority level when tasks are compared.
    init(weight: Duration = Limits.agingWeight) {
        self.weight = weight
    }

    // MARK: Types

    private mutating func adjustTaskCountReturningKind(by change: Int, ofType type: String) -> Kind {
        count += change
        if types[type] == nil {
            lastKind += 1
            types[type] = (lastKind, 0)
            names[lastKind] = type
        }
        let (kind, before) = types[type] ?? (lastKind, 0)
        types[type] = before + change == 0 ? nil : (kind, before + change)
        if before + change == 0 { names[kind] = nil }
        return kind
    }

    private func itemWithTypeNameFilledIn(_ found: (item: Item, kind: Kind)?) -> Item? {
        guard let found else { return nil }
        var item = found.item
        item.type = names[found.kind] ?? ""
        return item
    }

    /// Returns a filter for the task types that satisfy `includesType`. The filter becomes invalid when any type gains
    /// its first ready task or loses its last.
    func makeFilter(inQueues queues: [String]? = nil, where includesType: (String) -> Bool) -> Filter {
        Filter(kinds: names.filter { includesType($0.value) }.keys.sorted(), queues: queues)
    }

    /// Returns a filter for the types in `typeNames` that satisfy `includesType`. If `typeNames` is small, this avoids
    /// examining every type that has ready tasks.
    func makeFilter(
        ofTypes typeNames: Set<String>, inQueues queues: [String]? = nil,
        where includesType: (String) -> Bool = { _ in true }
    )
        -> Filter
    {
        guard typeNames.count < types.count else {
            return makeFilter(inQueues: queues) { typeNames.contains($0) && includesType($0) }
        }
        return Filter(kinds: typeNames.filter(includesType).compactMap { types[$0]?.kind }.sorted(), queues: queues)
    }

    private var allTypesFilter: Filter { Filter(kinds: names.keys.sorted(), queues: nil) }

    // MARK: Changes

    mutating func insert(_ item: Item) {
        let kind = adjustTaskCountReturningKind(by: 1, ofType: item.type)
        levels[Int(item.priority.rawValue) - 1].insert(
            item, kind: kind, queueState: queueState(of: item.queue, in: item.ledger))
    }

    /// Reinserts tasks that were popped but not started, in their original order. The earlier pops no longer count
    /// against the fair share of the tasks' queues and fairness keys.
    mutating func putBack(_ items: some BidirectionalCollection<Item>) {
        for item in items.reversed() {
            let kind = adjustTaskCountReturningKind(by: 1, ofType: item.type)
            levels[Int(item.priority.rawValue) - 1].putBack(item, kind: kind, queueState: queueState(of: item.queue))
        }
    }

    /// Removes a task that is no longer ready. The removal does not count against the fair share of the task's queue or
    /// fairness key.
    mutating func remove(_ item: Item) {
        _ = removeIfPresent(item, chargingTurnAmong: nil)
    }

    /// Removes a task regardless of its position, and counts it against the fair share of its queue and fairness key.
    ///
    /// - Returns: False if the task is not present or its queue is blocked.
    mutating func tryRemoveOutOfOrder(_ item: Item, for filter: Filter) -> Bool {
        !blocked.contains(item.queue) && removeIfPresent(item, chargingTurnAmong: filter.kinds)
    }

    private mutating func removeIfPresent(_ item: Item, chargingTurnAmong consumerKinds: [Kind]?) -> Bool {
        guard let kind = types[item.type]?.kind,
            levels[Int(item.priority.rawValue) - 1].removeIfPresent(
                item, kind: kind, isQueueBlocked: blocked.contains(item.queue), chargingTurnAmong: consumerKinds)
        else { return false }
        _ = adjustTaskCountReturningKind(by: -1, ofType: item.type)
        return true
    }

    mutating func removeAll(of ledger: LedgerID) {
        var counts: [Kind: Int] = [:]
        for level in levels.indices {
            levels[level].removeAll(of: ledger, blockedQueues: blocked, addingRemovedCountsTo: &counts)
        }
        for (kind, removed) in counts {
            if let type = names[kind] { _ = adjustTaskCountReturningKind(by: -removed, ofType: type) }
        }
        fencedLedgers.remove(ledger)
    }

    /// Sets whether a ledger is in a fencing delay, the wait after a failover. During the delay, the ledger's tasks
    /// stay in the queue but cannot start and do not affect the order.
    mutating func setFenced(_ isFenced: Bool, ledger: LedgerID) {
        if isFenced { fencedLedgers.insert(ledger) } else { fencedLedgers.remove(ledger) }
        for level in levels.indices { levels[level].setFenced(isFenced, ledger: ledger, blockedQueues: blocked) }
    }

    private func queueState(of queue: String, in ledger: LedgerID? = nil) -> QueueState {
        QueueState(
            isBlocked: blocked.contains(queue), isFenced: ledger.map(fencedLedgers.contains) ?? false,
            cost: schedulingCost(ofQueue: queue))
    }

    private func schedulingCost(ofQueue queue: String) -> Int64 {
        FairScheduler.unitCost / Int64(max(1, shares[queue] ?? 1))
    }

    // MARK: Queues

    /// Returns the number of ready tasks of each type in `queue`, sorted by type name.
    func taskCountsByType(inQueue queue: String) -> [(type: String, count: Int)] {
        let counts = levels.reduce(into: [Kind: Int]()) {
            $0.merge($1.taskCountsByKind(inQueue: queue), uniquingKeysWith: +)
        }
        return counts.compactMap { kind, count in names[kind].map { ($0, count) } }.sorted { $0.type < $1.type }
    }

    /// Returns the names of the queues that have ready tasks of `type`, including queues that are paused or at a limit.
    /// Tasks of ledgers that are waiting after a failover are ignored.
    func queues(containingType type: String) -> Set<String> {
        guard let kind = types[type]?.kind else { return [] }
        return levels.reduce(into: []) { $0.formUnion($1.queues(containingKind: kind)) }
    }

    func isBlocked(queue: String) -> Bool { blocked.contains(queue) }

    mutating func setBlocked(_ isBlocked: Bool, queue: String) {
        guard isBlocked != blocked.contains(queue) else { return }
        if isBlocked { blocked.insert(queue) } else { blocked.remove(queue) }
        for level in levels.indices { levels[level].setState(queueState(of: queue), ofQueue: queue) }
    }

    /// Sets a queue's weight, its share of task starts relative to other queues. Nil restores the default weight of 1.
    mutating func setSchedulingWeight(_ share: UInt16?, ofQueue queue: String) {
        guard shares[queue] != share else { return }
        shares[queue] = share
        for level in levels.indices { levels[level].setState(queueState(of: queue), ofQueue: queue) }
    }

    // MARK: Selecting the next item

    private func sortKey(forAge age: FairScheduler.Age, priorityLevel level: Int) -> Instant {
        age.enqueuedAt - weight * level
    }

    private func indexOfNextPriorityLevel(matching filter: Filter) -> Int? {
        var best: (level: Int, key: Instant)?
        for level in levels.indices.reversed() where !levels[level].isEmpty {
            guard let oldest = levels[level].oldestTaskAge(matching: filter) else { continue }
            let key = sortKey(forAge: oldest, priorityLevel: level)
            if let current = best, current.key <= key { continue }
            best = (level, key)
        }
        return best?.level
    }

    /// Returns the key by which a task is compared with tasks of other priorities. Smaller keys come first.
    func sortKey(of item: Item) -> Instant { item.enqueuedAt - weight * Int(item.priority.rawValue - 1) }

    /// The smallest sort key of any startable task, or nil if there is none. Fair scheduling may still start another
    /// task of the same priority first.
    var headSortKey: Instant? {
        let filter = allTypesFilter
        return indexOfNextPriorityLevel(matching: filter).flatMap { level in
            levels[level].oldestTaskAge(matching: filter).map { sortKey(forAge: $0, priorityLevel: level) }
        }
    }

    var head: Item? { nextItem(matching: allTypesFilter) }

    func nextItem(matching filter: Filter) -> Item? {
        itemWithTypeNameFilledIn(
            indexOfNextPriorityLevel(matching: filter).flatMap { levels[$0].nextItem(matching: filter) })
    }

    /// Returns the oldest task with the same type, priority, queue and fairness key as `other`, or nil if there is
    /// none. The task need not be next in the fair scheduling order.
    func oldestItem(inSameFairnessFlowAs other: Item) -> Item? {
        itemWithTypeNameFilledIn(
            types[other.type].flatMap {
                levels[Int(other.priority.rawValue) - 1].oldestItem(inSameFairnessFlowAs: other, kind: $0.kind)
            })
    }

    /// Removes and returns the next task that matches `filter`, or nil if no task matches. A nil filter matches all
    /// tasks.
    mutating func popNextItem(matching filter: Filter? = nil) -> Item? {
        let filter = filter ?? allTypesFilter
        guard let level = indexOfNextPriorityLevel(matching: filter) else { return nil }
        // Do not merge the next two statements. In a single expression, the compiler would copy the whole queue.
        let found = levels[level].popNextItem(matching: filter)
        guard let item = itemWithTypeNameFilledIn(found) else { return nil }
        _ = adjustTaskCountReturningKind(by: -1, ofType: item.type)
        return item
    }

    /// Returns up to `limit` tasks in the order in which they would be popped, stopping before the first task that
    /// satisfies `shouldStop`. Does not modify the queue.
    func peekItems(limit: Int, matching filter: Filter? = nil, until shouldStop: (Item) -> Bool = { _ in false })
        -> [Item]
    {
        var remaining = self
        var items: [Item] = []
        while items.count < limit, let item = remaining.popNextItem(matching: filter), !shouldStop(item) {
            items.append(item)
        }
        return items
    }

    /// Returns up to `limit` items that would start before `item` if no more were added.
    func itemsAhead(of item: Item, limit: Int, matching filter: Filter? = nil) -> [Item] {
        peekItems(limit: limit, matching: filter) { $0.id == item.id && $0.ticket == item.ticket }
    }

    /// Returns when the oldest ready task of `queue` was enqueued, or nil if the queue has no ready task.
    func oldestEnqueueTime(inQueue queue: String) -> Instant? {
        levels.lazy.compactMap { $0.oldestEnqueueTime(inQueue: queue) }.min()
    }
}

extension FairScheduler {
    /// The amount by which one task start advances the virtual time of a queue with weight 1. Queues with higher
    /// weights advance less, and so are served more often.
    static let unitCost: Int64 = 1_000_000
}

extension Limits {
    /// The waiting time that is worth one priority level. A task that has waited this much longer than another task
    /// ranks as if its priority were one level higher.
    public static let agingWeight = Duration.seconds(30)
}
