public import ApusPrimitives

/// A task or a signal that an attempt has waited for.
public struct Awaited: Hashable, Sendable {
    /// The awaited task. For a signal, this is the task that represents it, once a node has resolved the name.
    public var id: TaskID
    public var signal: String?
    /// The awaited task's outcome. Nil if that task is unfinished, or was unfinished when the wait ended.
    public var outcome: ParentOutcome?
    /// Whether the wait is still in progress.
    public var isOpen: Bool

    public init(id: TaskID, signal: String? = nil, outcome: ParentOutcome? = nil, isOpen: Bool = true) {
        self.id = id
        self.signal = signal
        self.outcome = outcome
        self.isOpen = isOpen
    }

    /// Returns whether `self` and `other` wait for the same task or signal. A later wait for the same target replaces
    /// the earlier wait.
    func hasSameTarget(as other: Awaited) -> Bool {
        id == other.id || signal != nil && signal == other.signal
    }

    var cost: Int { 64 + (signal?.utf8.count ?? 0) + (outcome?.cost ?? 0) }
}

/// An attempt's request to suspend its task until a delay has passed or other tasks or signals have finished.
public struct Suspension: Hashable, Sendable {
    /// The maximum wait in milliseconds, after which the next attempt starts even if the awaited tasks are unfinished.
    /// Nil means one year.
    public var delay: UInt64?
    /// The tasks and signals to wait for, at most `Limits.awaited`.
    public var awaited: [Awaited]
    /// Whether the wait ends as soon as any one of the awaited tasks or signals finishes. If false, all of them must
    /// finish.
    public var isAny: Bool
    /// The JSON state to pass to the task's next attempt. An empty array clears the stored checkpoint, and nil leaves
    /// it unchanged.
    public var checkpoint: [UInt8]?

    public init(
        delay: UInt64? = nil, tasks: [TaskID] = [], signals: [String] = [], isAny: Bool = false,
        checkpoint: [UInt8]? = nil
    ) {
        self.delay = delay
        awaited = tasks.map { Awaited(id: $0) } + signals.map { Awaited(id: TaskID(high: 0, low: 0), signal: $0) }
        self.isAny = isAny
        self.checkpoint = checkpoint
    }

    /// A description of why the suspension is invalid and cannot be written to a ledger, or nil if it is valid.
    public var limitViolation: String? {
        if let delay, delay > Limits.horizonMilliseconds { return "a task cannot wait for more than a year" }
        if awaited.count > Limits.awaited {
            return "a task can wait for at most \(Limits.awaited) tasks and signals, got \(awaited.count)"
        }
        if delay == nil, awaited.isEmpty { return "a wait needs a delay, a task or a signal" }
        if let count = checkpoint?.count, count > Limits.checkpointBytes {
            return "a checkpoint must be at most \(Limits.checkpointBytes) bytes, got \(count)"
        }
        let names = awaited.compactMap(\.signal)
        guard names.allSatisfy({ (1...Limits.signalBytes).contains($0.utf8.count) }) else {
            return "a signal name must be 1 to \(Limits.signalBytes) bytes long"
        }
        return nil
    }

    var cost: Int { awaited.reduce(64 + (checkpoint?.count ?? 0)) { $0 + $1.cost } }
}

/// Handles attempts that suspend their task to wait for a time, for other tasks or for signals.
///
/// | Waits for | Status | Becomes ready |
/// | --- | --- | --- |
/// | a time | `scheduled` | at that time, as after any delay |
/// | tasks or signals | `blocked` | through `dependencyEnded` entries, like a dependency; or through `released` when the wait times out |
///
/// A suspension is not a failure, so it uses no retry. It counts as progress, so earlier interruptions no longer count
/// toward the limit at which a task fails for crashing its nodes (the poison limit). Each later attempt of the run
/// receives all awaited tasks and their outcomes.
extension TaskOwner {
    mutating func suspend(
        _ record: TaskRecord, lease: Lease, suspension: Suspension, by executor: NodeName, inLedgerAt index: Int,
        at now: Instant, timestamp: Timestamp
    ) {
        guard !record.isCancellationDue else {
            return interruptAttempt(
                of: record, lease: lease, countsAgainstTask: false, inLedgerAt: index, timestamp: timestamp)
        }
        if let reason = record.rejectionReason(for: suspension) {
            let failure = TaskFailure(type: "cannot_wait", message: reason, isRetryable: false)
            return failAttempt(
                of: record, lease: lease, failure: failure, by: executor, inLedgerAt: index, at: now,
                timestamp: timestamp)
        }
        let due = now + .milliseconds(Int64(suspension.delay ?? Limits.horizonMilliseconds))
        self.appendEvent(.suspended(record.id, lease.token, suspension, due: due, at: timestamp), inLedgerAt: index)
    }

    /// Starts tracking the parents, signals and deadlines of a blocked task.
    mutating func trackBlockedTask(_ record: TaskRecord, inLedgerAt index: Int) {
        parents.addBlockedTask(record)
        signals.trackBlockedTask(record)
        if let end = record.waitDeadline { ledgers[index].setTimer(at: end, for: record.id) }
        if record.needsExpiryTime { ledgers[index].setTimer(at: record.enqueuedAt, for: record.id) }
    }

    /// Handles a blocked task's timer. Sets the task's expiry time if that is still missing, or unblocks the task if
    /// its wait has timed out.
    mutating func handleBlockedTaskTimer(
        _ record: TaskRecord, inLedgerAt index: Int, at now: Instant, timestamp: Timestamp
    ) {
        if record.needsExpiryTime, let expiry = record.spec.expiry {
            amendTask(
                record.id, Amendment(expiry: record.expiry(afterMilliseconds: expiry, from: now)), inLedgerAt: index)
        } else if let end = record.waitDeadline, end <= now {
            self.appendEvent(.released(record.id, at: timestamp), inLedgerAt: index)
        }
    }
}

extension Limits {
    /// The maximum number of distinct tasks and signals that one run may wait for.
    public static let awaited = 100
}
