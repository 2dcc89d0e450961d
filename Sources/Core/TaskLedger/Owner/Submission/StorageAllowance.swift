public import ApusPrimitives

/// What a node can still store of the ledgers that it holds. A primary obeys the lowest allowance among its replicas.
public struct StorageAllowance: Hashable, Sendable {
    /// A size that no ledger reaches, and that can be added to without overflow.
    public static let unlimitedBytes = 1 << 50

    /// The memory, in bytes, that one primary may use for new tasks.
    public var freeBytes = Self.unlimitedBytes
    /// The same for tasks and values without which accepted tasks cannot finish. It is larger, or a full cluster would
    /// stay full. See `TaskSpec.isContinuation`.
    public var continuationBytes = Self.unlimitedBytes
    /// The memory, in bytes, that the outcomes of one ledger may take.
    public var outcomeBytes = Self.unlimitedBytes
    /// The memory, in bytes, that the dead letters of one ledger may take while `isCritical` is true.
    public var deadLetterBytes = Self.unlimitedBytes
    /// Whether memory is so short that accepted tasks must stop growing. Failures are then recorded without logs and
    /// with shortened messages, histories are shortened, more results are stored as files, and checkpoints cannot
    /// become large.
    public var isCritical = false

    public init() {}

    public mutating func lower(to other: StorageAllowance) {
        freeBytes = min(freeBytes, other.freeBytes)
        continuationBytes = min(continuationBytes, other.continuationBytes)
        outcomeBytes = min(outcomeBytes, other.outcomeBytes)
        deadLetterBytes = min(deadLetterBytes, other.deadLetterBytes)
        isCritical = isCritical || other.isCritical
    }
}

extension TaskOwner {
    /// The approximate memory that the owned ledgers take, in bytes.
    public var memoryCost: Int { ledgers.indices.reduce(0) { $0 + ledgers[$1].primary.state.memoryCost } }

    /// The part of `memoryCost` that the secondaries may not have received yet.
    public var unreplicatedMemoryCost: Int {
        ledgers.indices.reduce(0) { total, index in
            total + 2 * Limits.executionStateBytes
                * Int(ledgers[index].primary.copy.last.sequence - ledgers[index].primary.committed)
        }
    }

    /// The memory for the tasks of admitted batches that are not in a ledger yet.
    public var reservedMemoryCost: Int { reservedCapacity.cost + reservedCapacity.count * Limits.executionStateBytes }

    /// Replaces the allowance. Any growth of the ledgers from now on counts against its `freeBytes`.
    public mutating func setStorageAllowance(_ allowance: StorageAllowance) { storage = (allowance, memoryCost) }

    public mutating func limitRecentEntries(toBytes bytes: Int) {
        for index in ledgers.indices { ledgers[index].primary.copy.recentByteLimit = bytes }
    }

    /// Returns whether a checkpoint must be rejected for now, because it would add to a critical use of memory.
    public func lacksMemory(for update: AttemptUpdate) -> Bool {
        guard storage.allowance.isCritical, let bytes = update.checkpoint?.count else { return false }
        return bytes > Limits.checkpointBytesWhenCritical(replacing: task(update.attempt.id)?.checkpoint.count ?? .max)
    }

    /// The memory that is left for new tasks, in bytes.
    func remainingMemoryBytes(forContinuation isContinuation: Bool) -> Int {
        (isContinuation ? storage.allowance.continuationBytes : storage.allowance.freeBytes)
            - max(0, memoryCost - storage.usedWhenSet) - reservedMemoryCost
    }

    /// Keeps a task that is attempted again and again from growing while memory is critical.
    mutating func shortenHistoryIfNeeded(of record: TaskRecord, inLedgerAt index: Int) {
        guard storage.allowance.isCritical, mayWriteAmendments, record.lease == nil, !record.status.isFinal,
            record.history.entries.count > Limits.shortHistoryEntries
        else { return }
        var change = Amendment()
        change.shortensHistory = true
        ledgers[index].primary.append(.amended(record.id, change))
    }

    /// Returns the retention limits of a ledger. Dead letters, and outcomes that Redis or a dependent task still needs,
    /// take precedence over new tasks, so the allowance lowers these limits only when memory is critical.
    func retentionLimits(ofLedgerAt index: Int) -> Retention {
        var limits = settings.retention
        guard storage.allowance.isCritical else { return limits }
        let (usage, allowance) = (ledgers[index].primary.state.usage, storage.allowance)
        // The limits count payloads on disk and the allowance does not, so convert with their current ratio.
        func lower(_ limit: inout Int, cost: Int, memory: Int, allowed: Int) {
            if memory > allowed { limit = min(limit, Int(Double(cost) * Double(allowed) / Double(memory))) }
        }
        lower(
            &limits.outcomeBytes, cost: usage.outcomeCost, memory: usage.memory.outcomes,
            allowed: allowance.outcomeBytes)
        lower(
            &limits.deadLetterBytes, cost: usage.deadLetterCost, memory: usage.memory.deadLetters,
            allowed: allowance.deadLetterBytes)
        return limits
    }

    /// Returns whether a ledger must evict an outcome that nothing needs. The steps of unfinished workflows can use up
    /// the allowance, so as many of the newest outcomes stay as would fit it at their maximum size.
    func exceedsOutcomeAllowance(inLedgerAt index: Int) -> Bool {
        let allowed = storage.allowance.outcomeBytes
        return ledgers[index].primary.state.usage.memory.outcomes > allowed
            && ledgers[index].retention.evictableCount > allowed / Limits.inlineResultBytes
    }
}

extension TaskSpec {
    /// Whether an accepted task needs this one: as its nested workflow, an added step, a signal or a file.
    var isContinuation: Bool { addedBy != nil || owningTask != nil || startingTask != nil || isReservation }
}

extension Limits {
    /// The size up to which a ledger still takes new results and checkpoints while its memory is critical.
    public static let valueBytesWhenCritical = 1 << 10
    /// The length of a recorded error message while memory is critical, in bytes.
    public static let errorBytesWhenCritical = 80

    /// Returns the size limit of a task's next checkpoint while memory is critical. A large checkpoint must not grow.
    public static func checkpointBytesWhenCritical(replacing currentBytes: Int) -> Int {
        max(valueBytesWhenCritical, currentBytes)
    }
}
