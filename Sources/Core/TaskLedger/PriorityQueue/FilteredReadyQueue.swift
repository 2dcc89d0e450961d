import ApusPrimitives

/// A `ReadyQueue` with filters for its three kinds of consumers: this node's slots, other nodes that steal tasks, and
/// workers. All consumers share one order, and each gets the first task that it can run.
///
/// Tasks that this node cannot run, or whose type is blocked (`TypeGates`), do not delay other tasks.
struct FilteredReadyQueue: Sendable {
    typealias Item = ReadyQueue.Item

    /// The task types and queues that a worker accepts. Using a filter takes constant time if its sets are copies of
    /// those in the worker's previous filter.
    struct WorkerFilter: Sendable {
        var types: NameSet
        /// The queues that the worker accepts. Empty means all queues.
        var queues: NameSet = []
    }

    private var all = ReadyQueue()
    /// The task types that this node runs. Nil means all types.
    private var servedTypes: NameSet?
    /// The queues whose tasks this node runs. Empty means all queues.
    private let servedQueues: NameSet
    private var localConsumer: TypeGroups.Consumer
    /// The consumer of the types that this node runs in any queue. Nil if it serves all queues.
    private var internalConsumer: TypeGroups.Consumer?
    private var arrivals = ReadyArrivals()

    /// Creates an empty ready queue for a node that runs the task types `types` (nil means all types) from `queues`
    /// (empty means all queues).
    init(serving types: Set<String>?, in queues: [String] = []) {
        servedTypes = types.map { NameSet($0) }
        servedQueues = NameSet(queues)
        if let servedTypes {
            localConsumer = all.registerConsumer(ofTypes: servedTypes, isPermanent: true)
        } else {
            localConsumer = TypeGroups.consumerOfAllTypes
        }
        all.registerQueues(servedQueues, isPermanent: true)
        guard !queues.isEmpty else { return }
        let internalTypes = NameSet(TaskSpec.typesRunInAnyQueue.filter(servesTypeLocally))
        internalConsumer = all.registerConsumer(ofTypes: internalTypes, isPermanent: true)
    }

    /// Changes the task types that this node runs.
    mutating func serveLocally(_ types: NameSet) {
        guard types != servedTypes else { return }
        if let servedTypes { _ = all.registerConsumer(ofTypes: servedTypes, isPermanent: false) }
        servedTypes = types
        localConsumer = all.registerConsumer(ofTypes: types, isPermanent: true)
    }

    func servesLocally(queue: String) -> Bool { servedQueues.isEmpty || servedQueues.contains(queue) }

    func servesTypeLocally(_ type: String) -> Bool { servedTypes?.contains(type) ?? true }

    mutating func setBlocked(_ isBlocked: Bool, taskType type: String) {
        if !isBlocked, all.types.isBlocked(type) { arrivals.record(queue: nil, type: type) }
        all.setBlocked(isBlocked, taskType: type)
    }

    /// Returns the names of the queues that have ready tasks of `type`, sorted by name.
    func queues(containingType type: String) -> [String] { all.queues(containingType: type).indexSorted() }

    func taskCountsByType(inQueue queue: String) -> [(type: String, count: Int)] {
        all.taskCountsByType(inQueue: queue)
    }

    /// Returns whether any ready task has one of these types, even if it may not start now.
    mutating func containsTask(ofTypes types: NameSet) -> Bool {
        let consumer = all.registerConsumer(ofTypes: types)
        return all.types.hasTask(for: consumer)
    }

    var count: Int { all.count }
    /// The number of ready tasks that this node cannot start because of their task type.
    var nonLocalCount: Int { all.count - all.types.unblockedTaskCount(of: localConsumer) }

    mutating func takeArrivals() -> ReadyArrivals { exchange(&arrivals, with: ReadyArrivals()) }

    mutating func insert(_ item: Item) {
        arrivals.record(queue: item.queue, type: item.type)
        all.insert(item)
    }

    mutating func remove(_ item: Item) { all.remove(item) }
    /// Reinserts tasks that were popped but not started. `items` must be in the order in which they were popped.
    mutating func putBack(_ items: some BidirectionalCollection<Item>) {
        for item in items { arrivals.record(queue: item.queue, type: item.type) }
        all.putBack(items)
    }

    mutating func removeAll(of ledger: LedgerID) { all.removeAll(of: ledger) }
    mutating func setFenced(_ isFenced: Bool, ledger: LedgerID) {
        if !isFenced { arrivals.record(queue: nil, type: nil) }
        all.setFenced(isFenced, ledger: ledger)
    }

    func isBlocked(queue: String) -> Bool { all.isBlocked(queue: queue) }
    mutating func setBlocked(_ isBlocked: Bool, queue: String) {
        if !isBlocked { arrivals.record(queue: queue, type: nil) }
        all.setBlocked(isBlocked, queue: queue)
    }

    mutating func setSchedulingWeight(_ weight: UInt16?, ofQueue queue: String) {
        all.setSchedulingWeight(weight, ofQueue: queue)
    }

    // MARK: Tasks for this node

    private var localFilter: ReadyQueue.Filter {
        let served = all.filter(of: localConsumer, inQueues: servedQueues)
        guard let anyQueue = internalConsumer.map({ all.filter(of: $0) }), let next = all.nextItem(matching: anyQueue)
        else { return served }
        return all.nextItem(matching: served).map { sortKey(of: $0) <= sortKey(of: next) } == true ? served : anyQueue
    }

    var head: Item? { all.nextItem(matching: localFilter) }

    mutating func popNextLocalTask() -> Item? { all.popNextItem(matching: localFilter) }

    // MARK: Tasks for other executors

    /// Removes and returns the next task of a type that this node runs, even if this node does not serve the task's
    /// queue. Returns nil if there is no such task.
    ///
    /// - Parameter queues: The queues to consider. Empty means all queues.
    mutating func popTaskOfLocalType(inQueues queues: NameSet) -> Item? {
        all.registerQueues(queues)
        return all.popNextItem(matching: all.filter(of: localConsumer, inQueues: queues))
    }

    /// Removes and returns the next task whose type is one of `types` (nil means all types) and does not run on this
    /// node. Returns nil if there is no such task.
    mutating func popTaskOfNonLocalType(among types: NameSet?, inQueues queues: NameSet) -> Item? {
        var filter =
            types.map { all.makeFilter(ofTypes: $0, inQueues: queues) }
            ?? all.filter(of: TypeGroups.consumerOfAllTypes, inQueues: queues)
        filter.groups.removeAll(where: all.types.startableGroups(of: localConsumer).containsInAscendingOrder)
        return all.popNextItem(matching: filter)
    }

    /// Removes and returns the next task that matches a worker's filter, or nil if no task matches.
    mutating func popNextTask(matching worker: WorkerFilter) -> Item? {
        let filter = all.makeFilter(ofTypes: worker.types, inQueues: worker.queues)
        return all.popNextItem(matching: filter)
    }

    /// Removes a specific task for a worker, regardless of the task's position in the queue.
    ///
    /// - Returns: False if the task is not in the queue, may not start, or does not match the worker's filter.
    mutating func tryRemoveOutOfOrder(_ item: Item, matching worker: WorkerFilter) -> Bool {
        guard worker.types.contains(item.type), worker.queues.isEmpty || worker.queues.contains(item.queue) else {
            return false
        }
        let filter = all.makeFilter(ofTypes: worker.types, inQueues: worker.queues)
        return all.tryRemoveOutOfOrder(item, for: filter)
    }

    func oldestItem(inSameFairnessFlowAs item: Item) -> Item? { all.oldestItem(inSameFairnessFlowAs: item) }
    func sortKey(of item: Item) -> Instant { all.sortKey(of: item) }

    /// Returns whether a worker could take a task now. The cost grows with the number of types in the filter, unless
    /// the filter was recently passed to a mutating method. Use `nextItem` for a question that recurs in every turn.
    func hasStartableTask(matching worker: WorkerFilter) -> Bool {
        all.hasStartableTask(ofTypes: worker.types, inQueues: worker.queues)
    }

    mutating func nextItem(matching worker: WorkerFilter) -> Item? {
        let filter = all.makeFilter(ofTypes: worker.types, inQueues: worker.queues)
        return all.nextItem(matching: filter)
    }

    mutating func hasNextItem(matching worker: WorkerFilter) -> Bool {
        let filter = all.makeFilter(ofTypes: worker.types, inQueues: worker.queues)
        return all.nextLevel(matching: filter) != nil
    }

    /// Returns up to `limit` items that a worker would get next, without removing them.
    mutating func peekItems(limit: Int, matching worker: WorkerFilter) -> [Item] {
        let filter = all.makeFilter(ofTypes: worker.types, inQueues: worker.queues)
        return all.peekItems(limit: limit, matching: filter)
    }

    // MARK: All tasks

    /// The highest priority among the tasks that are next in line for any consumer. Types that only other nodes can run
    /// are included. Nil if no task can start.
    var bestPriority: Priority? { all.bestPriority }

    /// Returns the ready tasks that will start before `item` and compete with it for a slot.
    ///
    /// If this node can run `item`, those are the tasks that this node can run, or those in the same queue if it does
    /// not serve that queue. Otherwise they are the tasks with a type that the same consumers accept, or with the same
    /// type if no consumer has asked for it.
    ///
    /// - Returns: The tasks that were found among the first `limit` candidates, and whether there may be more.
    func itemsAhead(of item: Item, limit: Int) -> (items: [Item], isMore: Bool) {
        guard let type = all.types.type(named: item.type) else { return ([], false) }
        let isLocal = !all.types.isBlocked(item.type) && servesTypeLocally(item.type)
        let filter =
            isLocal
            ? all.filter(of: localConsumer, inQueues: servesLocally(queue: item.queue) ? servedQueues : [item.queue])
            : ReadyQueue.Filter(groups: [all.types.group(of: type)])
        let candidates = all.itemsAhead(of: item, limit: limit, matching: filter)
        // All types that no consumer has named share one group, although different nodes may run them.
        let items =
            isLocal || all.types.isNamedByConsumer(type) ? candidates : candidates.filter { $0.type == item.type }
        return (items, candidates.count == limit)
    }

    func oldestEnqueueTime(inQueue queue: String) -> Instant? { all.oldestEnqueueTime(inQueue: queue) }
}
