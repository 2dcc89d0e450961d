import ApusPrimitives

/// Enforces the concurrency and rate limits per fairness key within one ledger.
///
/// All tasks of a key are in one ledger (`TaskSpec.isRoutedByFairnessKey`), so its primary counts them alone. Of a
/// key's pending tasks, only as many as could start now are *admitted* to the ready queue, and the others are *held*
/// here. The ready queue, the offers to workers and work stealing therefore need no knowledge of the limits, and a
/// key's backlog costs other keys nothing.
///
/// Each task type is admitted separately, so that a type without workers does not block the key's other types. When one
/// of them starts, surplus tasks of the other types are withdrawn from the ready queue.
///
/// The rate limit is a token bucket. A key has no state once it has no pending or running task and its bucket is full.
/// A new primary counts the inherited leases, but starts with full buckets.
struct KeyLimiter: Sendable {
    struct Key: Hashable, Comparable, Sendable {
        let queue: String
        let name: ExactText

        static func < (a: Key, b: Key) -> Bool { (a.queue, a.name) < (b.queue, b.name) }
    }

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

    /// A key's pending tasks of one type.
    private struct Backlog {
        let type: String
        var admitted: [Entry] = []  // Bound: `Limits.admittedTasksPerKey` entries, in ascending order.
        var held = SortedChunks<Entry>()  // Bound: one entry per pending task.
    }

    private struct State {
        var backlogs: [Backlog] = []
        var running: Set<TaskID> = []  // Bound: one entry per leased task.
        /// The number of tokens that are missing from the bucket.
        var spentTokens = 0
        /// When the next token is added. Nil if the bucket is full.
        var refillAt: Instant?

        func allowedStarts(under limits: KeyLimits) -> Int {
            let slots = limits.concurrency.map { Int($0) - running.count } ?? .max
            return max(0, min(slots, limits.rate == nil ? .max : limits.burst - spentTokens))
        }
    }

    private struct Refill: Ordered, Comparable {
        let at: Instant
        let limited: Key
        var key: Refill { self }

        static func < (a: Refill, b: Refill) -> Bool { (a.at, a.limited) < (b.at, b.limited) }
    }

    private var states: [Key: State] = [:]  // Bound: one entry per unfinished task or recent start.
    private var pending: [TaskID: (rank: Instant, isHeld: Bool)] = [:]  // Bound: one entry per pending task.
    private var refills = SortedChunks<Refill>()  // Bound: one entry per element of `states`.
    private(set) var heldCountByQueue: [String: Int] = [:]  // Bound: one entry per configured queue.

    var keyCount: Int { states.count }
    var nextRefill: Instant? { refills.first?.at }

    func isHolding(_ id: TaskID) -> Bool { pending[id]?.isHeld == true }
    func runningCount(of key: Key) -> Int { states[key]?.running.count ?? 0 }
    func keys(inQueues queues: Set<String>) -> [Key] { states.keys.filter { queues.contains($0.queue) }.indexSorted() }

    // MARK: Events, each of which must be followed by `rebalance`

    mutating func hold(_ id: TaskID, type: String, rank: Instant, under key: Key) {
        var state = states.removeValue(forKey: key) ?? State()
        let index = state.backlogs.firstIndex { $0.type == type } ?? state.backlogs.count
        if index == state.backlogs.count { state.backlogs.append(Backlog(type: type)) }
        state.backlogs[index].held.insert(Entry(rank: rank, id: id))
        states[key] = state
        pending[id] = (rank, true)
        adjustHeldCount(by: 1, ofQueue: key.queue)
    }

    /// Removes a task that is no longer pending, and returns whether it was held.
    mutating func removePendingTask(_ id: TaskID, type: String, under key: Key) -> Bool {
        guard let (rank, isHeld) = pending.removeValue(forKey: id),
            let index = states[key]?.backlogs.firstIndex(where: { $0.type == type })
        else { return false }
        if isHeld {
            states[key]?.backlogs[index].held.remove(Entry(rank: rank, id: id))
            adjustHeldCount(by: -1, ofQueue: key.queue)
        } else {
            states[key]?.backlogs[index].admitted.removeAll { $0.id == id }
        }
        return isHeld
    }

    mutating func addRunningTask(_ id: TaskID, under key: Key) { states[key, default: State()].running.insert(id) }

    mutating func removeRunningTask(_ id: TaskID, under key: Key) { states[key]?.running.remove(id) }

    mutating func spendToken(of key: Key, limits: KeyLimits, at now: Instant) {
        guard limits.rate != nil else { return }
        states[key, default: State()].spentTokens += 1
        if states[key]?.refillAt == nil { setRefill(of: key, at: now + limits.interval) }
    }

    /// Refills the bucket that is due first, and returns its key. Returns nil if no bucket is due.
    mutating func refillNextBucket(at now: Instant, limits: [String: KeyLimits]) -> Key? {
        guard let refill = refills.first, refill.at <= now else { return nil }
        let (key, interval) = (refill.limited, limits[refill.limited.queue]?.interval ?? .nanoseconds(1))
        let tokens = Int((now - refill.at).nanoseconds / interval.nanoseconds) + 1
        let spent = max(0, (states[key]?.spentTokens ?? 0) - tokens)
        states[key]?.spentTokens = spent
        setRefill(of: key, at: spent == 0 ? nil : refill.at + interval * tokens)
        return key
    }

    /// Fills a key's bucket, whose state is meaningless under a different rate.
    mutating func resetBucket(of key: Key) {
        states[key]?.spentTokens = 0
        setRefill(of: key, at: nil)
    }

    // MARK: Admission

    /// Admits and withdraws tasks until exactly the best tasks that could start are admitted.
    ///
    /// - Parameter limits: Nil if the queue no longer has limits per key. All tasks are then admitted and forgotten.
    mutating func rebalance(_ key: Key, limits: KeyLimits?) -> Changes {
        guard var state = states.removeValue(forKey: key) else { return Changes() }
        var changes = Changes()
        let allowed = limits.map { min(state.allowedStarts(under: $0), Limits.admittedTasksPerKey) } ?? .max
        for index in state.backlogs.indices { Self.rebalance(&state.backlogs[index], toAdmit: allowed, &changes) }
        for id in changes.admitted { pending[id]?.isHeld = false }
        for id in changes.withdrawn { pending[id]?.isHeld = true }
        adjustHeldCount(by: changes.withdrawn.count - changes.admitted.count, ofQueue: key.queue)
        state.backlogs.removeAll { $0.admitted.isEmpty && $0.held.isEmpty }
        if limits == nil {
            for backlog in state.backlogs { for entry in backlog.admitted { pending[entry.id] = nil } }
        } else if !state.backlogs.isEmpty || !state.running.isEmpty || state.spentTokens > 0 {
            states[key] = state
        }
        // A dictionary never shrinks by itself, and would keep the memory of a past backlog.
        if states.isEmpty, pending.capacity > Limits.admittedTasksPerKey { (states, pending) = ([:], [:]) }
        return changes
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

    private mutating func setRefill(of key: Key, at time: Instant?) {
        if let old = states[key]?.refillAt { refills.remove(Refill(at: old, limited: key)) }
        states[key]?.refillAt = time
        if let time { refills.insert(Refill(at: time, limited: key)) }
    }

    private mutating func adjustHeldCount(by change: Int, ofQueue queue: String) {
        let count = heldCountByQueue[queue, default: 0] + change
        heldCountByQueue[queue] = count == 0 ? nil : count
    }
}

extension KeyLimits {
    /// The size of the token bucket: a tenth of a second's starts, as for a queue's rate limit.
    fileprivate var burst: Int { max(1, Int(rate ?? 0) / 10_000) }

    /// The time in which the bucket gains one token, rounded up.
    fileprivate var interval: Duration {
        let thousandths = Int64(max(1, rate ?? 1))
        return .nanoseconds((1_000_000_000_000 + thousandths - 1) / thousandths)
    }
}

extension Limits {
    /// The maximum number of one key's tasks of one type in the ready queue. Each start admits another, so this only
    /// bounds the work when a limit is raised.
    static let admittedTasksPerKey = 128
}
