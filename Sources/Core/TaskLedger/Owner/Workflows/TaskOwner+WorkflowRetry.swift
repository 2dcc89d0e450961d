public import ApusPrimitives

/// A replacement payload for a task that is retried.
public struct NewPayload: Hashable, Sendable {
    /// The ref of a workflow step, or empty for the retried task itself.
    public var ref: String
    public var payload: [UInt8]

    public init(ref: String, payload: [UInt8]) {
        self.ref = ref
        self.payload = payload
    }
}

/// Retries a workflow: the steps that did not complete run again, and the workflow continues from there.
///
/// 1. `amended` entries give steps their new payloads, and a `retried` entry starts the workflow's next run. The client
///    then gets its response.
/// 2. While the workflow's record has `isRestartingSteps` set, the owner starts a new run of each unsuccessful step.
///    `WorkflowRetry` determines which other steps run again. Dependent steps stay blocked during this phase.
/// 3. A `released` entry for the workflow ends the phase. A new owner that does not find this entry scans the steps
///    again.
///
/// Compensations and callbacks record the run that created them, so a second failure runs its own compensations and
/// callbacks.
///
/// A failed workflow can be retried while its ledger has all its steps. The steps are exempt from eviction for the
/// workflow's `result_ttl`, up to `Retention.retryableWorkflowTasks`. A workflow that pauses on failure is unfinished,
/// and always keeps its steps.
///
/// The workflow's outcome records its number of steps, and a retry requires that the ledger still has that many.
/// Because a new owner repeats the scan of phase 2, a step that has failed again in the meantime gets another run.
extension TaskOwner {
    private func rejection(toRetryWorkflow root: TaskRecord, _ payloads: [NewPayload], in index: Int)
        -> TaskChangeDecision?
    {
        guard ledgers[index].recoveryScan == nil, !root.isRestartingSteps else { return .unsettled }
        let members = members(of: root, in: index)
        switch root.status {
        case .completed: return .completed
        case .expired: return .ended
        case .cancelled where root.stepCount == 0 || root.spec.startingTask == nil: return .ended
        case .failed, .cancelled:
            guard isRetainedForRetry(root.id, in: index), root.stepCount == stepCount(of: root, in: index) else {
                return .notRetryable
            }
            // A manually retried compensation has to finish first.
            guard members.allSatisfy(\.status.isFinal) else { return .notEnded }
        case .blocked, .scheduled, .pending, .processing:
            let hasFailure =
                members.contains { $0.status.isFinal && $0.status != .completed }
                || !groupFailures(of: root.id, in: index).isEmpty
            guard hasFailure, root.failedBy == nil, !root.isCancelRequested,
                !members.contains(where: \.spec.isEnqueuedByWorkflow)
            else { return .notEnded }
        }
        guard root.run <= Limits.workflowRetries else { return .notRetryable }
        guard payloads.allSatisfy({ unsuccessfulStep($0.ref, of: root.id, members, in: index) != nil }) else {
            return .noSuchFailedStep
        }
        return remainingCapacity > 0 && !ledgers[index].primary.isCongested ? nil : .full
    }

    private func unsuccessfulStep(_ ref: String, of root: TaskID, _ members: [TaskRecord], in index: Int) -> TaskID? {
        let member = members.first { $0.spec.workflow?.isStep == true && $0.spec.workflow?.ref == ref }?.id
        guard let id = member ?? groupedSteps([ref], of: root)?.first ?? nil,
            let status = ledgers[index].primary.state.status(of: id), status.isFinal, status != .completed
        else { return nil }
        return id
    }

    mutating func retryWorkflow(
        _ root: TaskRecord, with payloads: [NewPayload], in index: Int, at now: Instant, _ timestamp: Timestamp
    ) -> TaskChangeDecision {
        if let rejection = rejection(toRetryWorkflow: root, payloads, in: index) { return rejection }
        let members = members(of: root, in: index)
        for new in payloads {
            guard let id = unsuccessfulStep(new.ref, of: root.id, members, in: index) else { continue }
            amend(id, Amendment(payload: .replaced(new.payload)), in: index)
        }
        ledgers[index].storedWorkflows.remove(root.id)
        dirtyWorkflows.insert(root.id)
        if root.status.isFinal {
            startNewRun(of: root, in: index, at: now, timestamp)
        } else {
            record(.retried(root.id, run: root.run + 1, enqueuedAt: now, at: timestamp), in: index)
        }
        return .done
    }

    /// Returns whether the task's workflow is restarting its steps, in which case the task's outcome may be obsolete.
    func isInRetryingWorkflow(_ record: TaskRecord) -> Bool {
        record.spec.workflow.flatMap { part in find(part.workflow) { $0.isRestartingSteps }?.value } ?? false
    }

    /// Restarts the next batch of steps, and returns whether all steps are handled. If not, the workflow is marked
    /// dirty again after the commit.
    mutating func continueWorkflowRetry(_ root: TaskID, in index: Int, at now: Instant, _ timestamp: Timestamp) -> Bool
    {
        guard restartSteps(of: root, in: index, at: now, timestamp) else {
            dirtyWorkflows.remove(root)
            deferUntilVisible(.markDirty(root), in: index)
            return false
        }

        record(.released(root, at: timestamp), in: index)
        parents.startRescan(at: now)
        return true
    }

    // MARK: Retention of failed workflows

    /// Returns whether the workflow has failed and its steps are exempt from eviction.
    func isRetainedForRetry(_ root: TaskID, in index: Int) -> Bool {
        ledgers[index].retryableWorkflows.contains(root)
            || ledgers[index].unwritten.position(of: root) != nil
                && ledgers[index].primary.state.tasks.withRecord(root, { $0.stepCount > 0 }) == true
    }

    mutating func stopRetainingForRetry(_ root: TaskID, in index: Int) {
        ledgers[index].retryableWorkflows.remove(root)
        releaseRetainedSteps(of: root, in: index)
        if let record = ledgers[index].primary.state[root], record.status.isFinal { markEvictable(record, in: index) }
    }

}

/// The failed workflows whose steps are retained for a retry.
struct RetryableWorkflows: Sendable {
    private struct Entry: Ordered {
        var key: TaskID
        var tasks: Int
    }

    private var entries = SortedChunks<Entry>()  // Bound: `Retention.retryableWorkflowTasks`.
    /// The number of retained records, counting both steps and workflows.
    private(set) var tasks = 0

    var oldest: TaskID? { entries.first?.key }

    func contains(_ root: TaskID) -> Bool { entries.position(of: root) != nil }

    mutating func add(_ root: TaskRecord) {
        remove(root.id)
        entries.insert(Entry(key: root.id, tasks: Int(root.stepCount) + 1))
        tasks += Int(root.stepCount) + 1
    }

    @discardableResult
    mutating func remove(_ root: TaskID) -> Bool {
        guard let position = entries.position(of: root) else { return false }
        tasks -= entries.remove(at: position).tasks
        return true
    }

    mutating func takeAll() -> [TaskID] {
        defer { self = RetryableWorkflows() }
        return entries.map(\.key)
    }
}

extension Limits {
    /// The maximum number of retries of one workflow.
    public static let workflowRetries: UInt32 = 100
    /// The maximum number of new payloads in one retry request.
    public static let newPayloads = 100
    /// The number of tasks of failed workflows that a ledger keeps: 1.5 times the size of the largest possible
    /// workflow.
    public static let retryableWorkflowTasks = 150_000
}
