import ApusPrimitives

/// The settings of one queue that an owner enforces.
public struct QueueRules: Hashable, Sendable {
    /// Whether the queue is paused, so that none of its tasks start or are granted.
    public var isPaused: Bool
    /// The queue's share of the starts while several queues have ready tasks of the same priority. The default is 1.
    public var weight: UInt16
    /// The maximum number of the queue's unfinished tasks on this node, or nil if the queue has no limit.
    public var maxLength: Int?
    /// The maximum bytes (`TaskSpec.cost`) of the queue's unfinished tasks on this node, or nil if the queue has no
    /// limit.
    public var maxBytes: Int?
    /// Whether the queue has a cluster-wide limit on starts per second.
    public var hasRate: Bool
    /// Whether the queue has a cluster-wide limit on running tasks.
    public var hasConcurrency: Bool

    public init(
        isPaused: Bool = false, weight: UInt16 = 1, maxLength: Int? = nil, maxBytes: Int? = nil, hasRate: Bool = false,
        hasConcurrency: Bool = false
    ) {
        self.isPaused = isPaused
        self.weight = weight
        self.maxLength = maxLength
        self.maxBytes = maxBytes
        self.hasRate = hasRate
        self.hasConcurrency = hasConcurrency
    }

    /// Whether each start needs a credit from the queue's home.
    var isLimited: Bool { hasRate || hasConcurrency }
}

/// Enforces queue settings: pauses, weights and length limits.
extension TaskOwner {
    /// Applies the queue settings of a new view. Queues that are not listed use the defaults.
    public mutating func setQueueRules(_ new: [String: QueueRules]) {
        let old = limits.rules
        limits.rules = new
        for queue in Set(old.keys).union(new.keys).sorted() where old[queue] != new[queue] {
            ready.setShare(new[queue].flatMap { $0.weight == 1 ? nil : $0.weight }, of: queue)
            updateBlockedState(of: queue)
        }
        for queue in limits.invalidateCredits() { updateBlockedState(of: queue) }
    }

    /// Blocks or unblocks a queue in the ready queue, depending on whether it is paused or lacks credits.
    mutating func updateBlockedState(of queue: String) {
        let isPaused = limits.isPaused(queue)
        let isBlocked = isPaused || limits.lacksCredits(queue)
        limits.updateStarvation(queue, hasReady: readyCountByQueue[queue] != nil)
        guard isBlocked != ready.isBlocked(queue) else { return }
        readyCount += (readyCountByQueue[queue] ?? 0) * (isBlocked ? -1 : 1)
        ready.setBlocked(isBlocked, queue)
    }

    // MARK: Length limits

    /// Returns the number of the queue's unfinished tasks that this node owns.
    public func length(of queue: String) -> Int {
        ledgers.reduce(0) { total, owned in
            guard let counts = owned.primary.state.statusCountsByQueue[queue] else { return total }
            return total + TaskStatus.allCases.reduce(0) { $0 + ($1.isFinal ? 0 : counts[Int($1.rawValue)]) }
        }
    }

    /// Returns the approximate bytes of the queue's unfinished tasks that this node owns.
    public func bytes(of queue: String) -> Int {
        ledgers.reduce(0) { $0 + ($1.primary.state.unfinishedCostByQueue[queue] ?? 0) }
    }

    /// The remaining capacity of one queue on this node.
    private struct QueueCapacity {
        var tasks: Int
        var bytes: Int
        /// Whether the queue is empty, in which case it accepts one task of any size.
        var isEmpty: Bool

        mutating func reserve(_ cost: Int) -> Bool {
            guard tasks > 0, cost <= bytes || isEmpty else { return false }
            tasks -= 1
            bytes = max(0, bytes - cost)
            isEmpty = false
            return true
        }
    }

    /// Returns the queue's remaining capacity, or nil if the queue has no limit.
    private func queueCapacity(of queue: String) -> QueueCapacity? {
        guard let rules = limits.rules[queue], rules.maxLength != nil || rules.maxBytes != nil else { return nil }
        let length = length(of: queue)
        return QueueCapacity(
            tasks: rules.maxLength.map { max(0, $0 - length) } ?? .max,
            bytes: rules.maxBytes.map { max(0, $0 - bytes(of: queue)) } ?? .max,
            isEmpty: length == 0 && rules.maxBytes != 0)
    }

    /// Returns the first queue that lacks capacity for its tasks in `specs`, and how many of those tasks fit.
    func firstFullQueue(_ specs: [TaskSpec]) -> (queue: String, capacity: Int)? {
        let count = countWithinQueueLimits(specs)
        guard count < specs.count else { return nil }
        let queue = specs[count].queue
        return (queue, specs.prefix(count).count { $0.queue == queue })
    }

    /// Returns the length of the longest prefix of `specs` that fits the limits of their queues.
    public func countWithinQueueLimits(_ specs: [TaskSpec]) -> Int {
        guard !limits.rules.isEmpty else { return specs.count }
        var capacities: [String: QueueCapacity?] = [:]
        for (position, spec) in specs.enumerated() {
            if capacities[spec.queue] == nil { capacities[spec.queue] = .some(queueCapacity(of: spec.queue)) }
            if capacities[spec.queue]??.reserve(spec.cost) == false { return position }
        }
        return specs.count
    }

    // MARK: Ready counts

    mutating func adjustReadyCount(_ change: Int, of queue: String, in index: Int) {
        let count = (ledgers[index].readyCountByQueue[queue] ?? 0) + change
        ledgers[index].readyCountByQueue[queue] = count == 0 ? nil : count
        if ledgers[index].fencedUntil == nil { adjustReadyCount(change, of: queue) }
    }

    mutating func adjustReadyCount(_ change: Int, of queue: String) {
        let count = (readyCountByQueue[queue] ?? 0) + change
        readyCountByQueue[queue] = count == 0 ? nil : count
        if limits.needsCredits { limits.updateStarvation(queue, hasReady: count != 0) }
        if !ready.isBlocked(queue) { readyCount += change }
    }
}
