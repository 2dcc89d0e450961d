import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Analyzes a workflow in one pass over its tasks. Counts the steps, and selects the few tasks that may be blocking the
/// workflow.
///
/// Compensations (tasks that undo steps) and callbacks are not counted as steps, but they can block a workflow too. A
/// completed or cancelled workflow has no blockers.
struct WorkflowAnalysis {
    /// A pair of queue and task type. Ready tasks that share both are assumed to wait for the same reason.
    struct Lane: Hashable {
        let queue: String
        let type: String

        init(_ record: TaskRecord) { (queue, type) = (record.spec.queue, record.spec.type) }
    }

    private let id: TaskID
    private var steps = StepCounts()
    private var failed: TaskRecord?
    /// The retrying task with the most failures. Nil if no task is retrying.
    private var retrying: TaskRecord?
    /// The running task that started first, excluding tasks that are being retried. Nil if there is none.
    private var running: TaskRecord?
    /// The delayed task that is due first, excluding tasks that are waiting for a retry. Nil if there is none.
    private var delayed: TaskRecord?
    private var blocked: TaskRecord?
    /// The first ready task for each pair of queue and task type, for at most `Limits.workflowLanes` pairs.
    private(set) var ready: [TaskRecord] = []

    init(_ root: TaskRecord, tasks: some Sequence<TaskRecord>) {
        id = root.id
        for group in root.groups { steps.add(group) }
        for task in tasks {
            let isStep = task.spec.workflow?.isStep == true
            if isStep, task.spec.group == nil { steps.addStep(withStatus: task.status) }
            guard root.status != .completed, root.status != .cancelled else { continue }
            if task.id == root.failedBy { failed = task } else { recordIfPossibleBlocker(task, isStep: isStep) }
        }
        // Do not report the failed step as a blocker once all steps have finished, unless the failure has paused the
        // workflow. The workflow is then waiting only for its compensation tasks or callbacks.
        let isPaused = root.spec.plan?.pausesOnFailure == true && !root.isCancelRequested
        if !root.status.isFinal, !isPaused, steps.running + steps.waiting == 0 { failed = nil }
    }

    private mutating func recordIfPossibleBlocker(_ task: TaskRecord, isStep: Bool) {
        switch task.status {
        case .completed, .cancelled: break
        case .failed, .expired: if isStep, failed == nil { failed = task }
        case .blocked:
            // Only one blocked task is reported. Prefer a task that waits for an external event, such as a signal,
            // because it explains the delay better than the tasks that merely depend on it.
            if blocked == nil || waitsForExternalEvent(task) && blocked.map(waitsForExternalEvent) == false {
                blocked = task
            }
        case .pending:
            if ready.count < Limits.workflowLanes, !ready.contains(where: { Lane($0) == Lane(task) }) {
                ready.append(task)
            }
        case .scheduled, .processing:
            if task.failures > 0 {
                if task.failures > retrying?.failures ?? 0 { retrying = task }
            } else if task.status == .processing {
                if running == nil || Self.isEarlier(task.startedAt, than: running?.startedAt) { running = task }
            } else if delayed == nil || Self.isEarlier(task.due, than: delayed?.due) {
                delayed = task
            }
        }
    }

    private static func isEarlier<Time: Comparable>(_ time: Time?, than other: Time?) -> Bool {
        guard let time else { return false }
        return other.map { time < $0 } ?? true
    }

    /// Returns the workflow's step counts and blockers. The first argument gives the reason why each task in
    /// `ready` is waiting.
    func workflowProgress(waitCauses causes: [TaskID: WaitCause], at now: Instant, timestamp: Timestamp)
        -> WorkflowProgress
    {
        func describeTiming(_ task: TaskRecord) -> String {
            guard task.status == .processing else {
                return "starts in \(MessageText.formatDuration((task.due ?? now) - now))"
            }
            return "running for \(MessageText.formatDuration(timestamp - (task.startedAt ?? timestamp)))"
        }
        var holds = ready.map { Self.makeBlocker(forReadyTask: $0, waitCause: causes[$0.id] ?? .next) }
        if let failed {
            holds.append(
                WorkflowBlocker(
                    .failed, failed, WorkflowBlocker.formatState(failed.status.name, lastFailure: failed.failure))
            )
        }
        if let retrying {
            let attempt = "attempt \(UInt64(retrying.failures) + 1) of \(Int(retrying.spec.retry.maxRetries) + 1)"
            let text = WorkflowBlocker.formatState(
                "\(attempt) \(describeTiming(retrying))", lastFailure: retrying.failure)
            holds.append(WorkflowBlocker(.retrying, retrying, text))
        }
        if let running { holds.append(WorkflowBlocker(.running, running, describeTiming(running))) }
        if let delayed { holds.append(WorkflowBlocker(.delayed, delayed, describeTiming(delayed))) }
        if let blocked {
            let text = waitsForExternalEvent(blocked) ? blocked.blockerDescription : "other tasks"
            holds.append(WorkflowBlocker(.others, blocked, "waiting for \(text)"))
        }
        return WorkflowProgress(id: id, steps: steps, blockers: holds.worstFirst)
    }

    private static func makeBlocker(forReadyTask task: TaskRecord, waitCause cause: WaitCause) -> WorkflowBlocker {
        let (queue, type) = (task.spec.queue, task.spec.type)
        return switch cause {
        case .queuePaused: WorkflowBlocker(.paused, task, "queue \(queue) is paused")
        case .queueLimited(.learning), .queueLimited(.noHome):
            WorkflowBlocker(.limit, task, "waiting for the node that enforces the limits of queue \(queue)")
        case .queueLimited: WorkflowBlocker(.limit, task, "queue \(queue) is at its rate or concurrency limit")
        case .keyLimited:
            WorkflowBlocker(
                .limit, task, "fairness key \"\(task.spec.fairnessKey ?? "")\" is at its rate or concurrency limit")
        case .typeLimited: WorkflowBlocker(.limit, task, "type \(type) is at its concurrency limit")
        case .breakerOpen: WorkflowBlocker(.breaker, task, "the circuit breaker for type \(type) is open")
        case .fence, .ownerPaused: WorkflowBlocker(.moving, task, "moving to another node")
        case .awaitingIsolation, .behind, .next, .ended, .running, .granted, .notDue, .retryBackoff, .dependencies,
            .order:
            WorkflowBlocker(.free, task, "waiting for a free slot")
        }
    }
}

/// Returns whether a blocked task waits for a signal, an approval, a key or the end of a suspension, and not only for
/// its parents.
private func waitsForExternalEvent(_ task: TaskRecord) -> Bool {
    task.isSuspended || task.spec.kind.isCompletedExternally && task.pendingParents.isEmpty
        || !task.unsentSignals.isEmpty
        || task.awaitedClaim != nil
}

extension WorkflowBlocker {
    fileprivate init(_ reason: Reason, _ task: TaskRecord, _ text: String) {
        var name = task.spec.workflow?.ref ?? ""
        if case .compensation? = task.spec.workflow?.role { name += " (compensation)" }
        self.init(reason, task: task.id, name: name, taskType: task.spec.type, queue: task.spec.queue, text: text)
    }
}

extension [WorkflowBlocker] {
    var worstFirst: Self { sorted { ($0.reason.rawValue, $0.task) < ($1.reason.rawValue, $1.task) } }
}

extension Limits {
    /// The maximum number of pairs of queue and task type for which a workflow's progress report explains why tasks are
    /// waiting.
    static let workflowLanes = 8
    /// The maximum number of blockers reported for one workflow: `workflowLanes` ready tasks, plus one task each that
    /// is failed, retrying, running, delayed or blocked.
    static let workflowHolds = workflowLanes + 5
}
