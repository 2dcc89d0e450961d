public import ApusPrimitives

/// Another payload for a task that is run again.
public struct NewPayload: Hashable, Sendable {
    /// Of a step; empty: it is for the task itself.
    public var ref: String
    public var payload: [UInt8]

    public init(ref: String, payload: [UInt8]) {
        self.ref = ref
        self.payload = payload
    }
}

/// Mending a workflow: what has not completed runs again, and the rest goes on from there.
///
/// 1. `amended` gives steps their new payloads, and `retried` of the workflow itself begins its next run. The client is answered then.
/// 2. While the record of the workflow says `isMending`, its owner begins a new run of each step that has ended without success.
///    `WorkflowRetry` says which other steps run again. Dependent steps stay blocked during this phase.
/// 3. `released` of the workflow says that this is done. A new owner that finds it missing goes through the steps again.
///
/// Compensations and callbacks name the run that has made them, so a second failure is undone and told anew.
///
/// A workflow that has failed can be mended while its ledger has all its steps. These stay out of the line of what may be
/// forgotten: for its `result_ttl`, within `Retention.mendableTasks`. One that pauses on failure is open, and keeps them in any case.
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
            // A compensation that was retried by hand has to end first.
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

    /// Whether its end may be one of the past.
    func isInRetryingWorkflow(_ record: TaskRecord) -> Bool {
        record.spec.workflow.flatMap { part in find(part.workflow) { $0.isRestartingSteps }?.value } ?? false
    }

    /// - Returns: whether it is done. If not, the workflow is stirred again.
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

    // MARK: Keeping what can be mended

    /// Whether it has failed, and its tasks stay out of the line of what may be forgotten.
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

/// Workflows that have failed, and whose tasks are kept.
struct RetryableWorkflows: Sendable {
    private struct Entry: Ordered {
        var key: TaskID
        var tasks: Int
    }

    private var entries = SortedChunks<Entry>()  // Bound: `Retention.mendableTasks`.
    /// Their steps, and themselves.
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
    /// How often one workflow may be mended.
    public static let workflowRetries: UInt32 = 100
    /// Steps that one request gives other payloads.
    public static let newPayloads = 100
    /// Tasks of failed workflows that a ledger keeps: those of the largest one, and half as many.
    public static let retryableWorkflowTasks = 150_000
}
