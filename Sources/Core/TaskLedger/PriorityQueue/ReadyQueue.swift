public import ApusPrimitives

/// The tasks that could start now, the best one first.
///
/// Between priorities the static key `enqueuedAt - weight x (priority - 1)` of a priority's oldest task decides, smaller
/// first: priorities age linearly without ever being sorted anew. A priority is served before another one only by tasks
/// that came at most `weight` per level of difference later, so at most 9 x weight, and nothing starves.
///
/// Within one priority the queues take turns by their weights, and within a queue its fairness keys (tasks without one are
/// one of them), each as `Rota` says: a key that floods holds nobody back but itself. Within a key tasks start as they came,
/// and those that come back by the time that they always had.
///
/// A queue that is *blocked* (paused, or at one of its limits) keeps its tasks, and neither its turns nor their age count.
///
/// An item whose task is not ready any more, though nobody took it, has to be removed: what is here has turns and an age.
///
/// Whoever takes tasks may take some types and queues only (`Choice`). Nothing else is looked at then.
///
/// Every step takes O(log n) of the queues, keys and tasks, times the types that are taken. But the leaving of a ledger looks at all keys.
struct ReadyQueue: Sendable {
    /// Tells the times apart that one task was enqueued.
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
        /// Of fairness; empty: none.
        var fairnessKey = ""
        /// Of the task.
        var type = ""

        static func < (a: Item, b: Item) -> Bool { (a.enqueuedAt, a.id) < (b.enqueuedAt, b.id) }
    }

    /// A type of tasks. A number is never used again.
    typealias Kind = Int

    /// What somebody takes.
    struct Filter: Sendable {
        /// Ascending.
        fileprivate(set) var kinds: [Kind]
        /// Nil: all.
        var queues: [String]?
    }

    private var levels = (1...10).compactMap { Priority($0) }.map { PriorityLevel(priority: $0) }
    private let weight: Duration
    private var blocked: Set<String> = []  // Bound: settings.
    private var fencedLedgers: Set<LedgerID> = []  // Bound: ledgers of the view.
    private var shares: [String: UInt16] = [:]  // Bound: settings.
    /// Tasks that are ready, those of blocked queues and of ledgers that rest too.
    private(set) var count = 0
    /// Types of ready tasks, and how many there are.
    private(set) var types: [String: (kind: Kind, count: Int)] = [:]  // Bound: types of ready tasks.
    private var names: [Kind: String] = [:]  // Bound: `types`.
    private var lastKind = 0

    /// - Parameter weight: how much waiting outweighs one level of priority.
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

    /// Holds until a type has its first or its last task.
    func makeFilter(in queues: [String]? = nil, where isIncluded: (String) -> Bool) -> Filter {
        Filter(kinds: names.filter { isIncluded($0.value) }.keys.sorted(), queues: queues)
    }

    /// The same, of a few types.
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

    /// Puts back what was taken and not used: these come before all others of their keys, in the order given, and it is their
    /// keys' and queues' turn again.
    mutating func putBack(_ items: some BidirectionalCollection<Item>) {
        for item in items.reversed() {
            let kind = adjustCount(1, of: item.type)
            levels[Int(item.priority.rawValue) - 1].putBack(item, kind, queueState(of: item.queue))
        }
    }

    /// The task of an item that is in the queue is not ready any more.
    mutating func remove(_ item: Item) {
        _ = remove(item, for: nil)
    }

    /// Takes an item out of its turn, which is used up all the same.
    ///
    /// - Returns: false: it is not there, or its queue is blocked.
    mutating func take(_ item: Item, _ filter: Filter) -> Bool {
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

    /// The tasks of a ledger that rests are here, and neither start nor count.
    mutating func setFenced(_ isFenced: Bool, _ ledger: LedgerID) {
        if isFenced { fencedLedgers.insert(ledger) } else { fencedLedgers.remove(ledger) }
        for level in levels.indices { levels[level].setFenced(isFenced, ledger, blocked) }
    }

    private func queueState(of queue: String, in ledger: LedgerID? = nil) -> QueueState {
        QueueState(
            isBlocked: blocked.contains(queue), isFenced: ledger.map(fencedLedgers.contains) ?? false,
            cost: cost(of: queue))
    }

    private func cost(of queue: String) -> Int64 { FairScheduler.unitCost / Int64(max(1, shares[queue] ?? 1)) }

    // MARK: Queues

    /// The tasks of a queue, ascending by type.
    func counts(in queue: String) -> [(type: String, count: Int)] {
        let counts = levels.reduce(into: [Kind: Int]()) { $0.merge($1.counts(in: queue), uniquingKeysWith: +) }
        return counts.compactMap { kind, count in names[kind].map { ($0, count) } }.sorted { $0.type < $1.type }
    }

    /// Those with tasks of a type that may start but for what blocks the queue.
    func queues(of type: String) -> Set<String> {
        guard let kind = types[type]?.kind else { return [] }
        return levels.reduce(into: []) { $0.formUnion($1.queues(of: kind)) }
    }

    func isBlocked(_ queue: String) -> Bool { blocked.contains(queue) }

    mutating func setBlocked(_ isBlocked: Bool, _ queue: String) {
        guard isBlocked != blocked.contains(queue) else { return }
        if isBlocked { blocked.insert(queue) } else { blocked.remove(queue) }
        for level in levels.indices { levels[level].setQueueState(queueState(of: queue), queue) }
    }

    /// Its share of the starts, compared with those of other queues; nil: 1.
    mutating func setShare(_ share: UInt16?, of queue: String) {
        guard shares[queue] != share else { return }
        shares[queue] = share
        for level in levels.indices { levels[level].setQueueState(queueState(of: queue), queue) }
    }

    // MARK: The best item

    private func sortKey(_ age: FairScheduler.Age, _ level: Int) -> Instant { age.enqueuedAt - weight * level }

    private func bestLevel(_ filter: Filter) -> Int? {
        var best: (level: Int, key: Instant)?
        for level in levels.indices.reversed() where !levels[level].isEmpty {
            guard let oldest = levels[level].oldest(filter) else { continue }
            let key = sortKey(oldest, level)
            if let current = best, current.key <= key { continue }
            best = (level, key)
        }
        return best?.level
    }

    /// By which a task is compared with those of other priorities, smaller first.
    func sortKey(of item: Item) -> Instant { item.enqueuedAt - weight * Int(item.priority.rawValue - 1) }

    /// The key of the task whose age counts. Another one may be the next, whose turn it is.
    var headSortKey: Instant? {
        let filter = allTypesFilter
        return bestLevel(filter).flatMap { level in levels[level].oldest(filter).map { sortKey($0, level) } }
    }

    var head: Item? { head(allTypesFilter) }

    func head(_ filter: Filter) -> Item? { itemWithType(bestLevel(filter).flatMap { levels[$0].head(filter) }) }

    /// The first of the same type, priority, queue and key, whoever's turn it is.
    func head(like other: Item) -> Item? {
        itemWithType(types[other.type].flatMap { levels[Int(other.priority.rawValue) - 1].head(like: other, $0.kind) })
    }

    /// - Parameter choice: nil: all.
    mutating func popHead(_ filter: Filter? = nil) -> Item? {
        let filter = filter ?? allTypesFilter
        guard let level = bestLevel(filter) else { return nil }
        // Not in one expression: that would copy all that is here.
        let found = levels[level].popHead(filter)
        guard let item = itemWithType(found) else { return nil }
        _ = adjustCount(-1, of: item.type)
        return item
    }

    /// The next ones, in the order in which they are taken if nothing comes any more. It copies what it looks at.
    func peek(_ limit: Int, _ filter: Filter? = nil, until isLast: (Item) -> Bool = { _ in false }) -> [Item] {
        var remaining = self
        var items: [Item] = []
        while items.count < limit, let item = remaining.popHead(filter), !isLast(item) { items.append(item) }
        return items
    }

    /// Items that start before `item` would if nothing came any more, at most `limit`.
    func itemsAhead(of item: Item, limit: Int, _ filter: Filter? = nil) -> [Item] {
        peek(limit, filter) { $0.id == item.id && $0.ticket == item.ticket }
    }

    /// When the oldest item of a queue was enqueued.
    func oldest(of queue: String) -> Instant? { levels.lazy.compactMap { $0.oldest(of: queue) }.min() }
}

extension FairScheduler {
    /// What a task costs a queue of weight 1.
    static let unitCost: Int64 = 1_000_000
}

extension Limits {
    /// Waiting this long outweighs one level of priority.
    public static let agingWeight = Duration.seconds(30)
}
