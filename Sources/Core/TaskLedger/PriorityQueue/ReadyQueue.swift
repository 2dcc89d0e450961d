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
    /// Distinguishes the different times that one task was enqueued.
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

    /// An interned task type. Numbers are never reused.
    typealias Kind = Int

    /// The task types and queues that a consumer accepts.
    struct Filter: Sendable {
        /// The accepted types, in ascending order.
        fileprivate(set) var kinds: [Kind]
        /// The accepted queues. Nil means all.
        var queues: [String]?
    }

    private var levels = (1...10).compactMap { Priority($0) }.map { PriorityLevel(priority: $0) }
    private let weight: Duration
    private var blocked: Set<String> = []  // Bound: one entry per configured queue.
    private var fencedLedgers: Set<LedgerID> = []  // Bound: one entry per ledger in the view.
    private var shares: [String: UInt16] = [:]  // Bound: one entry per configured queue.
    /// The number of items, including those of blocked queues and fenced ledgers.
    private(set) var count = 0
    /// The interned number and the task count of each type that has ready tasks.
    private(set) var types: [String: (kind: Kind, count: Int)] = [:]  // Bound: one per type with ready tasks.
    private var names: [Kind: String] = [:]  // Bound: the size of `types`.
    private var lastKind = 0

    /// Creates an empty queue.
    ///
    /// - Parameter weight: The waiting time that outweighs one priority level.
    init(weight: Duration = Limits.agingWeight) {
        self.weight = weight
    }

    // MARK: Types

    private mutating func adjustCount(_ change: Int, of type: String) -> Kind {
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

    private func itemWithType(_ found: (item: Item, kind: Kind)?) -> Item? {
        guard let found else { return nil }
        var item = found.item
        item.type = names[found.kind] ?? ""
        return item
    }

    /// Returns a filter for the types that satisfy `isIncluded`. The filter is valid until a type gains its first task
    /// or loses its last.
    func makeFilter(in queues: [String]? = nil, where isIncluded: (String) -> Bool) -> Filter {
        Filter(kinds: names.filter { isIncluded($0.value) }.keys.sorted(), queues: queues)
    }

    /// Returns a filter for the given types that satisfy `isIncluded`, without examining all types.
    func makeFilter(
        of typeNames: Set<String>, in queues: [String]? = nil, where isIncluded: (String) -> Bool = { _ in true }
    )
        -> Filter
    {
        guard typeNames.count < types.count else {
            return makeFilter(in: queues) { typeNames.contains($0) && isIncluded($0) }
        }
        return Filter(kinds: typeNames.filter(isIncluded).compactMap { types[$0]?.kind }.sorted(), queues: queues)
    }

    private var allTypesFilter: Filter { Filter(kinds: names.keys.sorted(), queues: nil) }

    // MARK: Changes

    mutating func insert(_ item: Item) {
        let kind = adjustCount(1, of: item.type)
        levels[Int(item.priority.rawValue) - 1].insert(item, kind, queueState(of: item.queue, in: item.ledger))
    }

    /// Reinserts items that were popped but not used, in their original order, and refunds the turns of their keys and
    /// queues.
    mutating func putBack(_ items: some BidirectionalCollection<Item>) {
        for item in items.reversed() {
            let kind = adjustCount(1, of: item.type)
            levels[Int(item.priority.rawValue) - 1].putBack(item, kind, queueState(of: item.queue))
        }
    }

    /// Removes the item of a task that is no longer ready, without charging a turn.
    mutating func remove(_ item: Item) {
        _ = remove(item, for: nil)
    }

    /// Removes an item out of order, and charges a turn to its key and queue.
    ///
    /// - Returns: False if the item is not present or its queue is blocked.
    mutating func takeOutOfOrder(_ item: Item, for filter: Filter) -> Bool {
        !blocked.contains(item.queue) && remove(item, for: filter.kinds)
    }

    private mutating func remove(_ item: Item, for consumerKinds: [Kind]?) -> Bool {
        guard let kind = types[item.type]?.kind,
            levels[Int(item.priority.rawValue) - 1].remove(item, kind, blocked.contains(item.queue), for: consumerKinds)
        else { return false }
        _ = adjustCount(-1, of: item.type)
        return true
    }

    mutating func removeAll(of ledger: LedgerID) {
        var counts: [Kind: Int] = [:]
        for level in levels.indices { levels[level].removeAll(of: ledger, blocked, &counts) }
        for (kind, removed) in counts { if let type = names[kind] { _ = adjustCount(-removed, of: type) } }
        fencedLedgers.remove(ledger)
    }

    /// Sets whether a ledger is in a fencing delay. Its tasks then stay in the queue, but neither start nor affect the
    /// order.
    mutating func setFenced(_ isFenced: Bool, _ ledger: LedgerID) {
        if isFenced { fencedLedgers.insert(ledger) } else { fencedLedgers.remove(ledger) }
        for level in levels.indices { levels[level].setFenced(isFenced, ledger, blocked) }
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

    /// Returns the number of a queue's tasks by type, sorted by type.
    func taskCountsByType(inQueue queue: String) -> [(type: String, count: Int)] {
        let counts = levels.reduce(into: [Kind: Int]()) {
            $0.merge($1.taskCountsByKind(inQueue: queue), uniquingKeysWith: +)
        }
        return counts.compactMap { kind, count in names[kind].map { ($0, count) } }.sorted { $0.type < $1.type }
    }

    /// Returns the queues that have unfenced tasks of a type, including blocked queues.
    func queues(containingType type: String) -> Set<String> {
        guard let kind = types[type]?.kind else { return [] }
        return levels.reduce(into: []) { $0.formUnion($1.queues(containingKind: kind)) }
    }

    func isBlocked(_ queue: String) -> Bool { blocked.contains(queue) }

    mutating func setBlocked(_ isBlocked: Bool, _ queue: String) {
        guard isBlocked != blocked.contains(queue) else { return }
        if isBlocked { blocked.insert(queue) } else { blocked.remove(queue) }
        for level in levels.indices { levels[level].setQueueState(queueState(of: queue), queue) }
    }

    /// Sets a queue's share of the starts relative to other queues. Nil means 1.
    mutating func setShare(_ share: UInt16?, of queue: String) {
        guard shares[queue] != share else { return }
        shares[queue] = share
        for level in levels.indices { levels[level].setQueueState(queueState(of: queue), queue) }
    }

    // MARK: Selecting the next item

    private func sortKey(_ age: FairScheduler.Age, _ level: Int) -> Instant { age.enqueuedAt - weight * level }

    private func nextPriorityLevel(matching filter: Filter) -> Int? {
        var best: (level: Int, key: Instant)?
        for level in levels.indices.reversed() where !levels[level].isEmpty {
            guard let oldest = levels[level].oldestTaskAge(matching: filter) else { continue }
            let key = sortKey(oldest, level)
            if let current = best, current.key <= key { continue }
            best = (level, key)
        }
        return best?.level
    }

    /// Returns the key by which a task is compared with tasks of other priorities. Smaller keys come first.
    func sortKey(of item: Item) -> Instant { item.enqueuedAt - weight * Int(item.priority.rawValue - 1) }

    /// The smallest sort key of any task. Fair scheduling may still start another task of the same priority first.
    var headSortKey: Instant? {
        let filter = allTypesFilter
        return nextPriorityLevel(matching: filter).flatMap { level in
            levels[level].oldestTaskAge(matching: filter).map { sortKey($0, level) }
        }
    }

    var head: Item? { nextItem(matching: allTypesFilter) }

    func nextItem(matching filter: Filter) -> Item? {
        itemWithType(nextPriorityLevel(matching: filter).flatMap { levels[$0].nextItem(matching: filter) })
    }

    /// Returns the first item with the same type, priority, queue and fairness key, regardless of turns.
    func firstItem(inSameFlowAs other: Item) -> Item? {
        itemWithType(
            types[other.type].flatMap {
                levels[Int(other.priority.rawValue) - 1].firstItem(inSameFlowAs: other, kind: $0.kind)
            })
    }

    /// Removes and returns the next item that matches `filter`. A nil filter matches all items.
    mutating func popHead(_ filter: Filter? = nil) -> Item? {
        let filter = filter ?? allTypesFilter
        guard let level = nextPriorityLevel(matching: filter) else { return nil }
        // Keep these as two statements, because a single expression would copy the whole queue.
        let found = levels[level].popHead(filter)
        guard let item = itemWithType(found) else { return nil }
        _ = adjustCount(-1, of: item.type)
        return item
    }

    /// Returns up to `limit` items in the order in which they would be popped if no more were added. Works on a copy of
    /// the queue.
    func peekItems(limit: Int, matching filter: Filter? = nil, until isLast: (Item) -> Bool = { _ in false }) -> [Item]
    {
        var remaining = self
        var items: [Item] = []
        while items.count < limit, let item = remaining.popHead(filter), !isLast(item) { items.append(item) }
        return items
    }

    /// Returns up to `limit` items that would start before `item` if no more were added.
    func itemsAhead(of item: Item, limit: Int, _ filter: Filter? = nil) -> [Item] {
        peekItems(limit: limit, matching: filter) { $0.id == item.id && $0.ticket == item.ticket }
    }

    /// Returns when the queue's oldest item was enqueued.
    func oldestEnqueueTime(inQueue queue: String) -> Instant? {
        levels.lazy.compactMap { $0.oldestEnqueueTime(inQueue: queue) }.min()
    }
}

extension FairScheduler {
    /// The virtual time that one task costs a queue of weight 1.
    static let unitCost: Int64 = 1_000_000
}

extension Limits {
    /// The waiting time that outweighs one priority level.
    public static let agingWeight = Duration.seconds(30)
}
