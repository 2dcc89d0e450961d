public import ApusPrimitives

/// Enforces the length limits of queues, and passes the other queue and type settings to `ReadyScheduler`.
extension TaskOwner {
    /// Applies the queue settings of a new view. Queues that are not listed use the defaults.
    public mutating func setQueueRules(_ newRules: [String: QueueRules]) {
        let old = scheduler.limits.keyLimits
        scheduler.setQueueRules(newRules)
        applyKeyLimits(replacing: old)
    }

    /// Applies the type rules of a new view. Types that are not listed have no limits.
    public mutating func setTypeRules(_ newRules: [String: TypeRules]) {
        scheduler.setTypeRules(newRules, ledgers: ledgers)
    }

    /// The circuit breakers that are open or half-open, sorted by task type, each with the queues that have ready tasks
    /// of that type.
    public var openBreakers: [(type: String, state: BreakerState, queues: [String])] {
        scheduler.gates.byType.compactMap { type, gate in
            gate.breakerState.map { (type, $0, scheduler.ready.queues(containingType: type)) }
        }
        .indexSorted { $0.type < $1.type }
    }

    // MARK: Credits

    /// Whether a queue has ready tasks that wait for credits, or a lease report is due.
    public var mayRequestCredits: Bool { scheduler.limits.mayRequestCredits }

    /// Returns the credit requests and lease reports that must now be sent to the nodes that enforce queue limits.
    ///
    /// - Parameter spareCapacity: The number of tasks that could start now, on this node or on nodes that are waiting
    ///   to steal tasks.
    public mutating func takeCreditRequests(spareCapacity: Int, at now: Instant) -> [CreditRequest] {
        scheduler.takeCreditRequests(spareCapacity: isPaused ? 0 : spareCapacity, ledgers: ledgers, at: now)
    }

    /// Applies the response to a request for credits to start tasks of a limited queue. `grant` is nil if no response
    /// arrived.
    public mutating func receive(
        _ grant: CreditGrant?, forQueue queue: String, requestNumber: UInt64, requestSentAt: Instant, at now: Instant
    ) {
        scheduler.applyCreditGrant(
            grant, forQueue: queue, requestNumber: requestNumber, requestSentAt: requestSentAt, at: now)
    }

    // MARK: Length limits

    /// Returns the number of the queue's unfinished tasks that this node owns.
    public func unfinishedTaskCount(inQueue queue: String) -> Int {
        ledgers.reduce(0) { total, owned in
            guard let counts = owned.primary.state.queues.statusCounts[queue] else { return total }
            return total + TaskStatus.allCases.reduce(0) { $0 + ($1.isFinal ? 0 : counts[Int($1.rawValue)]) }
        }
    }

    /// Returns the approximate bytes of the queue's unfinished tasks that this node owns.
    public func unfinishedTaskBytes(inQueue queue: String) -> Int {
        ledgers.reduce(0) { $0 + ($1.primary.state.queues.unfinishedCost[queue] ?? 0) }
    }

    /// The remaining capacity of one queue on this node.
    private struct QueueCapacity {
        var tasks: Int
        var bytes: Int
        /// Whether the queue is empty, in which case it accepts one task of any size.
        var isEmpty: Bool

        mutating func tryReserveTask(bytes cost: Int) -> Bool {
            guard tasks > 0, cost <= bytes || isEmpty else { return false }
            tasks -= 1
            bytes = max(0, bytes - cost)
            isEmpty = false
            return true
        }
    }

    /// Returns the queue's remaining capacity, or nil if the queue has no limit.
    private func remainingCapacity(ofQueue queue: String) -> QueueCapacity? {
        guard let rules = scheduler.limits.rules[queue], rules.maxLength != nil || rules.maxBytes != nil else {
            return nil
        }
        let length = unfinishedTaskCount(inQueue: queue)
        func remaining(of limit: Int?, used: Int) -> Int {
            limit.map { max(0, $0 - used) } ?? .max
        }
        return QueueCapacity(
            tasks: remaining(of: rules.maxLength, used: length),
            bytes: remaining(of: rules.maxBytes, used: unfinishedTaskBytes(inQueue: queue)),
            isEmpty: length == 0 && rules.maxBytes != 0)
    }

    /// Returns the first queue that cannot hold all of its tasks in `specs`, and how many of those tasks fit. Returns
    /// nil if all tasks fit.
    func firstQueueWithoutCapacity(for specs: [TaskSpec]) -> (queue: String, capacity: Int)? {
        let count = prefixLengthWithinQueueLimits(of: specs)
        guard count < specs.count else { return nil }
        let queue = specs[count].queue
        return (queue, specs.prefix(count).count { $0.queue == queue })
    }

    /// Returns the length of the longest prefix of `specs` that fits the limits of their queues.
    public func prefixLengthWithinQueueLimits(of specs: [TaskSpec]) -> Int {
        guard !scheduler.limits.rules.isEmpty, specs.first?.isContinuation == false else { return specs.count }
        var capacities: [String: QueueCapacity?] = [:]
        for (position, spec) in specs.enumerated() {
            if capacities[spec.queue] == nil {
                capacities[spec.queue] = .some(
                    remainingCapacity(ofQueue: spec.queue))
            }
            if capacities[spec.queue]??.tryReserveTask(bytes: spec.cost) == false { return position }
        }
        return specs.count
    }
}
