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
    /// The memory, in bytes, that the dead letters of one ledger may take under the policy `evict`.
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
        guard storage.allowance.isCritical, record.lease == nil, !record.status.isFinal,
            record.history.entries.count > Limits.shortHistoryEntries
        else { return }
        var change = Amendment()
        change.shortensHistory = true
        ledgers[index].primary.append(.amended(record.id, change))
    }

}

extension TaskSpec {
    /// Whether accepted work needs this task in order to finish: a running task submitted it, or it is a signal, a file, a
    /// reservation or a move of messages. No limit on a backlog applies to it, or a full backlog could never shrink.
    var isContinuation: Bool {
        addedBy != nil || owningTask != nil || kind == .reservation || type == Self.messageMoveType
    }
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
