import ApusPrimitives

/// A `ReadyQueue` with filters for its three kinds of consumers: this node's slots, other nodes that steal tasks, and
/// workers. All consumers share one order, and each gets the first task that it can run.
///
/// Tasks that this node cannot run, or whose type is blocked (`TypeGates`), do not delay other tasks.
struct FilteredReadyQueue: Sendable {
    typealias Item = ReadyQueue.Item

    /// The task types and queues that a worker accepts.
    struct WorkerFilter: Sendable {
        var types: Set<String>  // Bound: `Limits.workerTypes`.
        /// The queues that the worker accepts. Empty means all queues.
        var queues: [String]
        fileprivate var cachedFilter: (ReadyQueue.Filter, at: Int)?

        init(types: Set<String>, queues: [String] = []) {
            self.types = types
            self.queues = queues
        }
    }

    private var all = ReadyQueue()
    /// The task types that this node runs. Nil means all types.
    private let servedTypes: Set<String>?  // Bound: one entry per handler.
    /// The queues whose tasks this node runs. Nil means all queues.
    private let servedQueues: [String]?
    /// The task types that may not start now, because of a concurrency limit or a circuit breaker.
    private var blockedTypes: Set<String> = []  // Bound: one entry per configured task type.
    /// A counter that increases whenever the set of startable types changes, which invalidates cached filters.
    private var typesVersion = 0

    /// Creates an empty ready queue for a node that runs the task types `types` (nil means all types) from `queues`
    /// (empty means all queues).
    init(serving types: Set<String>?, in queues: [String] = []) {
        servedTypes = types
        servedQueues = queues.isEmpty ? nil : queues
    }

    func servesLocally(queue: String) -> Bool { servedQueues?.contains(queue) ?? true }

    func servesTypeLocally(_ type: String) -> Bool {
        return servedTypes?.contains(type) ?? true
    }

    private func canStartLocally(taskType type: String) -> Bool {
        servesTypeLocally(type) && !blockedTypes.contains(type)
    }

    mutating func setBlocked(_ isBlocked: Bool, taskType type: String) {
        guard isBlocked != blockedTypes.contains(type) else { return }
        if isBlocked { blockedTypes.insert(type) } else { blockedTypes.remove(type) }
        typesVersion += 1
    }

    /// Returns the names of the queues that have ready tasks of `type`, sorted by name.
    func queues(containingType type: String) -> [String] { all.queues(containingType: type).sorted() }

    func taskCountsByType(inQueue queue: String) -> [(type: String, count: Int)] {
        all.taskCountsByType(inQueue: queue)
    }

    func containsType(where isIncluded: (String) -> Bool) -> Bool { all.types.keys.contains(where: isIncluded) }

    var count: Int { all.count }
    /// The number of ready tasks that this node cannot start because of their task type.
    var nonLocalCount: Int { all.types.reduce(0) { $0 + (canStartLocally(taskType: $1.key) ? 0 : $1.value.count) } }

    private mutating func mutateQueueTrackingTypeChanges<Value>(_ change: (inout ReadyQueue) -> Value) -> Value {
        let before = all.types.count
        let value = change(&all)
        if all.types.count != before { typesVersion += 1 }
        return value
    }

    mutating func insert(_ item: Item) { mutateQueueTrackingTypeChanges { $0.insert(item) } }
    mutating func remove(_ item: Item) { mutateQueueTrackingTypeChanges { $0.remove(item) } }
    /// Reinserts tasks that were popped but not started. `items` must be in the order in which they were popped.
    mutating func putBack(_ items: some BidirectionalCollection<Item>) {
        mutateQueueTrackingTypeChanges { $0.putBack(items) }
    }
    mutating func removeAll(of ledger: LedgerID) { mutateQueueTrackingTypeChanges { $0.removeAll(of: ledger) } }
    mutating func setFenced(_ isFenced: Bool, ledger: LedgerID) { all.setFenced(isFenced, ledger: ledger) }
    func isBlocked(queue: String) -> Bool { all.isBlocked(queue: queue) }
    mutating func setBlocked(_ isBlocked: Bool, queue: String) { all.setBlocked(isBlocked, queue: queue) }
    mutating func setSchedulingWeight(_ weight: UInt16?, ofQueue queue: String) {
        all.setSchedulingWeight(weight, ofQueue: queue)
    }

    // MARK: Tasks for this node

    private var localFilter: ReadyQueue.Filter { filterForLocalTaskTypes(inQueues: servedQueues) }

    private func filterForLocalTaskTypes(inQueues queues: [String]?) -> ReadyQueue.Filter {
        return servedTypes.map { all.makeFilter(ofTypes: $0, inQueues: queues, where: canStartLocally) }
            ?? all.makeFilter(inQueues: queues, where: canStartLocally)
    }

    var head: Item? { all.nextItem(matching: localFilter) }

    mutating func popNextLocalTask() -> Item? {
        let filter = localFilter
        return mutateQueueTrackingTypeChanges { $0.popNextItem(matching: filter) }
    }

    // MARK: Tasks for other executors

    /// Removes and returns the next task of a type that this node runs, even if this node does not serve the task's
    /// queue. Returns nil if there is no such task.
    ///
    /// - Parameter queues: The queues to consider. Empty means all queues.
    mutating func popTaskOfLocalType(inQueues queues: [String]) -> Item? {
        let filter = filterForLocalTaskTypes(inQueues: queues.isEmpty ? nil : queues)
        return mutateQueueTrackingTypeChanges { $0.popNextItem(matching: filter) }
    }

    /// Removes and returns the next task whose type this node does not run and `acceptsType` accepts. Returns nil if
    /// there is no such task.
    mutating func popTaskOfNonLocalType(inQueues queues: [String], where acceptsType: (String) -> Bool) -> Item? {
        let filter = all.makeFilter(inQueues: queues.isEmpty ? nil : queues) {
            !servesTypeLocally($0) && !blockedTypes.contains($0) && acceptsType($0)
        }
        return mutateQueueTrackingTypeChanges { $0.popNextItem(matching: filter) }
    }

    private func queueFilter(for workerFilter: WorkerFilter) -> ReadyQueue.Filter {
        if let (filter, at) = workerFilter.cachedFilter, at == typesVersion { return filter }
        return all.makeFilter(
            ofTypes: workerFilter.types, inQueues: workerFilter.queues.isEmpty ? nil : workerFilter.queues
        ) {
            !blockedTypes.contains($0)
        }
    }

    /// Removes and returns the next task that matches a worker's filter, or nil if no task matches.
    mutating func popNextTask(matching workerFilter: inout WorkerFilter) -> Item? {
        let filter = queueFilter(for: workerFilter)
        workerFilter.cachedFilter = (filter, typesVersion)
        return mutateQueueTrackingTypeChanges { $0.popNextItem(matching: filter) }
    }

    /// Removes a specific task for a worker, regardless of the task's position in the queue.
    ///
    /// - Returns: False if the task is not in the queue, may not start, or does not match the worker's filter.
    mutating func tryRemoveOutOfOrder(_ item: Item, matching workerFilter: inout WorkerFilter) -> Bool {
        guard workerFilter.types.contains(item.type),
            workerFilter.queues.isEmpty || workerFilter.queues.contains(item.queue),
            !blockedTypes.contains(item.type)
        else { return false }
        let filter = queueFilter(for: workerFilter)
        workerFilter.cachedFilter = (filter, typesVersion)
        return mutateQueueTrackingTypeChanges { $0.tryRemoveOutOfOrder(item, for: filter) }
    }

    func oldestItem(inSameFairnessFlowAs item: Item) -> Item? { all.oldestItem(inSameFairnessFlowAs: item) }
    func sortKey(of item: Item) -> Instant { all.sortKey(of: item) }

    func nextItem(matching workerFilter: WorkerFilter) -> Item? {
        all.nextItem(matching: queueFilter(for: workerFilter))
    }

    /// Returns up to `limit` items that a worker would get next, without removing them.
    func peekItems(limit: Int, matching workerFilter: WorkerFilter) -> [Item] {
        all.peekItems(limit: limit, matching: queueFilter(for: workerFilter))
    }

    // MARK: All tasks

    /// The highest priority among the tasks that are next in line, taking one task per task type. Types that only other
    /// nodes can run are included. Nil if no task can start.
    var bestPriority: Priority? {
        all.types.keys.compactMap { type in
            blockedTypes.contains(type) ? nil : all.nextItem(matching: all.makeFilter(ofTypes: [type]))?.priority
        }.max()
    }

    /// Returns up to `limit` ready tasks that will start before `item`. If this node can run `item`, the result covers
    /// all tasks that this node can run. Otherwise it covers only tasks with the same queue or type as `item`.
    func itemsAhead(of item: Item, limit: Int) -> [Item] {
        let alike = filterForLocalTaskTypes(inQueues: servesLocally(queue: item.queue) ? servedQueues : [item.queue])
        return all.itemsAhead(
            of: item, limit: limit,
            matching: canStartLocally(taskType: item.type) ? alike : all.makeFilter(ofTypes: [item.type]))
    }

    func oldestEnqueueTime(inQueue queue: String) -> Instant? { all.oldestEnqueueTime(inQueue: queue) }
}
