public import ApusPrimitives

/// The fields of a task that change as it runs. They are stored in a heap box to save memory, because a node may hold a
/// million waiting tasks that need none of them.
struct ExecutionState: Boxable {
    var lease: Lease?
    var attempts: UInt32 = 0
    var unstartedLeases: UInt32 = 0
    var failures: UInt32 = 0
    var interruptions: UInt32 = 0
    var interruptionsBeforeProgress: UInt32 = 0
    var duplicatesDiscarded: UInt32 = 0
    var startedAt: Timestamp?
    var worker: NodeName?
    var leasedAt: Timestamp?
    var finishedAt: Timestamp?
    var result: TaskResult?
    /// At most one element. It is stored out of line, because most tasks never fail.
    var failure: [TaskFailure] = []
    var finalToken: FencingToken?
    var failedBy: TaskID?
    var checkpoint: [UInt8] = []
    var progress: TaskProgress?
    var history = TaskHistory()
    var rareFields = Boxed<RareFields>()
    var returnedLeases: UInt32 = 0

    /// Checks the attempts first, which nearly always spares the comparison of all fields.
    var isDefault: Bool { attempts == 0 && self == ExecutionState() }
}

/// The execution fields that few tasks use. They have their own heap box, so that other tasks do not pay for them.
struct RareFields: Boxable {
    var awaited: [Awaited] = []
    var awaitsAny = false
    var hasGroupWaitEnded = false
    var isRestartingSteps = false
    var stepCount: UInt32 = 0
    var groups: [GroupCounts] = []
    var responseWindow: UInt64?
    var hasResolvedSignals = false
    var claimState = KeyClaim.State.waiting
}

extension TaskRecord {
    /// The part of `cost` that changes as the task runs.
    var executionCost: Int {
        guard !executionState.isEmpty else { return TaskHistory().cost }
        var cost = history.cost + checkpoint.count + (result?.cost ?? 0)
        if executionState.readField({ !$0.failure.isEmpty }) == true { cost += failure?.cost ?? 0 }
        if hasRareFields { for task in awaited { cost += task.cost } }
        return cost
    }

    var rareFields: RareFields? { executionState.readField { $0.rareFields.value } }

    mutating func updateRareFields(_ change: (inout RareFields) -> Void) {
        var value = rareFields ?? RareFields()
        change(&value)
        let isDefault = value == RareFields()
        executionState.updateValue(isSettingDefault: isDefault) {
            $0.rareFields.updateValue(isSettingDefault: isDefault) { $0 = value }
        }
    }

    /// Whether any field of `RareFields` is set.
    package var hasRareFields: Bool { executionState.readField { !$0.rareFields.isEmpty } ?? false }
    /// The tasks and signals that the attempts of this run have waited for. See `TaskOwner+Suspension.swift`.
    public package(set) var awaited: [Awaited] {
        get { rareFields?.awaited ?? [] }
        set { updateRareFields { $0.awaited = newValue } }
    }
    /// Whether the current wait ends as soon as any one awaited task finishes.
    public package(set) var awaitsAny: Bool {
        get { rareFields?.awaitsAny ?? false }
        set { updateRareFields { $0.awaitsAny = newValue } }
    }
    /// Whether this workflow step has stopped waiting for the group of steps that it depends on. See
    /// `TaskOwner+StepGroups.swift`.
    public package(set) var hasGroupWaitEnded: Bool {
        get { rareFields?.hasGroupWaitEnded ?? false }
        set { updateRareFields { $0.hasGroupWaitEnded = newValue } }
    }
    /// Whether a retried workflow is still restarting its steps. See `TaskOwner+WorkflowRetry.swift`.
    public package(set) var isRestartingSteps: Bool {
        get { rareFields?.isRestartingSteps ?? false }
        set { updateRareFields { $0.isRestartingSteps = newValue } }
    }
    /// For a failed workflow, its number of steps when it finished, or 0 if unknown. A retry of the workflow requires
    /// that the ledger still has this many steps.
    public package(set) var stepCount: UInt32 {
        get { rareFields?.stepCount ?? 0 }
        set { updateRareFields { $0.stepCount = newValue } }
    }
    /// The time in milliseconds that a client has to complete this task (`expires_in`). The value starts out in
    /// `spec.expiry`, and is saved here when the deadline overwrites that field. Nil until then.
    public package(set) var responseWindow: UInt64? {
        get { rareFields?.responseWindow }
        set { updateRareFields { $0.responseWindow = newValue } }
    }

    /// Whether the names of the signals that the task waits for have been resolved to task IDs in this run. See
    /// `TaskOwner+Signals.swift`.
    public package(set) var hasResolvedSignals: Bool {
        get { rareFields?.hasResolvedSignals ?? false }
        set { updateRareFields { $0.hasResolvedSignals = newValue } }
    }

    /// The counts of a workflow's step groups, sorted by name. The ledger does not store them;
    /// `TaskOwner.workflowRecords` fills them in.
    public package(set) var groups: [GroupCounts] {
        get { rareFields?.groups ?? [] }
        set { updateRareFields { $0.groups = newValue } }
    }
}

extension TaskRecord {
    /// The lease of the current attempt. Nil unless the task is `processing`.
    public package(set) var lease: Lease? {
        get { executionState.readField { $0.lease } }
        set { executionState.updateValue(isSettingDefault: newValue == nil) { $0.lease = newValue } }
    }
    /// The number of leases in this run.
    public package(set) var attempts: UInt32 {
        get { executionState.readField { $0.attempts } ?? 0 }
        set { executionState.updateValue(isSettingDefault: newValue == 0) { $0.attempts = newValue } }
    }
    /// The number of leases in this run that ended without a reported start.
    public package(set) var unstartedLeases: UInt32 {
        get { executionState.readField { $0.unstartedLeases } ?? 0 }
        set { executionState.updateValue(isSettingDefault: newValue == 0) { $0.unstartedLeases = newValue } }
    }
    /// The number of `unstartedLeases` that are known not to have started, because the executor never received the task
    /// or returned it. They take no attempt number.
    public package(set) var returnedLeases: UInt32 {
        get { executionState.readField { $0.returnedLeases } ?? 0 }
        set { executionState.updateValue(isSettingDefault: newValue == 0) { $0.returnedLeases = newValue } }
    }
    /// The number of failed attempts in this run.
    public package(set) var failures: UInt32 {
        get { executionState.readField { $0.failures } ?? 0 }
        set { executionState.updateValue(isSettingDefault: newValue == 0) { $0.failures = newValue } }
    }
    /// The number of interruptions in this run that the task may have caused, for example by crashing its node. Too
    /// many of them fail the task as poison.
    public package(set) var interruptions: UInt32 {
        get { executionState.readField { $0.interruptions } ?? 0 }
        set { executionState.updateValue(isSettingDefault: newValue == 0) { $0.interruptions = newValue } }
    }
    /// The value of `interruptions` when the task last made progress, by saving a new checkpoint or suspending itself.
    public package(set) var interruptionsBeforeProgress: UInt32 {
        get { executionState.readField { $0.interruptionsBeforeProgress } ?? 0 }
        set {
            executionState.updateValue(isSettingDefault: newValue == 0) { $0.interruptionsBeforeProgress = newValue }
        }
    }
    public package(set) var duplicatesDiscarded: UInt32 {
        get { executionState.readField { $0.duplicatesDiscarded } ?? 0 }
        set { executionState.updateValue(isSettingDefault: newValue == 0) { $0.duplicatesDiscarded = newValue } }
    }
    /// When the last attempt started, or nil if it has not started.
    public package(set) var startedAt: Timestamp? {
        get { executionState.readField { $0.startedAt } }
        set { executionState.updateValue(isSettingDefault: newValue == nil) { $0.startedAt = newValue } }
    }
    /// The node or worker that ran the last attempt, or nil if this run has had no attempt.
    public package(set) var worker: NodeName? {
        get { executionState.readField { $0.worker } }
        set { executionState.updateValue(isSettingDefault: newValue == nil) { $0.worker = newValue } }
    }
    /// When the last attempt was leased. Nil if there was no attempt, or the attempt has moved to `history`.
    public package(set) var leasedAt: Timestamp? {
        get { executionState.readField { $0.leasedAt } }
        set { executionState.updateValue(isSettingDefault: newValue == nil) { $0.leasedAt = newValue } }
    }
    public package(set) var finishedAt: Timestamp? {
        get { executionState.readField { $0.finishedAt } }
        set { executionState.updateValue(isSettingDefault: newValue == nil) { $0.finishedAt = newValue } }
    }
    public package(set) var result: TaskResult? {
        get { executionState.readField { $0.result } }
        set { executionState.updateValue(isSettingDefault: newValue == nil) { $0.result = newValue } }
    }
    /// The error of the last failed attempt. Nil if there is none, or the task has since completed, been suspended or
    /// been retried.
    public package(set) var failure: TaskFailure? {
        get { executionState.readField { $0.failure.first } }
        set {
            executionState.updateValue(isSettingDefault: newValue == nil) { $0.failure = newValue.map { [$0] } ?? [] }
        }
    }
    /// The fencing token of the attempt that most recently finished the task, in this run or the previous run. Nil if
    /// the task was not finished by an attempt.
    public package(set) var finalToken: FencingToken? {
        get { executionState.readField { $0.finalToken } }
        set { executionState.updateValue(isSettingDefault: newValue == nil) { $0.finalToken = newValue } }
    }
    /// The step that caused this workflow to fail. Nil if the workflow is not failing.
    public package(set) var failedBy: TaskID? {
        get { executionState.readField { $0.failedBy } }
        set { executionState.updateValue(isSettingDefault: newValue == nil) { $0.failedBy = newValue } }
    }
    /// The JSON checkpoint for the next attempt or run, or empty if there is none.
    public package(set) var checkpoint: [UInt8] {
        get { executionState.readField { $0.checkpoint } ?? [] }
        set { executionState.updateValue(isSettingDefault: newValue.isEmpty) { $0.checkpoint = newValue } }
    }
    /// The progress of the running attempt. The ledger does not store it; `TaskOwner.recordWithLatestProgress` fills it in.
    public package(set) var progress: TaskProgress? {
        get { executionState.readField { $0.progress } }
        set { executionState.updateValue(isSettingDefault: newValue == nil) { $0.progress = newValue } }
    }
    public package(set) var history: TaskHistory {
        get { executionState.readField { $0.history } ?? TaskHistory() }
        set { executionState.updateValue(isSettingDefault: newValue == TaskHistory()) { $0.history = newValue } }
    }
}
