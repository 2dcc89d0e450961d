import ApusPrimitives

/// Decides which ready tasks may start: it holds the ready queue of all of a node's ledgers, and blocks the queues and
/// task types that are paused or at a limit.
///
/// `TypeGates` describes the limits of task types. A task of a queue with a rate or concurrency limit starts only with
/// a credit from the queue's home (`QueueHome`).
///
/// | Limited queue | Behavior |
/// | --- | --- |
/// | without credits | blocked in the ready queue; if it has ready tasks, the owner requests credits for as many as could start now |
/// | with credits | scheduled like any queue; each start or grant uses a credit, and the last one blocks the queue again |
/// | with expired credits | treated as without credits; the next request returns them |
///
/// Every view invalidates all credits and all requests in flight. For a queue with a concurrency limit, the owner
/// reports its lease counts to the home after every view and whenever a lease ends. An unreachable home grants no
/// credits, so none of the queue's tasks start.
///
/// A credit allows one start, and expires 1 s after it was requested. A limited queue whose tasks wait for a free slot
/// therefore renews its credits every second. Requesting credits for fewer queues would bypass the ready queue,
/// which can order only unblocked queues by priority and weight.
struct ReadyScheduler: Sendable {
    /// The queue of ready tasks. The task owner inserts and pops tasks directly, and must call `adjustReadyCount` for
    /// each status change.
    var ready: FilteredReadyQueue
    /// The number of tasks that could start now on any executor. Excludes tasks whose queue is paused or at a limit,
    /// and tasks whose ledger is waiting after a failover.
    private(set) var readyCount = 0
    /// The number of ready tasks in each queue, even if the queue is paused or at a limit. Excludes tasks whose ledger
    /// is waiting after a failover.
    private(set) var readyCountByQueue: [String: Int] = [:]  // Bound: one entry per queue with unfinished tasks.
    private(set) var limits = QueueLimits()
    private(set) var gates = TypeGates()
    /// The queues that start no tasks until their new limits per key are in effect.
    private var queuesChangingKeyLimits: Set<String> = []  // Bound: one entry per recently configured queue.

    /// Creates a scheduler for a node that runs `taskTypes` (nil means all types) from `queues` (empty means all
    /// queues).
    init(taskTypes: Set<String>?, queues: [String]) { ready = FilteredReadyQueue(serving: taskTypes, in: queues) }

    // MARK: Ready counts

    mutating func adjustReadyCount(by change: Int, ofQueue queue: String) {
        let count = (readyCountByQueue[queue] ?? 0) + change
        invariant(count >= 0, "a queue's ready count is never negative")
        readyCountByQueue[queue] = count == 0 ? nil : count
        if limits.needsCredits { limits.refreshCreditStarvation(ofQueue: queue, hasReadyTasks: count != 0) }
        if !ready.isBlocked(queue: queue) { readyCount += change }
        invariant(readyCount >= 0, "the total ready count is never negative")
    }

    /// Keeps a ledger's ready tasks from starting, and removes them from the ready counts.
    mutating func beginFencingDelay(of ledger: LedgerID, readyCounts: [String: Int]) {
        ready.setFenced(true, ledger: ledger)
        for (queue, count) in readyCounts.indexSorted(by: { $0.key < $1.key }) {
            adjustReadyCount(by: -count, ofQueue: queue)
        }
    }

    /// Makes a ledger's ready tasks startable, and adds them to the ready counts. Called when the wait after a failover
    /// (the fencing delay) has ended.
    mutating func endFencingDelay(of ledger: LedgerID, readyCounts: [String: Int]) {
        ready.setFenced(false, ledger: ledger)
        for (queue, count) in readyCounts.indexSorted(by: { $0.key < $1.key }) {
            adjustReadyCount(by: count, ofQueue: queue)
        }
    }

    /// Removes the ready and running tasks of a ledger that this node no longer owns.
    mutating func removeTasks(of owned: OwnedLedger) {
        if owned.fencedUntil == nil {
            for (queue, count) in owned.readyCountByQueue.indexSorted(by: { $0.key < $1.key }) {
                adjustReadyCount(by: -count, ofQueue: queue)
            }
        }
        ready.removeAll(of: owned.primary.id)
        gates.removeRunningTasks(of: owned.primary.id, readyQueue: &ready)
    }

    // MARK: Queue limits

    /// Applies the queue settings of a new view. Queues that are not listed use the defaults.
    mutating func setQueueRules(_ newRules: [String: QueueRules]) {
        let old = limits.rules
        limits.rules = newRules
        for queue in Set(old.keys).union(newRules.keys).indexSorted() where old[queue] != newRules[queue] {
            ready.setSchedulingWeight(newRules[queue].flatMap { $0.weight == 1 ? nil : $0.weight }, ofQueue: queue)
            refreshBlockedState(ofQueue: queue)
        }
        for queue in limits.invalidateCreditsReturningLimitedQueues() { refreshBlockedState(ofQueue: queue) }
    }

    /// Blocks the queue's tasks from starting if the queue is paused or has no credits (permissions to start a task
    /// under its limits). Otherwise unblocks them.
    private mutating func refreshBlockedState(ofQueue queue: String) {
        let isPaused = limits.isPaused(queue: queue)
        let isBlocked = isPaused || limits.lacksCredits(queue: queue) || isChangingKeyLimits(ofQueue: queue)
        limits.refreshCreditStarvation(ofQueue: queue, hasReadyTasks: readyCountByQueue[queue] != nil)
        guard isBlocked != ready.isBlocked(queue: queue) else { return }
        readyCount += (readyCountByQueue[queue] ?? 0) * (isBlocked ? -1 : 1)
        ready.setBlocked(isBlocked, queue: queue)
    }

    /// Uses one of the queue's credits for a task that was just leased, and blocks the queue if no credits remain.
    mutating func consumeCredit(forQueue queue: String) {
        if limits.consumeCreditAndReturnIfLast(forQueue: queue) { refreshBlockedState(ofQueue: queue) }
    }

    /// Discards the credits (permissions to start a task) that have expired, and blocks the queues that held them from
    /// starting tasks.
    mutating func expireCredits(at now: Instant) {
        for queue in limits.expireCreditsReturningQueues(at: now) { refreshBlockedState(ofQueue: queue) }
    }

    /// Returns the credit requests to send now. Each request is for at most `spareCapacity` task starts, and reports
    /// the queue's leases in `ledgers` if the queue has a concurrency limit.
    mutating func takeCreditRequests(spareCapacity: Int, ledgers: [OwnedLedger], at now: Instant) -> [CreditRequest] {
        guard limits.mayRequestCredits else { return [] }
        expireCredits(at: now)
        var requests: [CreditRequest] = []
        for queue in limits.queuesWithDueMessages(hasSpareCapacity: spareCapacity > 0, at: now) {
            let wanted = limits.isPaused(queue: queue) ? 0 : min(readyCountByQueue[queue] ?? 0, spareCapacity)
            guard var request = limits.makeCreditRequest(count: wanted, forQueue: queue) else { continue }
            if limits.rules[queue]?.hasConcurrency == true {
                request.leaseCounts = leaseCounts(ofQueue: queue, in: ledgers)
            }
            requests.append(request)
            refreshBlockedState(ofQueue: queue)
        }
        return requests
    }

    private func leaseCounts(ofQueue queue: String, in ledgers: [OwnedLedger]) -> [CreditRequest.LeaseCount] {
        ledgers.map { owned in
            let counts = owned.primary.state.queues.statusCounts[queue]
            return CreditRequest.LeaseCount(
                ledger: owned.primary.id,
                count: UInt32(clamping: counts?[Int(TaskStatus.processing.rawValue)] ?? 0))
        }
    }

    /// Applies the response to a credit request, and unblocks the queue if credits were granted. `grant` is nil if no
    /// response arrived.
    mutating func applyCreditGrant(
        _ grant: CreditGrant?, forQueue queue: String, requestNumber: UInt64, requestSentAt: Instant, at now: Instant
    ) {
        guard
            limits.applyGrantIfCurrent(
                grant, forQueue: queue, requestNumber: requestNumber, requestSentAt: requestSentAt, at: now)
        else { return }
        refreshBlockedState(ofQueue: queue)
        expireCredits(at: now)
    }

    mutating func scheduleLeaseCountReport(forQueue queue: String) { limits.scheduleLeaseCountReport(forQueue: queue) }

    // MARK: Limits per key

    var isChangingKeyLimits: Bool { !queuesChangingKeyLimits.isEmpty }

    @inline(__always)
    func isChangingKeyLimits(ofQueue queue: String) -> Bool {
        isChangingKeyLimits && queuesChangingKeyLimits.contains(queue)
    }

    mutating func beginChangingKeyLimits(ofQueues queues: Set<String>) {
        queuesChangingKeyLimits.formUnion(queues)
        for queue in queues.indexSorted() { refreshBlockedState(ofQueue: queue) }
    }

    mutating func finishChangingKeyLimits() {
        for queue in exchange(&queuesChangingKeyLimits, with: []).indexSorted() { refreshBlockedState(ofQueue: queue) }
    }

    // MARK: Type limits

    /// Applies the task type rules of a new view, and recounts the running tasks of those types in `ledgers`.
    mutating func setTypeRules(_ newRules: [String: TypeRules], ledgers: [OwnedLedger]) {
        var running: [String: [TaskID: LedgerID]] = [:]
        for ledger in newRules.isEmpty ? [] : ledgers {
            for id in ledger.primary.state.leased {
                guard let type = ledger.primary.state[id]?.spec.type, newRules[type] != nil else { continue }
                running[type, default: [:]][id] = ledger.primary.id
            }
        }
        gates.setRules(newRules, runningTasksByType: running, readyQueue: &ready)
    }

    /// Updates the count of running tasks of the record's type, after the task was leased or its lease ended.
    mutating func recordLeaseChangeForTypeLimits(of record: TaskRecord, in ledger: LedgerID) {
        gates.updateRunningTasks(for: record, in: ledger, readyQueue: &ready)
    }

    /// Updates the type's circuit breaker after an attempt has ended.
    mutating func recordAttemptResult(ofTaskType type: String, hasFailed: Bool, at now: Instant) {
        gates.recordAttemptResult(ofType: type, hasFailed: hasFailed, at: now, readyQueue: &ready)
    }

    mutating func endExpiredBreakerCooldowns(at now: Instant) { gates.endExpiredCooldowns(at: now, readyQueue: &ready) }

    /// Returns whether the task's queue or key has a rate or concurrency limit, or its type has a concurrency limit or a
    /// circuit breaker.
    func isLimited(_ spec: TaskSpec) -> Bool {
        limits.rules[spec.queue]?.isLimited == true || gates.byType[spec.type] != nil
            || limits.keyLimits[spec.queue] != nil && spec.fairnessKey != nil
    }

    /// Returns why ready tasks of this queue and type are waiting.
    ///
    /// A queue with a rate or concurrency limit is always reported as being at its limit. Such a queue may start tasks
    /// only for brief moments, so an exact reason would flicker.
    func waitReasonForReadyTasks(queue: String, type: String) -> WaitReason {
        if let gate = gates.byType[type], gate.isBlocked { return gate.breakerState == nil ? .limit : .breaker }
        return limits.rules[queue]?.isLimited == true ? .limit : .free
    }
}

extension Limits {
    /// How long an owner waits before repeating a credit request that failed.
    static let creditRetryDelay = Duration.milliseconds(100)
}
