public import ApusPrimitives

/// A task or a signal that an attempt has waited for.
public struct Awaited: Hashable, Sendable {
    /// Of a signal: the task that stands for it, once a node has found that.
    public var id: TaskID
    public var signal: String?
    /// Nil: it has not ended, or had not when the wait was over.
    public var outcome: ParentOutcome?
    /// It is waited for now.
    public var isOpen: Bool

    public init(id: TaskID, signal: String? = nil, outcome: ParentOutcome? = nil, isOpen: Bool = true) {
        self.id = id
        self.signal = signal
        self.outcome = outcome
        self.isOpen = isOpen
    }

    /// A later wait for the same stands for an earlier one.
    fileprivate func hasSameTarget(_ other: Awaited) -> Bool {
        id == other.id || signal != nil && signal == other.signal
    }

    var cost: Int { 64 + (signal?.utf8.count ?? 0) + (outcome?.cost ?? 0) }
}

/// How an attempt ends that is to be continued.
public struct Suspension: Hashable, Sendable {
    /// Milliseconds after which the next attempt begins in any case; nil: a year.
    public var delay: UInt64?
    /// At most `Limits.awaited`.
    public var awaited: [Awaited]
    /// The first of them that ends is enough.
    public var isAny: Bool
    /// JSON that the next attempt gets; empty: nothing. Nil: as before.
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

    /// What no reader of the ledger takes; nil: there is nothing.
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

/// Attempts that end by waiting: for a time, for other tasks, for signals.
///
/// | it waits for | its status | it is ready again |
/// | --- | --- | --- |
/// | a time | `scheduled` | when that has come, as after any delay |
/// | tasks or signals | `blocked` | by `dependencyEnded`, as in `Releasing`; or by `released` when its time is over |
///
/// The attempt has not failed, so no retry is used. It came further, so earlier interruptions are pardoned. Each later attempt
/// of the run is told all that was waited for, and how that ended.
extension TaskOwner {
    mutating func suspend(
        _ record: TaskRecord, _ lease: Lease, _ suspension: Suspension, by executor: NodeName, in index: Int,
        at now: Instant, timestamp: Timestamp
    ) {
        guard !record.isCancelRequested else {
            return interrupt(record, lease, isBlamed: false, in: index, timestamp: timestamp)
        }
        if let reason = record.rejectionReason(for: suspension) {
            let failure = TaskFailure(type: "cannot_wait", message: reason, isRetryable: false)
            return failAttempt(record, lease, failure, by: executor, in: index, at: now, timestamp: timestamp)
        }
        let due = now + .milliseconds(Int64(suspension.delay ?? Limits.horizonMilliseconds))
        self.record(.suspended(record.id, lease.token, suspension, due: due, at: timestamp), in: index)
    }

    /// A task is blocked: its owner looks after what it waits for, and after the time.
    mutating func trackBlockedTask(_ record: TaskRecord, in index: Int) {
        parents.add(blocked: record)
        signals.track(blocked: record)
        if let end = record.waitDeadline { setTimer(at: end, for: record.id, in: index) }
        if record.needsExpiryTime { setTimer(at: record.enqueuedAt, for: record.id, in: index) }
    }

    /// An alarm of a blocked task has come.
    mutating func handleBlockedTaskTimer(_ record: TaskRecord, in index: Int, at now: Instant, timestamp: Timestamp) {
        if record.needsExpiryTime, let expiry = record.spec.expiry {
            amend(record.id, Amendment(expiry: record.expiry(after: expiry, at: now)), in: index)
        } else if let end = record.waitDeadline, end <= now {
            self.record(.released(record.id, at: timestamp), in: index)
        }
    }
}

extension TaskRecord {
    /// An attempt has ended by waiting for other tasks, and that goes on.
    public var isSuspended: Bool { status == .blocked && awaited.contains(where: \.isOpen) }

    /// It stays blocked, whatever the tasks before it do.
    var staysBlocked: Bool {
        return spec.isExternalWait || spec.isWorkflow || isSuspended || awaitsGroup
    }

    /// When a blocked task goes on without what it waits for.
    var waitDeadline: Instant? {
        guard status == .blocked else { return nil }
        if isSuspended { return due }
        return awaitsGroup ? spec.join?.timeoutMilliseconds.map { enqueuedAt + .milliseconds(Int64($0)) } : nil
    }

    fileprivate func rejectionReason(for suspension: Suspension) -> String? {
        if spec.delivery == .atMostOnce {
            return "an at-most-once task cannot wait, because resuming would start it a second time"
        }
        if suspension.awaited.contains(where: { $0.id == id }) { return "a task cannot wait for itself" }
        return awaited(after: suspension).count > Limits.awaited
            ? "a task can wait for at most \(Limits.awaited) different tasks and signals in one run" : nil
    }

    private func awaited(after suspension: Suspension) -> [Awaited] {
        suspension.awaited.reduce(into: awaited) { all, next in
            all.removeAll { $0.hasSameTarget(next) }
            all.append(Awaited(id: next.id, signal: next.signal))
        }
    }

    /// Its lease has ended.
    mutating func suspend(_ suspension: Suspension, until due: Instant) {
        if let saved = suspension.checkpoint { checkpoint = saved }
        awaited = Array(awaited(after: suspension).suffix(Limits.awaited))
        awaitsAny = suspension.isAny
        interruptionsBeforeProgress = interruptions
        failure = nil
        self.due = due
        status = suspension.awaited.isEmpty ? .scheduled : .blocked
    }

    /// A task has ended that its last attempt waits for.
    mutating func applyAwaitedOutcome(_ outcome: ParentOutcome, of task: TaskID, at: Timestamp) {
        var all = awaited
        guard let position = all.firstIndex(where: { $0.isOpen && $0.id == task }) else { return }
        all[position].outcome = outcome
        all[position].isOpen = false
        if all.reduce(0, { $0 + ($1.outcome?.result?.count ?? 0) }) > Limits.parentResultsBytes {
            all[position].outcome?.result = nil
        }
        awaited = all
        if awaitsAny || !isSuspended { resume(at) }
    }

    mutating func resume(_ at: Timestamp) {
        awaited = awaited.map { Awaited(id: $0.id, signal: $0.signal, outcome: $0.outcome, isOpen: false) }
        awaitsAny = false
        due = nil
        status = .pending
        history.append(TaskHistory.Step(kind: .released, at: at, run: run))
    }
}

extension Limits {
    /// Tasks and signals that the attempts of one run may wait for.
    public static let awaited = 100
}
