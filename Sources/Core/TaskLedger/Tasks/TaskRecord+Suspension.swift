import ApusPrimitives

/// The transitions of a task whose attempt suspends it until a deadline, or until other tasks or signals have outcomes.
/// Every replica applies them.
extension TaskRecord {
    /// Whether the task is suspended and waits for other tasks or signals.
    public var isSuspended: Bool { status == .blocked && awaited.contains(where: \.isOpen) }

    /// Whether the task is suspended and waits only for a time. It is false for a record without its history.
    public var isSleeping: Bool {
        status == .scheduled
            && history.entries.last { $0.token != nil && $0.run == run }?.kind == .suspended(isBlocked: false)
    }

    /// Whether the task is blocked for a reason other than its dependencies or its ordering key. Such a task waits for
    /// a client, a step group or a claimed key, is suspended, or is a reservation or a workflow's root record.
    var staysBlocked: Bool {
        !spec.kind.isRunnable || isSuspended || awaitsGroup || lacksClaimedKey
    }

    /// When a blocked task stops waiting and continues without the missing outcomes. Nil if the wait has no timeout.
    var waitDeadline: Instant? {
        guard status == .blocked else { return nil }
        if isSuspended { return due }
        return awaitsGroup ? spec.join?.timeoutMilliseconds.map { enqueuedAt + .milliseconds(Int64($0)) } : nil
    }

    /// Returns why `suspension` cannot be applied to this task, or nil if it can.
    func rejectionReason(for suspension: Suspension) -> String? {
        if spec.delivery == .atMostOnce {
            return "an at-most-once task cannot wait, because resuming would start it a second time"
        }
        if suspension.awaited.contains(where: { $0.id == id }) { return "a task cannot wait for itself" }
        return awaitedTasks(afterApplying: suspension).count > Limits.awaited
            ? "a task can wait for at most \(Limits.awaited) different tasks and signals in one run" : nil
    }

    private func awaitedTasks(afterApplying suspension: Suspension) -> [Awaited] {
        suspension.awaited.reduce(into: awaited) { all, next in
            all.removeAll { $0.hasSameTarget(as: next) }
            all.append(Awaited(id: next.id, signal: next.signal))
        }
    }

    /// Applies a suspension after the attempt's lease has ended.
    mutating func suspend(_ suspension: Suspension, until due: Instant) {
        if let saved = suspension.checkpoint { checkpoint = saved }
        awaited = Array(awaitedTasks(afterApplying: suspension).suffix(Limits.awaited))
        awaitsAny = suspension.isAny
        interruptionsBeforeProgress = interruptions
        failure = nil
        self.due = due
        status = suspension.awaited.isEmpty ? .scheduled : .blocked
    }

    /// Records the outcome of an awaited task, and resumes this task if its wait is over.
    mutating func applyAwaitedOutcome(_ outcome: ParentOutcome, of task: TaskID, at: Timestamp) {
        var all = awaited
        guard let position = all.firstIndex(where: { $0.isOpen && $0.id == task }) else { return }
        all[position].outcome = outcome
        all[position].isOpen = false
        if all.reduce(0, { $0 + ($1.outcome?.result?.count ?? 0) }) > Limits.parentResultsBytes {
            all[position].outcome?.result = nil
        }
        awaited = all
        if awaitsAny || !isSuspended { resumeFromSuspension(at: at) }
    }

    mutating func resumeFromSuspension(at: Timestamp) {
        awaited = awaited.map { Awaited(id: $0.id, signal: $0.signal, outcome: $0.outcome, isOpen: false) }
        awaitsAny = false
        due = nil
        // After a restore, a task that has already run may have to wait for its key again.
        if !isBlockedByOrderingKey, !lacksClaimedKey { status = .pending }
        history.append(TaskHistory.Entry(kind: .released, at: at, run: run))
    }
}
