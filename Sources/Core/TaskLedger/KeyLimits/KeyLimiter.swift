import ApusPrimitives

/// Holds back one ledger's tasks whose fairness key is limited, until the key's home grants credits (`KeyLimitHome`).
///
/// Of a key's pending tasks, only as many as the ledger has credits are *admitted* to the ready queue, and the others are
/// *held* here. The ready queue, the offers to workers and work stealing therefore need no knowledge of the limits, and a
/// key's backlog costs other keys nothing.
///
/// A credit is valid for any task type. Each type is admitted separately, and yields only to better tasks of the types
/// that have an idle executor. Priority therefore decides, but a type without workers does not block the others. When a
/// task starts, surplus tasks of the other types are withdrawn from the ready queue.
struct KeyLimiter: Sendable {
    /// The tasks that the owner must add to the ready queue, and remove from it.
    struct Changes {
        var admitted: [TaskID] = []
        var withdrawn: [TaskID] = []
    }

    private struct Entry: Ordered, Comparable {
        /// The task's sort key in the ready queue.
        let rank: Instant
        let id: TaskID

        var key: Entry { self }
        static func < (a: Entry, b: Entry) -> Bool { (a.rank, a.id) < (b.rank, b.id) }
    }

    /// A key's pending tasks of one type. Never empty.
    private struct Backlog {
        let type: String
        var admitted: [Entry] = []  // Bound: `Limits.creditsPerKey` entries, in ascending order.
        var held = SortedChunks<Entry>()  // Bound: one entry per pending task.

        var count: Int { admitted.count + held.count }

        func best(_ count: Int) -> [Entry] {
            Array((Array(admitted.prefix(count)) + held.prefix(count)).indexSorted().prefix(count))
        }
    }

    private struct State {
        var backlogs: [Backlog] = []
        var running: Set<TaskID> = []  // Bound: one entry per leased task.
        var credits = 0
        /// The limits under which the credits were granted.
        var limits: KeyLimits?
        var unreportedStarts = 0
    }

    /// Bound: one entry per unfinished task or unreported start.
    private var states: [LimitedKey: State] = [:]
    /// Bound: one entry per pending task.
    private var pending: [TaskID: (rank: Instant, enqueuedAt: Instant, isHeld: Bool)] = [:]
    /// The pending tasks of each queue, ranked by their enqueue times.
    private var pendingByAge: [String: SortedChunks<Entry>] = [:]  // Bound: one entry per pending task.
    private(set) var heldCountByQueue: [String: Int] = [:]  // Bound: one entry per configured queue.
    /// The keys of `states`, which are all reported again in each view.
    var keys = SweptSet<LimitedKey>()
    /// The keys with several task types, whose admission depends on the executors.
    var mixedKeys = SweptSet<LimitedKey>()

    var keyCount: Int { states.count }

    func isHolding(_ id: TaskID) -> Bool { pending[id]?.isHeld == true }
    func oldestEnqueueTime(inQueue queue: String) -> Instant? { pendingByAge[queue]?.first?.rank }
    func runningCount(of key: LimitedKey) -> Int { states[key]?.running.count ?? 0 }
    func credits(of key: LimitedKey) -> Int { states[key]?.credits ?? 0 }

    private mutating func modifyState<Value>(of key: LimitedKey, _ change: (inout State) -> Value) -> Value {
        var known = states.removeValue(forKey: key)
        let wasUsed = known != nil
        var state = known.take() ?? State()
        let wasMixed = state.backlogs.count > 1
        let value = change(&state)
        let isUsed = !state.backlogs.isEmpty || !state.running.isEmpty || state.credits + state.unreportedStarts > 0
        if isUsed { states[key] = state }
        if isUsed != wasUsed { keys.set(key, isMember: isUsed) }
        if wasMixed != (state.backlogs.count > 1) { mixedKeys.set(key, isMember: !wasMixed) }
        // A dictionary never shrinks by itself, and would keep the memory of a past backlog.
        if states.isEmpty, pending.capacity > Limits.creditsPerKey { (states, pending) = ([:], [:]) }
        return value
    }

    // MARK: Events, each of which must be followed by `TaskOwner.rebalance`

    mutating func hold(_ id: TaskID, type: String, rank: Instant, enqueuedAt: Instant, under key: LimitedKey) {
        modifyState(of: key) { state in
            let index = state.backlogs.firstIndex { $0.type == type } ?? state.backlogs.count
            if index == state.backlogs.count { state.backlogs.append(Backlog(type: type)) }
            state.backlogs[index].held.insert(Entry(rank: rank, id: id))
        }
        pending[id] = (rank, enqueuedAt, true)
        pendingByAge[key.queue, default: SortedChunks()].insert(Entry(rank: enqueuedAt, id: id))
        adjustHeldCount(by: 1, ofQueue: key.queue)
    }

    /// Removes a task that is no longer pending, and returns whether it was held.
    mutating func removePendingTask(_ id: TaskID, type: String, under key: LimitedKey) -> Bool {
        guard let (rank, enqueuedAt, isHeld) = pending.removeValue(forKey: id) else { return false }
        pendingByAge[key.queue]?.remove(Entry(rank: enqueuedAt, id: id))
        if pendingByAge[key.queue]?.isEmpty == true { pendingByAge[key.queue] = nil }
        if isHeld { adjustHeldCount(by: -1, ofQueue: key.queue) }
        modifyState(of: key) { state in
            guard let index = state.backlogs.firstIndex(where: { $0.type == type }) else { return }
            if isHeld {
                state.backlogs[index].held.remove(Entry(rank: rank, id: id))
            } else {
                state.backlogs[index].admitted.removeAll { $0.id == id }
            }
            if state.backlogs[index].count == 0 { state.backlogs.remove(at: index) }
        }
        return isHeld
    }

    mutating func addRunningTask(_ id: TaskID, under key: LimitedKey) {
        modifyState(of: key) { _ = $0.running.insert(id) }
    }

    mutating func removeRunningTask(_ id: TaskID, under key: LimitedKey) {
        modifyState(of: key) { _ = $0.running.remove(id) }
    }

    mutating func useCredit(of key: LimitedKey, toStart id: TaskID) {
        modifyState(of: key) { state in
            invariant(state.credits > 0, "a task of a limited key starts only with a credit")
            state.credits -= 1
            state.running.insert(id)
        }
    }

    mutating func addUnreportedStarts(_ count: Int, of key: LimitedKey) {
        modifyState(of: key) { $0.unreportedStarts += count }
    }

    mutating func apply(_ grant: KeyGrant) {
        modifyState(of: grant.key) { $0.credits = min($0.credits + grant.added, grant.maximum) }
    }

    // MARK: Credits

    /// Gives up the credits for which the key has no tasks, and those that were granted under other limits.
    ///
    /// - Parameter limits: Nil if the queue no longer has limits per key.
    mutating func dropSurplusCredits(of key: LimitedKey, limits: KeyLimits?) {
        modifyState(of: key) { state in
            state.credits = state.limits == limits ? min(state.credits, state.backlogs.reduce(0) { $0 + $1.count }) : 0
            state.limits = limits
            if limits == nil { (state.running, state.unreportedStarts) = ([], 0) }
        }
    }

    /// Returns the key's usage, whose starts count as reported from now on.
    mutating func takeUsage(of key: LimitedKey, in ledger: LedgerID) -> KeyUsage {
        modifyState(of: key) { state in
            let backlogs = state.backlogs.prefix(Limits.backlogsPerUsage).map {
                KeyUsage.Backlog(
                    type: $0.type, count: min($0.count, Limits.creditsPerKey),
                    ranks: $0.best(Limits.ranksPerBacklog).map(\.rank))
            }
            return KeyUsage(
                key: key, ledger: ledger, running: state.running.count, credits: state.credits,
                starts: exchange(&state.unreportedStarts, with: 0), backlogs: backlogs)
        }
    }

    // MARK: Admission

    /// Admits and withdraws tasks until exactly the best tasks that could use the key's credits are admitted.
    mutating func admitTasks(of key: LimitedKey, hasIdleExecutor: (_ type: String) -> Bool) -> Changes {
        var changes = Changes()
        modifyState(of: key) { state in
            for (index, count) in Self.admissibleCounts(in: state, hasIdleExecutor: hasIdleExecutor).enumerated() {
                Self.rebalance(&state.backlogs[index], toAdmit: count, &changes)
            }
        }
        for id in changes.admitted { pending[id]?.isHeld = false }
        for id in changes.withdrawn { pending[id]?.isHeld = true }
        adjustHeldCount(by: changes.withdrawn.count - changes.admitted.count, ofQueue: key.queue)
        return changes
    }

    /// Returns the number of tasks to admit from each backlog.
    private static func admissibleCounts(in state: State, hasIdleExecutor: (String) -> Bool) -> [Int] {
        guard state.backlogs.count > 1 else { return state.backlogs.map { _ in state.credits } }
        let best = state.backlogs.map { $0.best(state.credits) }
        let isIdle = state.backlogs.map { hasIdleExecutor($0.type) }
        let startable = zip(best, isIdle).filter(\.1).flatMap(\.0).indexSorted().prefix(state.credits)
        return zip(best, isIdle).map { own, isIdle in
            let last = isIdle ? startable.last : (own + startable).indexSorted().prefix(state.credits).last
            return last.map { last in own.count { $0 <= last } } ?? 0
        }
    }

    private static func rebalance(_ backlog: inout Backlog, toAdmit allowed: Int, _ changes: inout Changes) {
        while let last = backlog.admitted.last,
            backlog.admitted.count > allowed
                || backlog.held.first.map({ $0 < last }) == true && backlog.admitted.count == allowed
        {
            backlog.held.insert(backlog.admitted.removeLast())
            changes.withdrawn.append(last.id)
        }
        while backlog.admitted.count < allowed, let first = backlog.held.popFirst() {
            backlog.admitted.insert(first, at: backlog.admitted.lastIndex { $0 < first }.map { $0 + 1 } ?? 0)
            changes.admitted.append(first.id)
        }
    }

    private mutating func adjustHeldCount(by change: Int, ofQueue queue: String) {
        let count = heldCountByQueue[queue, default: 0] + change
        heldCountByQueue[queue] = count == 0 ? nil : count
    }
}
