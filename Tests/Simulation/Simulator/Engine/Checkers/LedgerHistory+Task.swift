import ApusPrimitives
import ApusTaskLedger

extension LedgerHistory {
    /// What the committed entries say about one task.
    struct History {
        var lease: FencingToken?
        /// The tokens of all leases, oldest first.
        var leases: [FencingToken] = []
        /// The outcome of the current run. Nil while the run is unfinished.
        var end: (token: FencingToken?, kind: String)?
        var run: UInt32 = 1
        /// The token under which each earlier run ended, by run number.
        var earlierEnds: [UInt32: FencingToken] = [:]
        /// Nil if the task was accepted before this history began.
        var acceptedPayload: [UInt8]?  // Bound: `Limits.payloadBytes`.
        var isEvicted = false
        var isTenantTask = false
        var isCallback = false
        /// When a run was last seen to be cancelled, to expire, or to fail without a lease. Nil if none has.
        var abandonedAt: Instant?
        var isCancelRequested = false
        var startsWorkflow = false
        /// Whether the task's nested workflow may be running, or has completed. Such a task outlives its cancellation.
        var hasNestedWorkflow = false
        var dependencies = TaskDependencies.none
        var isFailing = false
        /// Nil if the task claims no key.
        var claimState: KeyClaim.State?
        var isMerged: Bool { if case .merged? = claimState { true } else { false } }
        var isScenarioTask = false
        /// The step's name within its workflow, if another step added this step. Nil for all other tasks. A retry of
        /// the workflow may remove such a step, after which the name can be used again.
        var removableRef: String?
        var isWorkflow = false
        /// Whether a client or the owner may fail the task although no attempt holds a lease.
        var canFailWithoutLease = false
        /// The tasks that this suspended task is waiting for, and whose outcomes are not yet recorded.
        var awaited: Set<TaskID> = []
        /// The number of times that the task completed and was then run again.
        var undoneRuns = 0
        /// The latest run for which a callback was created, or 0 if there is none.
        var calledBackRun: UInt32 = 0
        /// The workflow that the task belongs to, or nil if there is none.
        var workflow: TaskID?
        /// The dependencies whose outcomes are not yet recorded.
        var openParents: [TaskID] = []
        /// The recorded outcome of each dependency. Never iterated, because dictionary order is not deterministic.
        var parentEnds: [TaskID: ParentOutcome.End] = [:]

        mutating func recordSpec(_ spec: TaskSpec) {
            isScenarioTask = spec.isScenarioTask
            isTenantTask = spec.isTenantTask
            isCallback = spec.type == TaskSpec.deliveryType
            removableRef = spec.addedBy == nil ? nil : spec.workflow?.ref
            isWorkflow = spec.kind == .workflow
            startsWorkflow = spec.type == TaskSpec.nestedType
            canFailWithoutLease = spec.kind.isCompletedExternally || spec.join?.group != nil
        }

        /// The reason why the task's dependencies forbid a start, or nil if the task may start.
        var blockedReason: String? {
            let completed = dependencies.parents.count { parentEnds[$0] == .completed }
            if completed >= min(Int(dependencies.needed ?? .max), dependencies.parents.count) { return nil }
            if dependencies.onFailure == .run, openParents.isEmpty { return nil }
            return
                "\(completed) of its \(dependencies.parents.count) dependencies are recorded as completed and \(openParents.count) as unfinished"
        }
    }
}
