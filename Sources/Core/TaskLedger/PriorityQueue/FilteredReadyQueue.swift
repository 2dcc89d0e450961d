import ApusPrimitives

/// A `ReadyQueue` with filters for this node's slots, for thieves and for workers. All consumers share one order, and
/// each gets the best task that it can run.
///
/// Tasks that this node cannot run, or whose type is blocked (`TypeGates`), do not delay other tasks.
struct FilteredReadyQueue: Sendable {
    typealias Item = ReadyQueue.Item

    /// The task types and queues that a worker accepts.
    struct WorkerFilter: Sendable {
        var types: Set<String>  // Bound: `Limits.workerTypes`.
        /// The accepted queues. Empty means all.
        var queues: [String]
        fileprivate var cachedFilter: (ReadyQueue.Filter, at: Int)?

        init(types: Set<String>, queues: [String] = []) {
            self.types = types
            self.queues = queues
        }
    }

    private var all = ReadyQueue()
    /// The task types that this node runs. Nil means all.
    private let servedTypes: Set<String>?  // Bound: one entry per handler.
    /// The queues whose tasks this node runs. Nil means all.
    private let servedQueues: [String]?
    /// The types that may not start at the moment.
    private var blockedTypes: Set<String> = []  // Bound: one entry per configured task type.
    /// A counter that increases whenever the set of startable types changes, which invalidates cached filters.
    private var typesVersion = 0

    /// Creates an empty queue for a node that runs `types` (nil means all) from `queues` (empty means all).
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

    /// Returns the queues in which tasks of a type wait, sorted by name.
    func queues(containingType type: String) -> [String] { all.queues(containingType: type).sorted() }

    func taskCountsByType(inQueue queue: String) -> [(type: String, count: Int)] {
        all.taskCountsByType(inQueue: queue)
    }

    var count: Int { all.count }
    /// The number of tasks whose type cannot start on this node.
    var nonLocalCount: Int { all.types.reduce(0) { $0 + (isStartable($1.key) ? 0 : $1.value.count) } }

    private mutating func mutateQueue<Value>(_ change: (inout ReadyQueue) -> Value) -> Value {
        let before = all.types.count
        let value = change(&all)
        if all.types.count != before { typesVersion += 1 }
        return value
    }

    mutating func insert(_ item: Item) { mutateQueue { $0.insert(item) } }
    mutating func remove(_ item: Item) { mutateQueue { $0.remove(item) } }
    /// Reinserts unused items, which must be in the order in which they were popped.
    mutating func putBack(_ items: some BidirectionalCollection<Item>) { mutateQueue { $0.putBack(items) } }
    mutating func removeAll(of ledger: LedgerID) { mutateQueue { $0.removeAll(of: ledger) } }
    mutating func setFenced(_ isFenced: Bool, _ ledger: LedgerID) { all.setFenced(isFenced, ledger) }
    func isBlocked(_ queue: String) -> Bool { all.isBlocked(queue) }
    mutating func setBlocked(_ isBlocked: Bool, _ queue: String) { all.setBlocked(isBlocked, queue) }
    mutating func setShare(_ share: UInt16?, of queue: String) { all.setShare(share, of: queue) }

    // MARK: Tasks for this node

    private var localFilter: ReadyQueue.Filter { localTypesFilter(in: servedQueues) }

    private func localTypesFilter(in queues: [String]?) -> ReadyQueue.Filter {
        return servedTypes.map { all.makeFilter(of: $0, in: queues, where: isStartable) }
            ?? all.makeFilter(in: queues, where: isStartable)
    }

    var head: Item? { all.nextItem(matching: localFilter) }

    mutating func popHead() -> Item? {
        let filter = localFilter
        return mutateQueue { $0.popHead(filter) }
    }

    // MARK: Tasks for other executors

    /// Removes and returns the best task of a type that this node runs, even from a queue that it does not serve.
    ///
    /// - Parameter queues: The queues to consider. Empty means all.
    mutating func popTaskOfLocalType(in queues: [String]) -> Item? {
        let filter = localTypesFilter(in: queues.isEmpty ? nil : queues)
        return mutateQueue { $0.popHead(filter) }
    }

    /// Removes and returns the best task of a type that this node does not run and that `serves` accepts.
    mutating func popTaskOfNonLocalType(in queues: [String], where serves: (String) -> Bool) -> Item? {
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

    /// Removes and returns the best task for a worker.
    mutating func pop(_ wanted: inout WorkerFilter) -> Item? {
        let filter = resolvedFilter(wanted)
        wanted.cachedFilter = (filter, typesVersion)
        return mutateQueue { $0.popHead(filter) }
    }

    /// Removes a specific item for a worker, out of order.
    ///
    /// - Returns: False if the task may not start, or if the worker does not accept it.
    mutating func takeOutOfOrder(_ item: Item, for wanted: inout WorkerFilter) -> Bool {
        guard wanted.types.contains(item.type), wanted.queues.isEmpty || wanted.queues.contains(item.queue),
            !blockedTypes.contains(item.type)
        else { return false }
        let filter = resolvedFilter(wanted)
        wanted.cachedFilter = (filter, typesVersion)
        return mutateQueue { $0.takeOutOfOrder(item, for: filter) }
    }

    func firstItem(inSameFlowAs item: Item) -> Item? { all.firstItem(inSameFlowAs: item) }
    func sortKey(of item: Item) -> Instant { all.sortKey(of: item) }

    func nextItem(matching wanted: WorkerFilter) -> Item? { all.nextItem(matching: resolvedFilter(wanted)) }

    /// Returns up to `limit` items that a worker would get next, without removing them.
    func peekItems(limit: Int, matching wanted: WorkerFilter) -> [Item] {
        all.peekItems(limit: limit, matching: resolvedFilter(wanted))
    }

    /// Returns whether a task of one of these types could start.
    func hasStartableTask(_ types: Set<String>) -> Bool {
        all.nextItem(matching: resolvedFilter(WorkerFilter(types: types))) != nil
    }

    // MARK: All tasks

    /// The highest priority among the next startable tasks of all types, including types that only other nodes can run.
    var bestPriority: Priority? {
        all.types.keys.compactMap { type in
            blockedTypes.contains(type) ? nil : all.nextItem(matching: all.makeFilter(of: [type]))?.priority
        }.max()
    }

    /// Returns up to `limit` items that start before `item`. Considers all tasks that this node can run if it can run
    /// `item`, and otherwise only the item's queue or type.
    func itemsAhead(of item: Item, limit: Int) -> [Item] {
        let alike = localTypesFilter(in: servesLocally(queue: item.queue) ? servedQueues : [item.queue])
        return all.itemsAhead(of: item, limit: limit, isStartable(item.type) ? alike : all.makeFilter(of: [item.type]))
    }

    func oldestEnqueueTime(inQueue queue: String) -> Instant? { all.oldestEnqueueTime(inQueue: queue) }
}
