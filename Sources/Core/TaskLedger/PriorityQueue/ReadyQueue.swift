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
/// A consumer can restrict the types and queues that it takes (`Filter`). Other tasks are then not examined, and neither
/// are tasks of a blocked type.
///
/// Tasks are stored by priority (`PriorityLevel`), queue (`Lane`), fairness key (`Flow`), and type and ledger
/// (`Flow.Part`). Types that the same consumers accept are scheduled as one group (`TypeGroups`).
///
/// Each operation takes O(log n) in the number of types, queues, keys and tasks, times the number of groups in the
/// filter. Removing or fencing a ledger visits all keys.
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

    typealias Group = TypeGroups.Group

    /// The task types and queues that a consumer accepts. A filter is valid until the queue changes.
    struct Filter: Sendable {
        /// The accepted groups of task types, in ascending order.
        var groups: [Group]
        /// The accepted queues. Empty means all queues.
        var queues: NameSet = []
        /// The number under which the schedulers index `queues`. If it is nil, each of the queues is examined.
        var queueSubset: Int?
    }

    /// The limits of the indexes that make filters fast. Tests lower them.
    struct Bounds: Sendable {
        /// The number of consumers' type sets that are remembered. The least recently used one is forgotten first.
        var typeSets = 1024
        /// The number of consumers' queue sets that are indexed. Further sets are searched queue by queue.
        var queueSets = 64
        /// The size up to which a queue set is searched queue by queue, because an index would cost more.
        var unindexedQueues = 4
        /// The number of task starts after which the sets that no consumer has used in the meantime are forgotten.
        var startsPerSweep = 100_000
        /// The number of types without ready tasks that keep their group.
        var idleTypes = 4096
        /// The number of parts (`Flow.Part`) that one type may have while it can still change groups.
        var movablePartsPerType = 8192
        /// The number of parts that may move when a type is blocked or unblocked.
        var movablePartsPerBlocking = 8
        /// The number of parts of all types that can still change groups. This limits the work for a new consumer.
        var movableParts = 131_072
    }

    private(set) var levels = (1...10).compactMap { Priority($0) }.map { PriorityLevel(priority: $0) }
    private(set) var types: TypeGroups
    private let bounds: Bounds
    /// The state of each queue that differs from the default.
    private var queueStates: [String: QueueState] = [:]  // Bound: configured queues, and those of `queueSets`.
    private var queueSets = RecentNameSets()
    private var lastQueueSubset = 0
    private var fencedLedgers: Set<LedgerID> = []  // Bound: one entry per ledger in the view.
    private var startsSinceSweep = 0
    /// The number of ready tasks. Includes tasks that cannot start yet, because their queue is paused or at a limit, or
    /// because their ledger is waiting after a failover.
    private(set) var count = 0

    init(bounds: Bounds = Bounds()) {
        self.bounds = bounds
        types = TypeGroups(bounds: bounds)
    }

    // MARK: Filters

    /// Returns the filter of a consumer. Takes constant time if the sets were used recently.
    ///
    /// - Parameter queues: The accepted queues. Empty means all queues.
    mutating func makeFilter(ofTypes names: NameSet, inQueues queues: NameSet = []) -> Filter {
        let consumer = registerConsumer(ofTypes: names)
        registerQueues(queues)
        return filter(of: consumer, inQueues: queues)
    }

    /// Returns the filter of a registered consumer.
    func filter(of consumer: TypeGroups.Consumer, inQueues queues: NameSet = []) -> Filter {
        Filter(
            groups: types.startableGroups(of: consumer), queues: queues,
            queueSubset: queues.count > bounds.unindexedQueues ? queueSets.number(of: queues) : nil)
    }

    /// Regroups the task types for a consumer that accepts `names`, unless it is already known. The result is valid
    /// until the queue changes, or, if `isPermanent` is true, until it is registered with false.
    mutating func registerConsumer(ofTypes names: NameSet, isPermanent: Bool? = nil) -> TypeGroups.Consumer {
        let consumer = types.register(names, isPermanent: isPermanent)
        applyMoves()
        return consumer
    }

    /// Indexes a consumer's queues if they are many.
    mutating func registerQueues(_ queues: NameSet, isPermanent: Bool = false) {
        guard queues.count > bounds.unindexedQueues, queueSets.use(queues) == nil, queueSets.count < bounds.queueSets
        else { return }
        lastQueueSubset += 1
        let subset = lastQueueSubset
        queueSets.insert(queues, number: subset, isPermanent: isPermanent)
        for queue in queues { changeState(ofQueue: queue) { $0.subsets.append(subset) } }
    }

    /// Counts a task start, and regularly forgets the consumers that are gone.
    private mutating func countStart() {
        startsSinceSweep += 1
        guard startsSinceSweep >= bounds.startsPerSweep else { return }
        startsSinceSweep = 0
        types.forgetUnusedConsumers()
        applyMoves()
        for (queues, subset) in queueSets.removeUnused() {
            for queue in queues { changeState(ofQueue: queue) { $0.subsets.removeAll { $0 == subset } } }
            for level in levels.indices { levels[level].removeQueueSubset(subset) }
        }
    }

    /// Moves the tasks of the types that have changed groups.
    private mutating func applyMoves() {
        guard types.hasMoves else { return }
        for move in types.takeMoves() {
            // The result does not depend on the order of the parts, because each one inherits an existing turn.
            for part in move.parts { levels[part.lane.level].move(part, ofType: move.type, to: move.group) }
        }
    }

    // MARK: Changes

    mutating func insert(_ item: Item) {
        insert(item, isFenced: fencedLedgers.contains(item.ledger), refundingTurn: false)
    }

    /// Reinserts tasks that were popped but not started, in their original order. The earlier pops no longer count
    /// against the fair share of the tasks' queues and fairness keys.
    mutating func putBack(_ items: some BidirectionalCollection<Item>) {
        for item in items.reversed() { insert(item, isFenced: false, refundingTurn: true) }
    }

    private mutating func insert(_ item: Item, isFenced: Bool, refundingTurn: Bool) {
        let type = types.findOrCreateType(named: item.type)
        let change = levels[item.level].insert(
            item, type: type, group: types.group(of: type), isFenced: isFenced, refundingTurn: refundingTurn,
            queueState: queueStates[item.queue] ?? QueueState())
        record(change)
    }

    private mutating func record(_ change: PartChange) {
        count += change.tasks
        types.record(change)
        applyMoves()
    }

    /// Removes a task that is no longer ready. The removal does not count against the fair share of the task's queue or
    /// fairness key.
    mutating func remove(_ item: Item) {
        _ = removeIfPresent(item, chargingTurnAmong: nil)
    }

    /// Removes a task regardless of its position, and counts it against the fair share of its queue and fairness key.
    ///
    /// - Returns: False if the task is not present, or its queue or type is blocked.
    mutating func tryRemoveOutOfOrder(_ item: Item, for filter: Filter) -> Bool {
        guard !isBlocked(queue: item.queue), !types.isBlocked(item.type),
            removeIfPresent(item, chargingTurnAmong: filter.groups)
        else { return false }
        countStart()
        return true
    }

    private mutating func removeIfPresent(_ item: Item, chargingTurnAmong groups: [Group]?) -> Bool {
        guard let type = types.type(named: item.type),
            let change = levels[item.level].remove(item, type: type, chargingTurnAmong: groups)
        else { return false }
        record(change)
        return true
    }

    /// Removes and returns the next task that matches `filter`, or nil if no task matches. A nil filter matches all
    /// tasks.
    mutating func popNextItem(matching filter: Filter? = nil) -> Item? {
        let filter = filter ?? allTypesFilter
        guard let level = nextLevel(matching: filter)?.index, let next = levels[level].nextTask(matching: filter)
        else { return nil }
        let item = makeItem(next, atLevel: level)
        let change = levels[level].remove(next, chargingTurnAmong: filter.groups)
        record(change)
        countStart()
        return item
    }

    mutating func removeAll(of ledger: LedgerID) {
        var changes: [PartChange] = []
        for level in levels.indices { levels[level].removeAll(of: ledger, appendingChangesTo: &changes) }
        // Removals move no tasks, so the changes may be recorded afterwards.
        for change in changes { record(change) }
        fencedLedgers.remove(ledger)
    }

    /// Sets whether a ledger is in a fencing delay, the wait after a failover. During the delay, the ledger's tasks
    /// stay in the queue but cannot start and do not affect the order.
    mutating func setFenced(_ isFenced: Bool, ledger: LedgerID) {
        if isFenced { fencedLedgers.insert(ledger) } else { fencedLedgers.remove(ledger) }
        for level in levels.indices { levels[level].setFenced(isFenced, ledger: ledger) }
    }

    /// Sets whether the tasks of a type are excluded from all filters.
    mutating func setBlocked(_ isBlocked: Bool, taskType type: String) {
        types.setBlocked(isBlocked, typeNamed: type)
        applyMoves()
    }

    // MARK: Queues

    func isBlocked(queue: String) -> Bool { queueStates[queue]?.isBlocked ?? false }

    mutating func setBlocked(_ isBlocked: Bool, queue: String) {
        changeState(ofQueue: queue) { $0.isBlocked = isBlocked }
    }

    /// Sets a queue's weight, its share of task starts relative to other queues. Nil restores the default weight of 1.
    mutating func setSchedulingWeight(_ share: UInt16?, ofQueue queue: String) {
        changeState(ofQueue: queue) { $0.cost = FairScheduler.unitCost / Int64(max(1, share ?? 1)) }
    }

    private mutating func changeState(ofQueue queue: String, _ change: (inout QueueState) -> Void) {
        let old = queueStates[queue] ?? QueueState()
        var state = old
        change(&state)
        guard state != old else { return }
        queueStates[queue] = state == QueueState() ? nil : state
        for level in levels.indices where !levels[level].isEmpty { levels[level].setState(state, ofQueue: queue) }
    }

    // MARK: Selecting the next item

    var allTypesFilter: Filter { filter(of: TypeGroups.consumerOfAllTypes) }

    /// Returns the priority level whose oldest task has the smallest sort key. Higher priorities win ties.
    func nextLevel(oldestTaskAge: (_ level: Int) -> FairScheduler.Age?) -> (index: Int, sortKey: Instant)? {
        var best: (index: Int, sortKey: Instant)?
        for level in levels.indices.reversed() where !levels[level].isEmpty {
            guard let oldest = oldestTaskAge(level) else { continue }
            let key = oldest.enqueuedAt - Limits.agingWeight * level
            if best.map({ key < $0.sortKey }) ?? true { best = (level, key) }
        }
        return best
    }

    func nextLevel(matching filter: Filter) -> (index: Int, sortKey: Instant)? {
        nextLevel { levels[$0].oldestTaskAge(matching: filter, in: levels[$0].scheduler) }
    }

    /// Returns the key by which a task is compared with tasks of other priorities. Smaller keys come first.
    func sortKey(of item: Item) -> Instant { item.enqueuedAt - Limits.agingWeight * item.level }

    func nextItem(matching filter: Filter) -> Item? {
        guard let level = nextLevel(matching: filter)?.index else { return nil }
        return levels[level].nextTask(matching: filter).map { makeItem($0, atLevel: level) }
    }

    func makeItem(_ task: StoredTask, atLevel level: Int) -> Item {
        Item(
            id: task.head.age.id, ledger: task.head.part.ledger, priority: levels[level].priority,
            enqueuedAt: task.head.age.enqueuedAt, ticket: task.ticket,
            queue: levels[level].lanes[occupied: task.lane].queue,
            fairnessKey: levels[level].lanes[occupied: task.lane].flows[occupied: task.flow].key,
            type: types.name(of: task.head.part.type))
    }
}

extension ReadyQueue.Item {
    /// The index of the item's priority level.
    var level: Int { Int(priority.rawValue) - 1 }
}

extension Limits {
    /// The waiting time that is worth one priority level. A task that has waited this much longer than another task
    /// ranks as if its priority were one level higher.
    public static let agingWeight = Duration.seconds(30)
}
