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
/// A credit allows one start, and expires 1 s after it was requested.
struct ReadyScheduler: Sendable {
    /// The ready queue. The owner inserts and pops tasks, and reports each status change to `adjustReadyCount`.
    var ready: FilteredReadyQueue
    /// The number of tasks that could start on any executor, excluding tasks of blocked queues and fenced ledgers.
    private(set) var readyCount = 0
    /// The number of ready tasks in each queue, including blocked queues but excluding fenced ledgers.
    private(set) var readyCountByQueue: [String: Int] = [:]  // Bound: one entry per queue with unfinished tasks.
    private(set) var limits = QueueLimits()
    private(set) var gates = TypeGates()

    /// Creates a scheduler for a node that runs these task types (nil means all) in these queues (empty means all).
    init(taskTypes: Set<String>?, queues: [String]) { ready = FilteredReadyQueue(serving: taskTypes, in: queues) }

    // MARK: Ready counts

    mutating func adjustReadyCount(_ change: Int, of queue: String) {
        let count = (readyCountByQueue[queue] ?? 0) + change
        invariant(count >= 0, "a queue's ready count is never negative")
        readyCountByQueue[queue] = count == 0 ? nil : count
        if limits.needsCredits { limits.updateStarvation(queue, hasReady: count != 0) }
        if !ready.isBlocked(queue) { readyCount += change }
        invariant(readyCount >= 0, "the total ready count is never negative")
    }

    /// Makes a ledger's tasks startable and counts them, after its fencing delay has ended.
    mutating func endFencingDelay(of ledger: LedgerID, readyCounts: [String: Int]) {
        ready.setFenced(false, ledger)
        for (queue, count) in readyCounts.sorted(by: { $0.key < $1.key }) { adjustReadyCount(count, of: queue) }
    }

    /// Removes the ready and running tasks of a ledger that this node no longer owns.
    mutating func removeTasks(of owned: OwnedLedger) {
        if owned.fencedUntil == nil {
            for (queue, count) in owned.readyCountByQueue.sorted(by: { $0.key < $1.key }) {
                adjustReadyCount(-count, of: queue)
            }
        }
        ready.removeAll(of: owned.primary.id)
        gates.removeRunningTasks(of: owned.primary.id, ready: &ready)
    }

    // MARK: Queue limits

    /// Applies the queue settings of a new view. Queues that are not listed use the defaults.
    mutating func setQueueRules(_ new: [String: QueueRules]) {
        let old = limits.rules
        limits.rules = new
        for queue in Set(old.keys).union(new.keys).sorted() where old[queue] != new[queue] {
            ready.setShare(new[queue].flatMap { $0.weight == 1 ? nil : $0.weight }, of: queue)
            updateBlockedState(of: queue)
        }
        for queue in limits.invalidateCredits() { updateBlockedState(of: queue) }
    }

    /// Blocks or unblocks a queue in the ready queue, depending on whether it is paused or lacks credits.
    private mutating func updateBlockedState(of queue: String) {
        let isPaused = limits.isPaused(queue)
        let isBlocked = isPaused || limits.lacksCredits(queue)
        limits.updateStarvation(queue, hasReady: readyCountByQueue[queue] != nil)
        guard isBlocked != ready.isBlocked(queue) else { return }
        readyCount += (readyCountByQueue[queue] ?? 0) * (isBlocked ? -1 : 1)
        ready.setBlocked(isBlocked, queue)
    }

    /// Uses one credit for a leased task, and blocks the queue if that was the last credit.
    mutating func consumeCredit(forQueue queue: String) {
        if limits.useCredit(queue) { updateBlockedState(of: queue) }
    }

    /// Discards expired credits, and blocks their queues.
    mutating func expireCredits(at now: Instant) {
        for queue in limits.expireCredits(at: now) { updateBlockedState(of: queue) }
    }

    /// Returns the requests for up to `spare` credits per queue, with the lease counts of `ledgers`.
    mutating func takeCreditRequests(spare: Int, ledgers: [OwnedLedger], at now: Instant) -> [CreditRequest] {
        guard limits.mayRequestCredits else { return [] }
        expireCredits(at: now)
        var requests: [CreditRequest] = []
        for queue in limits.requestingQueues {
            let wanted = limits.isPaused(queue) ? 0 : min(readyCountByQueue[queue] ?? 0, spare)
            guard var request = limits.makeCreditRequest(count: wanted, forQueue: queue, at: now) else { continue }
            if limits.rules[queue]?.hasConcurrency == true { request.leaseCounts = leaseCounts(of: queue, in: ledgers) }
            requests.append(request)
            updateBlockedState(of: queue)
        }
        return requests
    }

    private func leaseCounts(of queue: String, in ledgers: [OwnedLedger]) -> [CreditRequest.LeaseCount] {
        ledgers.map { owned in
            let counts = owned.primary.state.queues.statusCounts[queue]
            return CreditRequest.LeaseCount(
                ledger: owned.primary.id,
                count: UInt32(clamping: counts?[Int(TaskStatus.processing.rawValue)] ?? 0))
        }
    }

    /// Handles the home's response to the request that was sent at `sent`. `grant` is nil if no response arrived.
    mutating func acceptGrant(
        _ grant: CreditGrant?, of queue: String, number: UInt64, sent: Instant, at now: Instant
    ) {
        guard limits.acceptGrant(grant, of: queue, number: number, sent: sent, at: now) else { return }
        updateBlockedState(of: queue)
        expireCredits(at: now)
    }

    mutating func handleLeaseEnd(of queue: String) { limits.handleLeaseEnd(of: queue) }

    // MARK: Type limits

    /// Applies the type rules of a new view, and counts the tasks of those types that are running in `ledgers`.
    mutating func setTypeRules(_ new: [String: TypeRules], ledgers: [OwnedLedger]) {
        var running: [String: [TaskID: LedgerID]] = [:]
        for ledger in new.isEmpty ? [] : ledgers {
            for id in ledger.primary.state.leased {
                guard let type = ledger.primary.state[id]?.spec.type, new[type] != nil else { continue }
                running[type, default: [:]][id] = ledger.primary.id
            }
        }
        gates.setRules(new, running: running, ready: &ready)
    }

    /// Updates the running tasks of a type after a task was leased or its lease ended.
    mutating func updateRunningTasksOfType(for record: TaskRecord, in ledger: LedgerID) {
        gates.updateRunningTasks(record, in: ledger, ready: &ready)
    }

    /// Updates the type's circuit breaker after an attempt has ended.
    mutating func recordAttemptResult(of type: String, hasFailed: Bool, at now: Instant) {
        gates.recordAttemptResult(of: type, hasFailed: hasFailed, at: now, ready: &ready)
    }

    mutating func endExpiredCooldowns(at now: Instant) { gates.endExpiredCooldowns(at: now, ready: &ready) }

    /// Returns the wait reason of ready tasks. A limited queue always counts as being at its limit, because it holds
    /// credits only briefly and the counts would otherwise flicker.
    func waitReasonForReadyTasks(queue: String, type: String) -> WaitReason {
        if let gate = gates.byType[type], gate.isBlocked { return gate.breakerState == nil ? .limit : .breaker }
        return limits.rules[queue]?.isLimited == true ? .limit : .free
    }
}

extension Limits {
    /// How long an owner waits before repeating a credit request that failed.
    static let creditRetryDelay = Duration.milliseconds(100)
}
