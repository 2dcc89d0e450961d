public import ApusPrimitives

/// The reason why a submission was rejected.
public enum OwnerRejection: Error, Hashable, Sendable {
    /// The node has too many tasks or bytes, or too many entries that its replicas have not acknowledged.
    case full
    /// The named queue is too full for the submission. `capacity` is the number of tasks that it can still accept on
    /// this node.
    case queueFull(String, capacity: Int)
    /// This node's disk is full.
    case diskFull
    /// The current cluster view assigns this node no ledger into which it can accept new tasks.
    case notAnOwner
    /// The node lost ownership of its ledger before the submitted tasks were committed, so it is unknown whether they
    /// were accepted.
    case unconfirmed([TaskID])
}

/// Computes how many more tasks a node accepts, and when a rejected client should retry.
///
/// Two limits apply to all of a node's ledgers together: the number of unfinished tasks, and their bytes. Dead letters
/// count against the byte limit, and so do outcomes beyond their own limit (`Retention`). New tasks must also fit the
/// `StorageAllowance`.
///
/// A rejected client should retry when enough tasks will have finished, estimated from the rate over the last
/// `Limits.drainWindow`.
extension TaskOwner {
    func requireCapacity(for specs: [TaskSpec], inLedgerAt index: Int) throws(OwnerRejection) {
        guard prefixLengthWithinCapacity(of: specs) == specs.count, !ledgers[index].primary.isCongested else {
            throw .full
        }
        if let full = firstQueueWithoutCapacity(for: specs) { throw .queueFull(full.queue, capacity: full.capacity) }
    }

    /// Reserves capacity for a large batch that will be submitted in parts. The caller must pass any tasks that it does
    /// not submit to `releaseReservedCapacity`.
    ///
    /// - Returns: The IDs under which to submit the tasks.
    public mutating func reserveCapacityAndIDs(for specs: [TaskSpec], microsecondsSinceEpoch: UInt64)
        throws(OwnerRejection) -> [TaskID]
    {
        guard let index = ledgers.firstIndex(where: \.isHome) else { throw .notAnOwner }
        try requireCapacity(for: specs, inLedgerAt: index)
        reservedCapacity.count += specs.count
        reservedCapacity.cost += specs.reduce(0) { $0 + $1.capacityCost }
        return makeTaskIDs(
            for: ledgers[index].primary.id, count: specs.count, microsecondsSinceEpoch: microsecondsSinceEpoch)
    }

    public mutating func releaseReservedCapacity(for specs: some Sequence<TaskSpec>) {
        for spec in specs {
            reservedCapacity.count -= 1
            reservedCapacity.cost -= spec.capacityCost
        }
        invariant(reservedCapacity.count >= 0, "only reserved capacity is released")
    }

    /// Returns the number of additional tasks that the node can accept.
    func remainingCapacity(forContinuation isContinuation: Bool = false) -> Int {
        isContinuation ? .max : max(0, settings.maxQueued - unfinishedCount - reservedCapacity.count)
    }

    /// Returns the approximate number of additional bytes that the node can accept.
    private func remainingCapacityBytes(forContinuation isContinuation: Bool) -> Int {
        let limit =
            settings.maxQueuedBytes + (isContinuation ? max(settings.maxQueuedBytes / 2, Limits.continuationBytes) : 0)
        return max(0, limit - usedCapacityBytes - reservedCapacity.cost)
    }

    /// The approximate number of bytes that count against the node's size limit. The total includes all unfinished
    /// tasks and dead letters, plus the bytes by which stored outcomes exceed their limit.
    public var usedCapacityBytes: Int {
        ledgers.reduce(0) { total, owned in
            total + owned.primary.state.usage.unfinishedCost
                + max(0, owned.primary.state.usage.outcomeCost - settings.retention.outcomeBytes)
                + owned.primary.state.usage.deadLetterCost
        }
    }

    /// Returns the length of the longest prefix of `specs` that fits the remaining capacity. The first task of a
    /// workflow is its root, which decides whether all are continuations.
    public func prefixLengthWithinCapacity(of specs: some Sequence<TaskSpec>) -> Int {
        prefixLengthWithinCapacity(of: specs, isContinuation: specs.first { _ in true }?.isContinuation == true)
    }

    func prefixLengthWithinCapacity(of specs: some Sequence<TaskSpec>, isContinuation: Bool) -> Int {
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

extension TaskSpec {
    /// The approximate bytes that a task with this spec uses while it is unfinished.
    var capacityCost: Int { 400 + cost }
}

extension Limits {
    /// The period over which the rate of finishing tasks is measured.
    public static let drainWindow = Duration.seconds(10)
    /// The longest retry delay that is suggested to a client, in seconds.
    public static let retryAfterSeconds = 60

    /// The bytes by which continuations may always exceed `maxQueuedBytes`. On a node without a memory limit, nothing else
    /// would stop tasks that submit tasks without end.
    static let continuationBytes = 1 << 30
}
