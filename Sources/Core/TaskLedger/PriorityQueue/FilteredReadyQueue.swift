import ApusPrimitives

/// The tasks that could start now, at this node or elsewhere, in one order: whoever takes some types of them gets the best of these.
///
/// What this node does not serve, or what may not start (`TypeGates`), holds up nothing.
struct FilteredReadyQueue: Sendable {
    typealias Item = ReadyQueue.Item

    /// What a worker takes.
    struct WorkerFilter: Sendable {
        var types: Set<String>  // Bound: `Limits.workerTypes`.
        /// None: of all.
        var queues: [String]
        fileprivate var cachedFilter: (ReadyQueue.Filter, at: Int)?

        init(types: Set<String>, queues: [String] = []) {
            self.types = types
            self.queues = queues
        }
    }

    private var all = ReadyQueue()
    /// Nil: all.
    private let servedTypes: Set<String>?  // Bound: handlers.
    /// Of which this node runs tasks; nil: all.
    private let servedQueues: [String]?
    /// Types of which nothing starts at the moment.
    private var blockedTypes: Set<String> = []  // Bound: settings.
    /// How often the types changed of which something may start.
    private var typesVersion = 0

    /// - Parameter queues: none: all.
    init(serving types: Set<String>?, in queues: [String] = []) {
        servedTypes = types
        servedQueues = queues.isEmpty ? nil : queues
    }

    func servesLocally(queue: String) -> Bool { servedQueues?.contains(queue) ?? true }

    func servesTypeLocally(_ type: String) -> Bool {
        return servedTypes?.contains(type) ?? true
    }

    private func isStartable(_ type: String) -> Bool { servesTypeLocally(type) && !blockedTypes.contains(type) }

    mutating func setTypeBlocked(_ isBlocked: Bool, _ type: String) {
        guard isBlocked != blockedTypes.contains(type) else { return }
        if isBlocked { blockedTypes.insert(type) } else { blockedTypes.remove(type) }
        typesVersion += 1
    }

    /// Queues in which tasks of a type wait, ascending.
    func queues(of type: String) -> [String] { all.queues(of: type).sorted() }

    func counts(in queue: String) -> [(type: String, count: Int)] { all.counts(in: queue) }

    var count: Int { all.count }
    /// Those that cannot start here.
    var nonLocalCount: Int { all.types.reduce(0) { $0 + (isStartable($1.key) ? 0 : $1.value.count) } }

    private mutating func mutateQueue<Value>(_ change: (inout ReadyQueue) -> Value) -> Value {
        let before = all.types.count
        let value = change(&all)
        if all.types.count != before { typesVersion += 1 }
        return value
    }

    mutating func insert(_ item: Item) { mutateQueue { $0.insert(item) } }
    mutating func remove(_ item: Item) { mutateQueue { $0.remove(item) } }
    /// In the order in which they were taken.
    mutating func putBack(_ items: some BidirectionalCollection<Item>) { mutateQueue { $0.putBack(items) } }
    mutating func removeAll(of ledger: LedgerID) { mutateQueue { $0.removeAll(of: ledger) } }
    mutating func setFenced(_ isFenced: Bool, _ ledger: LedgerID) { all.setFenced(isFenced, ledger) }
    func isBlocked(_ queue: String) -> Bool { all.isBlocked(queue) }
    mutating func setBlocked(_ isBlocked: Bool, _ queue: String) { all.setBlocked(isBlocked, queue) }
    mutating func setShare(_ share: UInt16?, of queue: String) { all.setShare(share, of: queue) }

    // MARK: What this node can run

    private var localFilter: ReadyQueue.Filter { localTypesFilter(in: servedQueues) }

    private func localTypesFilter(in queues: [String]?) -> ReadyQueue.Filter {
        return servedTypes.map { all.makeFilter(of: $0, in: queues, where: isStartable) }
            ?? all.makeFilter(in: queues, where: isStartable)
    }

    var head: Item? { all.head(localFilter) }

    mutating func popHead() -> Item? {
        let filter = localFilter
        return mutateQueue { $0.popHead(filter) }
    }

    // MARK: What others can run

    /// The best of the types that this node serves, whichever queues it takes itself.
    ///
    /// - Parameter queues: none: all.
    mutating func popLocalType(in queues: [String]) -> Item? {
        let filter = localTypesFilter(in: queues.isEmpty ? nil : queues)
        return mutateQueue { $0.popHead(filter) }
    }

    /// The best of the types that this node does not serve, and `serves` allows.
    mutating func popNonLocalType(in queues: [String], where serves: (String) -> Bool) -> Item? {
        let filter = all.makeFilter(in: queues.isEmpty ? nil : queues) {
            !servesTypeLocally($0) && !blockedTypes.contains($0) && serves($0)
        }
        return mutateQueue { $0.popHead(filter) }
    }

    private func resolvedFilter(_ wanted: WorkerFilter) -> ReadyQueue.Filter {
        if let (filter, at) = wanted.cachedFilter, at == typesVersion { return filter }
        return all.makeFilter(of: wanted.types, in: wanted.queues.isEmpty ? nil : wanted.queues) {
            !blockedTypes.contains($0)
        }
    }

    /// The best for a worker.
    mutating func pop(_ wanted: inout WorkerFilter) -> Item? {
        let filter = resolvedFilter(wanted)
        wanted.cachedFilter = (filter, typesVersion)
        return mutateQueue { $0.popHead(filter) }
    }

    /// Takes one of them out of its turn.
    ///
    /// - Returns: false: it may not start, or the worker does not serve it.
    mutating func take(_ item: Item, _ wanted: inout WorkerFilter) -> Bool {
        guard wanted.types.contains(item.type), wanted.queues.isEmpty || wanted.queues.contains(item.queue),
            !blockedTypes.contains(item.type)
        else { return false }
        let filter = resolvedFilter(wanted)
        wanted.cachedFilter = (filter, typesVersion)
        return mutateQueue { $0.take(item, filter) }
    }

    func head(like item: Item) -> Item? { all.head(like: item) }
    func sortKey(of item: Item) -> Instant { all.sortKey(of: item) }

    func head(_ wanted: WorkerFilter) -> Item? { all.head(resolvedFilter(wanted)) }

    /// What a worker would get next.
    func peek(_ limit: Int, _ wanted: WorkerFilter) -> [Item] { all.peek(limit, resolvedFilter(wanted)) }

    /// Whether some of these types may have a task that could start.
    func hasStartableTask(_ types: Set<String>) -> Bool { all.head(resolvedFilter(WorkerFilter(types: types))) != nil }

    // MARK: All

    /// The priority of the best that may start, no matter which node can run it.
    var bestPriority: Priority? {
        all.types.keys.compactMap { type in
            blockedTypes.contains(type) ? nil : all.head(all.makeFilter(of: [type]))?.priority
        }.max()
    }

    /// Of what this node can run if it can run the item; else of its queue, or of its type.
    func itemsAhead(of item: Item, limit: Int) -> [Item] {
        let alike = localTypesFilter(in: servesLocally(queue: item.queue) ? servedQueues : [item.queue])
        return all.itemsAhead(of: item, limit: limit, isStartable(item.type) ? alike : all.makeFilter(of: [item.type]))
    }

    func oldest(of queue: String) -> Instant? { all.oldest(of: queue) }
}
