public import ApusPrimitives

/// Enforces the length limits of queues, and passes the other queue and type settings to `ReadyScheduler`.
extension TaskOwner {
    /// Applies the queue settings of a new view. Queues that are not listed use the defaults.
    public mutating func setQueueRules(_ new: [String: QueueRules]) { scheduler.setQueueRules(new) }

    /// Applies the type rules of a new view. Types that are not listed have no limits.
    public mutating func setTypeRules(_ new: [String: TypeRules]) { scheduler.setTypeRules(new, ledgers: ledgers) }

    /// The breakers that are open or half-open, sorted by type, with the queues in which tasks wait for them.
    public var openBreakers: [(type: String, state: BreakerState, queues: [String])] {
        scheduler.gates.byType.compactMap { type, gate in
            gate.breakerState.map { (type, $0, scheduler.ready.queues(containingType: type)) }
        }
        .sorted { $0.type < $1.type }
    }

    // MARK: Credits

    /// Returns the credit requests and lease reports that must be sent to queue homes now.
    ///
    /// - Parameter spare: The number of tasks that could start now, on this node or on waiting thieves.
    public mutating func takeCreditRequests(spare: Int, at now: Instant) -> [CreditRequest] {
        scheduler.takeCreditRequests(spare: isPaused ? 0 : spare, ledgers: ledgers, at: now)
    }

    /// Handles the home's response to the request that was sent at `sent`. `grant` is nil if no response arrived.
    public mutating func receive(
        _ grant: CreditGrant?, of queue: String, number: UInt64, sent: Instant, at now: Instant
    ) {
        scheduler.acceptGrant(grant, of: queue, number: number, sent: sent, at: now)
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
    private func remainingQueueCapacity(of queue: String) -> QueueCapacity? {
        guard let rules = scheduler.limits.rules[queue], rules.maxLength != nil || rules.maxBytes != nil else {
            return nil
        }
        let length = unfinishedTaskCount(inQueue: queue)
        return QueueCapacity(
            tasks: rules.maxLength.map { max(0, $0 - length) } ?? .max,
            bytes: rules.maxBytes.map { max(0, $0 - unfinishedTaskBytes(inQueue: queue)) } ?? .max,
            isEmpty: length == 0 && rules.maxBytes != 0)
    }

    /// Returns the first queue that lacks capacity for its tasks in `specs`, and how many of those tasks fit.
    func firstQueueWithoutCapacity(for specs: [TaskSpec]) -> (queue: String, capacity: Int)? {
        let count = prefixLengthWithinQueueLimits(of: specs)
        guard count < specs.count else { return nil }
        let queue = specs[count].queue
        return (queue, specs.prefix(count).count { $0.queue == queue })
    }

    /// Returns the length of the longest prefix of `specs` that fits the limits of their queues.
    public func prefixLengthWithinQueueLimits(of specs: [TaskSpec]) -> Int {
        guard !scheduler.limits.rules.isEmpty else { return specs.count }
        var capacities: [String: QueueCapacity?] = [:]
        for (position, spec) in specs.enumerated() {
            if capacities[spec.queue] == nil { capacities[spec.queue] = .some(remainingQueueCapacity(of: spec.queue)) }
            if capacities[spec.queue]??.tryReserveTask(bytes: spec.cost) == false { return position }
        }
        return specs.count
    }
}
