public import ApusPrimitives

/// Computes how many more tasks a node accepts, and when a rejected client should retry.
///
/// Two limits apply to all of a node's ledgers together: the number of unfinished tasks, and their bytes. Outcomes and
/// dead letters have their own limits (`Retention`), but any excess that cannot be evicted yet counts against the byte
/// limit. New tasks must also fit the `StorageAllowance`.
///
/// A rejected client should retry when enough tasks will have finished, estimated from the rate over the last
/// `Limits.drainWindow`.
extension TaskOwner {
    /// Returns the number of additional tasks that the node can accept.
    func remainingCapacity(forContinuation isContinuation: Bool = false) -> Int {
        let limit = Limits.backlogLimit(settings.maxQueued, forContinuation: isContinuation)
        return max(0, limit - unfinishedCount - reservedCapacity.count)
    }

    /// Returns the approximate number of additional bytes that the node can accept.
    private func remainingCapacityBytes(forContinuation isContinuation: Bool) -> Int {
        let limit = Limits.backlogLimit(settings.maxQueuedBytes, forContinuation: isContinuation)
        return max(0, limit - usedCapacityBytes - reservedCapacity.cost)
    }

    /// The approximate number of bytes that count against the node's size limit. The total includes all unfinished
    /// tasks, plus the bytes by which stored outcomes and dead letters exceed their retention limits.
    public var usedCapacityBytes: Int {
        ledgers.reduce(0) { total, owned in
            total + owned.primary.state.usage.unfinishedCost
                + max(0, owned.primary.state.usage.outcomeCost - settings.retention.outcomeBytes)
                + max(0, owned.primary.state.usage.deadLetterCost - settings.retention.deadLetterBytes)
        }
    }

    /// Returns the length of the longest prefix of `specs` that fits the remaining capacity. The first task of a
    /// workflow is its root, which decides whether all are continuations.
    public func prefixLengthWithinCapacity(of specs: some Sequence<TaskSpec>) -> Int {
        let isContinuation = specs.first { _ in true }?.isContinuation == true
        let remainingCapacity = remainingCapacity(forContinuation: isContinuation)
        var bytes = remainingCapacityBytes(forContinuation: isContinuation)
        var memory = remainingMemoryBytes(forContinuation: isContinuation)
        var count = 0
        for spec in specs {
            let cost = spec.capacityCost
            bytes -= cost
            memory -= cost + spec.memoryOverhead
            guard count < remainingCapacity, bytes >= 0, memory >= 0 else { break }
            count += 1
        }
        return count
    }

    /// Returns the estimated number of seconds until the node has capacity for the first task in `specs`. The result is
    /// between 1 and `Limits.retryAfterSeconds`.
    public func secondsUntilCapacity(for specs: some Sequence<TaskSpec>) -> Int {
        guard let first = specs.first(where: { _ in true }), prefixLengthWithinCapacity(of: CollectionOfOne(first)) == 0
        else {
            return 1
        }
        var excessTasks = Double(remainingCapacity(forContinuation: first.isContinuation) == 0 ? 1 : 0)
        let bytes =
            first.capacityCost
            - min(
                remainingCapacityBytes(forContinuation: first.isContinuation),
                remainingMemoryBytes(forContinuation: first.isContinuation) - first.memoryOverhead)
        if bytes > 0 {
            let open = ledgers.reduce(0) { $0 + $1.primary.state.usage.unfinishedCount }
            let cost = ledgers.reduce(0) { $0 + $1.primary.state.usage.unfinishedCost }
            excessTasks = max(excessTasks, Double(bytes) * Double(max(open, 1)) / Double(max(cost, 1)))
        }
        return meters.drain.estimatedSecondsToFinish(taskCount: excessTasks)
    }

    /// Returns whether clients may direct all tasks like `specs` to this node, by their choice of idempotency keys.
    ///
    /// A task with a key cannot be forwarded to another node. Random keys must therefore spread the tasks while a limit
    /// of this node, or this node's share of a cluster-wide limit, could hold them back.
    public func canOwnAllTasks(like specs: [TaskSpec]) -> Bool {
        guard !isPaused, unfinishedCount + Limits.batchTasks <= settings.maxQueued / 10,
            usedCapacityBytes + Limits.bodyBytes <= settings.maxQueuedBytes / 10,
            memoryCost + Limits.bodyBytes <= remainingMemoryBytes(forContinuation: false) / 2,
            ledgers.indices.allSatisfy({ ledgers[$0].primary.state.keys.cost <= settings.maxKeyBytes / 2 })
        else { return false }
        return specs.allSatisfy { spec in
            let queue = scheduler.limits.rules[spec.queue]
            return queue?.maxLength == nil && queue?.maxBytes == nil
                && scheduler.gates.byType[spec.type]?.rules.concurrency == nil
        }
    }

    /// Samples the rate at which tasks finish. Call this periodically.
    public mutating func sampleTaskFinishRate(at now: Instant) { meters.sampleDrainRate(at: now) }
}

/// The recent rate at which tasks finish.
struct DrainRate: Sendable {
    /// Samples of the total number of finished tasks, oldest first.
    private var samples: [(at: Instant, ended: UInt64)] = []

    mutating func addSample(finishedCount ended: UInt64, at now: Instant) {
        if let last = samples.last, now - last.at < Limits.drainWindow / 10 { return }
        samples.append((now, ended))
        // Keep one sample that is older than the window, so that the samples span the whole window.
        while samples.count > 2, now - samples[1].at >= Limits.drainWindow { samples.removeFirst() }
    }

    /// Finished tasks per second, or nil if there are too few samples.
    var perSecond: Double? {
        guard let first = samples.first, let last = samples.last, last.at > first.at else { return nil }
        return Double(last.ended - first.ended) / (last.at - first.at).secondsValue
    }

    /// Returns the estimated seconds until `count` tasks have finished. The estimate is capped, because the rate may
    /// change at any time.
    func estimatedSecondsToFinish(taskCount count: Double) -> Int {
        guard let perSecond else { return 1 }
        guard perSecond > 0 else { return Limits.retryAfterSeconds }
        return Int(min(max((count / perSecond).rounded(.up), 1), Double(Limits.retryAfterSeconds)))
    }
}

extension TaskSpec {
    /// The approximate bytes that a task with this spec uses while it is unfinished.
    var capacityCost: Int { 400 + cost }
}

extension Limits {
    /// The period over which the rate of finishing tasks is measured.
    public static let drainWindow = Duration.seconds(10)
    /// The longest retry delay that is suggested to a client, in seconds.
    public static let retryAfterSeconds = 60

    /// Returns the effective value of a node's or a queue's limit on unfinished tasks. Continuations may exceed it by half,
    /// or a backlog of the tasks that need them would never shrink. See `TaskSpec.isContinuation`.
    static func backlogLimit(_ limit: Int, forContinuation isContinuation: Bool) -> Int {
        isContinuation ? limit + min(limit - limit / 2, .max - limit) : limit
    }
}
