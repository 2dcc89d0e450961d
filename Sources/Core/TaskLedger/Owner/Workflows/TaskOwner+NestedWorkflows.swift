import ApusPrimitives

/// Stops `apus.workflow` tasks.
///
/// Such a task has stopped only when its nested workflow has finished, including running steps and compensations.
/// Whatever waits for the task relies on that: an outer workflow's compensations, the next run of a schedule, and the next
/// task with the same ordering or unique key. Cancelling the task, or its expiry, therefore only cancels the workflow:
///
/// | State of the task | Effect of a cancellation or an expiry |
/// | --- | --- |
/// | it has saved no link to a workflow, or its workflow has finished unsuccessfully | it finishes like any task |
/// | it may have submitted a workflow, but is not waiting for it yet | its handler continues until it waits |
/// | it is waiting for its workflow | the workflow is cancelled, again at every poll, until it has finished |
/// | its workflow has completed nevertheless | the task completes too, so that an outer workflow can compensate it |
extension TaskOwner {
    /// Starts to stop a task for which `awaitsNestedWorkflow` is true.
    mutating func stopNestedWorkflow(
        of task: TaskRecord, as reason: Termination, inLedgerAt index: Int, timestamp: Timestamp
    ) {
        if reason == .cancelled {
            guard !task.isCancelRequested else { return }
            appendEvent(.cancelRequested(task.id, at: timestamp), inLedgerAt: index)
            if let record = ledgers[index].primary.state[task.id], let part = record.spec.workflow {
                ledgers[index].workflows.indexTask(record, inWorkflow: part.workflow)
            }
        }
        for workflow in task.pendingParents { parents.pollImmediatelyIfAwaited(workflow) }
    }

    /// Requests the cancellation of `workflow` if one of the tasks that wait for it has started it and is being stopped.
    mutating func cancelIfAbandoned(workflow: TaskID, awaitedBy children: Set<TaskID>, at now: Instant) {
        for child in children {
            let found = ledgers.findTask(child) {
                $0.awaitsNestedWorkflow && $0.isSuspended
                    && ($0.isCancelRequested || $0.expires.map { $0 <= now } == true)
            }
            if let found, found.value { return ledgers[found.index].primary.whenCommitted(.cancelWorkflow(workflow)) }
        }
    }
}

extension TaskSpec {
    /// The time for which a node lets one attempt run. An `apus.workflow` task that timed out could fail while its workflow
    /// runs, and each request of its handler has a deadline anyway.
    public var handlerTimeout: Duration {
        type == Self.nestedType ? .seconds(Limits.timeoutSeconds) : .milliseconds(Int64(timeout))
    }
}

extension TaskRecord {
    /// Whether this is an `apus.workflow` task whose workflow may be running, or has completed. Its handler saves a
    /// checkpoint before it submits the workflow.
    public var awaitsNestedWorkflow: Bool {
        attempts > 0 && spec.type == TaskSpec.nestedType && !status.isFinal && !(checkpoint.isEmpty && awaited.isEmpty)
            && awaited.last?.outcome.map { $0.end == .completed } ?? true
    }

    /// Whether the task must finish as cancelled as soon as no attempt is running.
    var isCancellationDue: Bool { isCancelRequested && !awaitsNestedWorkflow }

    /// Whether the task must finish as expired instead of starting.
    func isExpiryDue(at now: Instant) -> Bool { expires.map { $0 <= now && !awaitsNestedWorkflow } ?? false }
}
