public import ApusPrimitives

/// What has come of a task. One that waits has nothing of it, and there may be a million of those.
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
    var failure: TaskFailure?
    var finalToken: FencingToken?
    var failedBy: TaskID?
    var checkpoint: [UInt8] = []
    var progress: TaskProgress?
    var history = TaskHistory()
    var rareFields = Boxed<RareFields>()
}

/// What has come of few tasks.
struct RareFields: Boxable {
    var awaited: [Awaited] = []
    var awaitsAny = false
    var hasGroupWaitEnded = false
    var isRestartingSteps = false
    var stepCount: UInt32 = 0
    var groups: [GroupCounts] = []
    var responseWindow: UInt64?
    var hasResolvedSignals = false
}

extension TaskRecord {
    var rareFields: RareFields? { executionState.get { $0.rareFields.value } }

    mutating func updateRareFields(_ change: (inout RareFields) -> Void) {
        var value = rareFields ?? RareFields()
        change(&value)
        let isDefault = value == RareFields()
        executionState.set(isDefault: isDefault) { $0.rareFields.set(isDefault: isDefault) { $0 = value } }
    }

    /// Whether any field of `Seldom` is set.
    package var hasRareFields: Bool { rareFields != nil }
    /// What the attempts of this run have waited for. See `Suspending`.
    public package(set) var awaited: [Awaited] {
        get { rareFields?.awaited ?? [] }
        set { updateRareFields { $0.awaited = newValue } }
    }
    /// The first of those that are open is enough.
    public package(set) var awaitsAny: Bool {
        get { rareFields?.awaitsAny ?? false }
        set { updateRareFields { $0.awaitsAny = newValue } }
    }
    /// Of a step that waits for a group: that is over. See `Groups`.
    public package(set) var hasGroupWaitEnded: Bool {
        get { rareFields?.hasGroupWaitEnded ?? false }
        set { updateRareFields { $0.hasGroupWaitEnded = newValue } }
    }
    /// Of a workflow: its steps are being run again. See `Mending`.
    public package(set) var isRestartingSteps: Bool {
        get { rareFields?.isRestartingSteps ?? false }
        set { updateRareFields { $0.isRestartingSteps = newValue } }
    }
    /// Of a workflow that has failed: how many steps it had; 0: that is not known.
    public package(set) var stepCount: UInt32 {
        get { rareFields?.stepCount ?? 0 }
        set { updateRareFields { $0.stepCount = newValue } }
    }
    /// For a task that a client completes: its `expires_in` in milliseconds, once `spec.expiry` holds the deadline instead.
    public package(set) var responseWindow: UInt64? {
        get { rareFields?.responseWindow }
        set { updateRareFields { $0.responseWindow = newValue } }
    }

    /// This run has looked up its signals by name. See `Signals`.
    public package(set) var hasResolvedSignals: Bool {
        get { rareFields?.hasResolvedSignals ?? false }
        set { updateRareFields { $0.hasResolvedSignals = newValue } }
    }

    /// Of a workflow, ascending by name. No event says it: the owner adds it to what it tells (`TaskOwner.workflow`).
    public package(set) var groups: [GroupCounts] {
        get { rareFields?.groups ?? [] }
        set { updateRareFields { $0.groups = newValue } }
    }
}

extension TaskRecord {
    /// Of the current attempt, while `processing`.
    public package(set) var lease: Lease? {
        get { executionState.get { $0.lease } }
        set { executionState.set(isDefault: newValue == nil) { $0.lease = newValue } }
    }
    /// Leases of this run.
    public package(set) var attempts: UInt32 {
        get { executionState.get { $0.attempts } ?? 0 }
        set { executionState.set(isDefault: newValue == 0) { $0.attempts = newValue } }
    }
    /// Leases of this run that ended before their attempt had begun: the grant never arrived, or was given back.
    public package(set) var unstartedLeases: UInt32 {
        get { executionState.get { $0.unstartedLeases } ?? 0 }
        set { executionState.set(isDefault: newValue == 0) { $0.unstartedLeases = newValue } }
    }
    /// Attempts of this run that failed.
    public package(set) var failures: UInt32 {
        get { executionState.get { $0.failures } ?? 0 }
        set { executionState.set(isDefault: newValue == 0) { $0.failures = newValue } }
    }
    /// Attempts of this run that were cut off after they had begun.
    public package(set) var interruptions: UInt32 {
        get { executionState.get { $0.interruptions } ?? 0 }
        set { executionState.set(isDefault: newValue == 0) { $0.interruptions = newValue } }
    }
    /// How many of the interruptions came before the last new checkpoint.
    public package(set) var interruptionsBeforeProgress: UInt32 {
        get { executionState.get { $0.interruptionsBeforeProgress } ?? 0 }
        set { executionState.set(isDefault: newValue == 0) { $0.interruptionsBeforeProgress = newValue } }
    }
    public package(set) var duplicatesDiscarded: UInt32 {
        get { executionState.get { $0.duplicatesDiscarded } ?? 0 }
        set { executionState.set(isDefault: newValue == 0) { $0.duplicatesDiscarded = newValue } }
    }
    /// Of the last attempt.
    public package(set) var startedAt: Timestamp? {
        get { executionState.get { $0.startedAt } }
        set { executionState.set(isDefault: newValue == nil) { $0.startedAt = newValue } }
    }
    /// Who had the last attempt.
    public package(set) var worker: NodeName? {
        get { executionState.get { $0.worker } }
        set { executionState.set(isDefault: newValue == nil) { $0.worker = newValue } }
    }
    /// When the last attempt was leased; nil if that attempt is in the history.
    public package(set) var leasedAt: Timestamp? {
        get { executionState.get { $0.leasedAt } }
        set { executionState.set(isDefault: newValue == nil) { $0.leasedAt = newValue } }
    }
    public package(set) var finishedAt: Timestamp? {
        get { executionState.get { $0.finishedAt } }
        set { executionState.set(isDefault: newValue == nil) { $0.finishedAt = newValue } }
    }
    public package(set) var result: TaskResult? {
        get { executionState.get { $0.result } }
        set { executionState.set(isDefault: newValue == nil) { $0.result = newValue } }
    }
    /// Of the last failed attempt.
    public package(set) var failure: TaskFailure? {
        get { executionState.get { $0.failure } }
        set { executionState.set(isDefault: newValue == nil) { $0.failure = newValue } }
    }
    /// The token under which the last outcome was reached, of this run or of the one before.
    public package(set) var finalToken: FencingToken? {
        get { executionState.get { $0.finalToken } }
        set { executionState.set(isDefault: newValue == nil) { $0.finalToken = newValue } }
    }
    /// Of a workflow: the step by which it fails, once that is decided.
    public package(set) var failedBy: TaskID? {
        get { executionState.get { $0.failedBy } }
        set { executionState.set(isDefault: newValue == nil) { $0.failedBy = newValue } }
    }
    /// What an attempt has left for the next one, and for a later run: JSON; empty: nothing.
    public package(set) var checkpoint: [UInt8] {
        get { executionState.get { $0.checkpoint } ?? [] }
        set { executionState.set(isDefault: newValue.isEmpty) { $0.checkpoint = newValue } }
    }
    /// Of the attempt that runs. No event says it: the owner adds it to what it tells (`TaskOwner.withProgress`).
    public package(set) var progress: TaskProgress? {
        get { executionState.get { $0.progress } }
        set { executionState.set(isDefault: newValue == nil) { $0.progress = newValue } }
    }
    public package(set) var history: TaskHistory {
        get { executionState.get { $0.history } ?? TaskHistory() }
        set { executionState.set(isDefault: newValue == TaskHistory()) { $0.history = newValue } }
    }
}
