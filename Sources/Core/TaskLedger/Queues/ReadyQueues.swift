import ApusPrimitives

/// The tasks that could start now, at this node or elsewhere, in one order: whoever takes some types of them gets the best of these.
///
/// What this node does not serve, or what may not start (`TypeGates`), holds up nothing.
struct ReadyQueues: Sendable {
    typealias Item = ReadyQueue.Item

    /// What a worker takes.
    struct Wanted: Sendable {
        var types: Set<String>  // Bound: `Limits.workerTypes`.
        /// None: of all.
        var queues: [String]
        fileprivate var choice: (ReadyQueue.Choice, at: Int)?

        init(types: Set<String>, queues: [String] = []) {
            self.types = types
            self.queues = queues
        }
    }

    private var all = ReadyQueue()
    /// Nil: all.
    private let served: Set<String>?  // Bound: handlers.
    /// Of which this node runs tasks; nil: all.
    private let ownQueues: [String]?
    /// Types of which nothing starts at the moment.
    private var closed: Set<String> = []  // Bound: settings.
    /// How often the types changed of which something may start.
    private var changes = 0

    /// - Parameter queues: none: all.
    init(serving types: Set<String>?, in queues: [String] = []) {
        served = types
        ownQueues = queues.isEmpty ? nil : queues
    }

    func isOwn(queue: String) -> Bool { ownQueues?.contains(queue) ?? true }

    func isOwn(_ type: String) -> Bool {
        return served?.contains(type) ?? true
    }

    private func isStartable(_ type: String) -> Bool { isOwn(type) && !closed.contains(type) }

    mutating func setClosed(_ isClosed: Bool, _ type: String) {
        guard isClosed != closed.contains(type) else { return }
        if isClosed { closed.insert(type) } else { closed.remove(type) }
        changes += 1
    }

    /// Queues in which tasks of a type wait, ascending.
    func queues(of type: String) -> [String] { all.queues(of: type).sorted() }

    func counts(in queue: String) -> [(type: String, count: Int)] { all.counts(in: queue) }

    var count: Int { all.count }
    /// Those that cannot start here.
    var othersCount: Int { all.types.reduce(0) { $0 + (isStartable($1.key) ? 0 : $1.value.count) } }

    private mutating func change<Value>(_ change: (inout ReadyQueue) -> Value) -> Value {
        let before = all.types.count
        let value = change(&all)
        if all.types.count != before { changes += 1 }
        return value
    }

    mutating func insert(_ item: Item) { change { $0.insert(item) } }
    mutating func remove(_ item: Item) { change { $0.remove(item) } }
    /// In the order in which they were taken.
    mutating func putBack(_ items: some BidirectionalCollection<Item>) { change { $0.putBack(items) } }
    mutating func removeAll(of ledger: LedgerID) { change { $0.removeAll(of: ledger) } }
    mutating func setHeld(_ isHeld: Bool, _ ledger: LedgerID) { all.setHeld(isHeld, ledger) }
    func isBlocked(_ queue: String) -> Bool { all.isBlocked(queue) }
    mutating func setBlocked(_ isBlocked: Bool, _ queue: String) { all.setBlocked(isBlocked, queue) }
    mutating func setShare(_ share: UInt16?, of queue: String) { all.setShare(share, of: queue) }

    // MARK: What this node can run

    private var own: ReadyQueue.Choice { ownTypes(in: ownQueues) }

    private func ownTypes(in queues: [String]?) -> ReadyQueue.Choice {
        return served.map { all.choice(of: $0, in: queues, where: isStartable) }
            ?? all.choice(in: queues, where: isStartable)
    }

    var head: Item? { all.head(own) }

    mutating func popHead() -> Item? {
        let choice = own
        return change { $0.popHead(choice) }
    }

    // MARK: What others can run

    /// The best of the types that this node serves, whichever queues it takes itself.
    ///
    /// - Parameter queues: none: all.
    mutating func popOwnType(in queues: [String]) -> Item? {
        let choice = ownTypes(in: queues.isEmpty ? nil : queues)
        return change { $0.popHead(choice) }
    }

    /// The best of the types that this node does not serve, and `serves` allows.
    mutating func popOther(in queues: [String], where serves: (String) -> Bool) -> Item? {
        let choice = all.choice(in: queues.isEmpty ? nil : queues) { !isOwn($0) && !closed.contains($0) && serves($0) }
        return change { $0.popHead(choice) }
    }

    private func choice(_ wanted: Wanted) -> ReadyQueue.Choice {
        if let (choice, at) = wanted.choice, at == changes { return choice }
        return all.choice(of: wanted.types, in: wanted.queues.isEmpty ? nil : wanted.queues) { !closed.contains($0) }
    }

    /// The best for a worker.
    mutating func pop(_ wanted: inout Wanted) -> Item? {
        let choice = choice(wanted)
        wanted.choice = (choice, changes)
        return change { $0.popHead(choice) }
    }

    /// Takes one of them out of its turn.
    ///
    /// - Returns: false: it may not start, or the worker does not serve it.
    mutating func take(_ item: Item, _ wanted: inout Wanted) -> Bool {
        guard wanted.types.contains(item.type), wanted.queues.isEmpty || wanted.queues.contains(item.queue),
            !closed.contains(item.type)
        else { return false }
        let choice = choice(wanted)
        wanted.choice = (choice, changes)
        return change { $0.take(item, choice) }
    }

    func head(like item: Item) -> Item? { all.head(like: item) }
    func key(of item: Item) -> Instant { all.key(of: item) }

    func head(_ wanted: Wanted) -> Item? { all.head(choice(wanted)) }

    /// What a worker would get next.
    func next(_ limit: Int, _ wanted: Wanted) -> [Item] { all.next(limit, choice(wanted)) }

    /// Whether some of these types may have a task that could start.
    func mayHave(_ types: Set<String>) -> Bool { all.head(choice(Wanted(types: types))) != nil }

    // MARK: All

    /// The priority of the best that may start, no matter which node can run it.
    var bestPriority: Priority? {
        all.types.keys.compactMap { type in
            closed.contains(type) ? nil : all.head(all.choice(of: [type]))?.priority
        }.max()
    }

    /// Of what this node can run if it can run the item; else of its queue, or of its type.
    func itemsAhead(of item: Item, limit: Int) -> [Item] {
        let alike = ownTypes(in: isOwn(queue: item.queue) ? ownQueues : [item.queue])
        return all.itemsAhead(of: item, limit: limit, isStartable(item.type) ? alike : all.choice(of: [item.type]))
    }

    func oldest(of queue: String) -> Instant? { all.oldest(of: queue) }
}
