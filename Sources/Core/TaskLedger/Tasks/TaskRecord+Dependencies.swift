public import ApusPrimitives

/// The transitions of a task that is `blocked` before it starts, because it waits for parents, signals or a group of steps.
/// Every replica applies them. `TaskOwner` decides when to record the events that cause them.
extension TaskRecord {
    // MARK: Parents

    /// Whether the known outcomes of a task's parents satisfy its dependencies.
    enum DependencyState: Hashable {
        case waiting
        case satisfied
        case unsatisfiable(TaskStatus, TaskFailure?)
    }

    /// The parents or awaited tasks whose outcome is not known yet, in their declared order. Empty unless the task is
    /// blocked.
    public var pendingParents: [TaskID] {
        guard status == .blocked else { return [] }
        guard !isSuspended else { return awaited.filter(\.isOpen).map(\.id) }
        if let mergedInto { return [mergedInto] }
        let outdated = unresolvedSignals.map(\.task)
        return zip(spec.dependencies.parents, parents).filter { $1 == nil && !outdated.contains($0) }.map(\.0)
    }

    var dependencyState: DependencyState {
        let dependencies = spec.dependencies
        let needed = min(Int(dependencies.needed ?? .max), parents.count)
        let pendingCount = parents.count { $0 == nil }
        let completed = parents.count { $0?.end == .completed }
        if completed >= needed { return .satisfied }
        switch dependencies.onFailure {
        case .run: return pendingCount == 0 ? .satisfied : .waiting
        case .fail, .cancel: break
        }
        guard completed + pendingCount < needed else { return .waiting }
        let failed = zip(dependencies.parents, parents).first { $1.map { $0.end != .completed } ?? false }
        // Do not reword these error messages. They are not stored, but rebuilt whenever the ledger is replayed, so new
        // wording would change the errors of existing tasks.
        let failure = failed.map { id, outcome in
            TaskFailure(
                type: "dependency_failed",
                message: outcome?.end == .lost
                    ? "dependency \(id) finished, but its result expired (result_ttl) before this task received it"
                    : "task \(id), which it depends on, is \(outcome?.end.name ?? "unknown")",
                isRetryable: false)
        }
        return dependencies.onFailure == .fail ? .unsatisfiable(.failed, failure) : .unsatisfiable(.cancelled, failure)
    }

    /// Records the outcome of a parent, and unblocks or finishes this task if its dependencies are now decided.
    mutating func applyParentOutcome(_ outcome: ParentOutcome, of parent: TaskID, at: Timestamp) {
        guard !isSuspended else { return applyAwaitedOutcome(outcome, of: parent, at: at) }
        guard status == .blocked, let index = spec.dependencies.parents.firstIndex(of: parent), parents[index] == nil
        else { return }
        var outcome = outcome
        let held = parents.reduce(0) { $0 + ($1?.result?.count ?? 0) }
        if held + (outcome.result?.count ?? 0) > Limits.parentResultsBytes { outcome.result = nil }
        parents[index] = outcome
        switch dependencyState {
        case .waiting: break
        case .satisfied where isBlockedByOrderingKey || staysBlocked: break
        case .satisfied:
            status = due == nil ? .pending : .scheduled
            history.append(TaskHistory.Entry(kind: .released, at: at, run: run, due: due))
        case .unsatisfiable(let status, let failure):
            self.failure = failure
            finish(as: status, token: nil, at: at)
        }
    }

    /// Clears the outcomes of parents that did not complete, so that a new run looks them up again. Those parents may
    /// have been retried since.
    mutating func clearUnsuccessfulParentOutcomes() {
        guard !parents.isEmpty else { return }
        parents = parents.map { $0?.end == .completed ? $0 : nil }
        if dependencyState == .waiting { status = .blocked }
    }

    /// The outcome that dependent tasks receive, or nil if the task has not finished.
    public var outcome: ParentOutcome? { ParentOutcome(status, result: result, failure: failure) }

    // MARK: Signals

    /// The signals that this task still waits for after a retry, and whose names must be resolved to task IDs again.
    var unresolvedSignals: [SignalParent] {
        guard run > 1, status == .blocked, !hasResolvedSignals, !isSuspended else { return [] }
        return spec.signalParents.filter { signal in
            spec.dependencies.parents.firstIndex(of: signal.task).map { parents[$0] == nil } ?? false
        }
    }

    /// Updates the task's dependencies after its signal names were resolved again. Each signal is represented by a
    /// parent task, and `signals` gives the new parent for each name.
    mutating func replaceSignalParents(with signals: [SignalParent]) {
        hasResolvedSignals = true
        for signal in signals {
            guard let known = spec.signalParents.firstIndex(where: { $0.name == signal.name }),
                let position = spec.dependencies.parents.firstIndex(of: spec.signalParents[known].task)
            else { continue }
            spec.dependencies.parents[position] = signal.task
            spec.signalParents[known] = signal
        }
        removeDuplicateParents()
    }

    // MARK: Step groups

    public var awaitsGroup: Bool { status == .blocked && spec.join?.group != nil && !hasGroupWaitEnded }

    /// Ends the step's wait for its group, and unblocks the step if nothing else blocks it.
    mutating func stopWaitingForStepGroup(at: Timestamp) {
        guard awaitsGroup else { return }
        hasGroupWaitEnded = true
        guard dependencyState == .satisfied, !staysBlocked else { return }
        status = due == nil ? .pending : .scheduled
        history.append(TaskHistory.Entry(kind: .released, at: at, run: run, due: due))
    }

    // MARK: External completion

    /// Whether the owner must now set this task's expiry time. True for a task that a client completes, once its
    /// dependencies are satisfied and its timeout has not yet been converted to a deadline.
    var needsExpiryTime: Bool {
        status == .blocked && expires == nil && spec.expiry != nil && spec.kind.isCompletedExternally
            && dependencyState == .satisfied
    }
}
