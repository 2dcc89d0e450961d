public import ApusPrimitives

/// What has come of a task. One that waits has nothing of it, and there may be a million of those.
struct Course: Omissible {
    var lease: Lease?
    var attempts: UInt32 = 0
    var idleLeases: UInt32 = 0
    var failures: UInt32 = 0
    var interruptions: UInt32 = 0
    var pardoned: UInt32 = 0
    var duplicatesDiscarded: UInt32 = 0
    var startedAt: Timestamp?
    var worker: NodeName?
    var leasedAt: Timestamp?
    var finishedAt: Timestamp?
    var result: TaskResult?
    var failure: TaskFailure?
    var finalToken: Token?
    var failedBy: TaskID?
    var checkpoint: [UInt8] = []
    var progress: TaskProgress?
    var history = TaskHistory()
    var seldom = Aside<Seldom>()
}

/// What has come of few tasks.
struct Seldom: Omissible {
    var awaited: [Awaited] = []
    var awaitsAny = false
    var hasMetGroup = false
    var isMending = false
    var stepCount: UInt32 = 0
    var groups: [GroupCounts] = []
    var responseWindow: UInt64?
    var hasResolvedSignals = false
}

extension TaskRecord {
    var seldom: Seldom? { course.get { $0.seldom.value } }

    mutating func changeSeldom(_ change: (inout Seldom) -> Void) {
        var value = seldom ?? Seldom()
        change(&value)
        let isNothing = value == Seldom()
        course.set(isNothing: isNothing) { $0.seldom.set(isNothing: isNothing) { $0 = value } }
    }

    /// Whether any field of `Seldom` is set.
    package var hasSeldomFields: Bool { seldom != nil }
    /// What the attempts of this run have waited for. See `Suspending`.
    public package(set) var awaited: [Awaited] {
        get { seldom?.awaited ?? [] }
        set { changeSeldom { $0.awaited = newValue } }
    }
    /// The first of those that are open is enough.
    public package(set) var awaitsAny: Bool {
        get { seldom?.awaitsAny ?? false }
        set { changeSeldom { $0.awaitsAny = newValue } }
    }
    /// Of a step that waits for a group: that is over. See `Groups`.
    public package(set) var hasMetGroup: Bool {
        get { seldom?.hasMetGroup ?? false }
        set { changeSeldom { $0.hasMetGroup = newValue } }
    }
    /// Of a workflow: its steps are being run again. See `Mending`.
    public package(set) var isMending: Bool {
        get { seldom?.isMending ?? false }
        set { changeSeldom { $0.isMending = newValue } }
    }
    /// Of a workflow that has failed: how many steps it had; 0: that is not known.
    public package(set) var stepCount: UInt32 {
        get { seldom?.stepCount ?? 0 }
        set { changeSeldom { $0.stepCount = newValue } }
    }
    /// For a task that a client completes: its `expires_in` in milliseconds, once `spec.expiry` holds the deadline instead.
    public package(set) var responseWindow: UInt64? {
        get { seldom?.responseWindow }
        set { changeSeldom { $0.responseWindow = newValue } }
    }

    /// This run has looked up its signals by name. See `Signals`.
    public package(set) var hasResolvedSignals: Bool {
        get { seldom?.hasResolvedSignals ?? false }
        set { changeSeldom { $0.hasResolvedSignals = newValue } }
    }

    /// Of a workflow, ascending by name. No event says it: the owner adds it to what it tells (`TaskOwner.workflow`).
    public package(set) var groups: [GroupCounts] {
        get { seldom?.groups ?? [] }
        set { changeSeldom { $0.groups = newValue } }
    }
}

extension TaskRecord {
    /// Of the current attempt, while `processing`.
    public package(set) var lease: Lease? {
        get { course.get { $0.lease } }
        set { course.set(isNothing: newValue == nil) { $0.lease = newValue } }
    }
    /// Leases of this run.
    public package(set) var attempts: UInt32 {
        get { course.get { $0.attempts } ?? 0 }
        set { course.set(isNothing: newValue == 0) { $0.attempts = newValue } }
    }
    /// Leases of this run that ended before their attempt had begun: the grant never arrived, or was given back.
    public package(set) var idleLeases: UInt32 {
        get { course.get { $0.idleLeases } ?? 0 }
        set { course.set(isNothing: newValue == 0) { $0.idleLeases = newValue } }
    }
    /// Attempts of this run that failed.
    public package(set) var failures: UInt32 {
        get { course.get { $0.failures } ?? 0 }
        set { course.set(isNothing: newValue == 0) { $0.failures = newValue } }
    }
    /// Attempts of this run that were cut off after they had begun.
    public package(set) var interruptions: UInt32 {
        get { course.get { $0.interruptions } ?? 0 }
        set { course.set(isNothing: newValue == 0) { $0.interruptions = newValue } }
    }
    /// How many of the interruptions came before the last new checkpoint.
    public package(set) var pardoned: UInt32 {
        get { course.get { $0.pardoned } ?? 0 }
        set { course.set(isNothing: newValue == 0) { $0.pardoned = newValue } }
    }
    public package(set) var duplicatesDiscarded: UInt32 {
        get { course.get { $0.duplicatesDiscarded } ?? 0 }
        set { course.set(isNothing: newValue == 0) { $0.duplicatesDiscarded = newValue } }
    }
    /// Of the last attempt.
    public package(set) var startedAt: Timestamp? {
        get { course.get { $0.startedAt } }
        set { course.set(isNothing: newValue == nil) { $0.startedAt = newValue } }
    }
    /// Who had the last attempt.
    public package(set) var worker: NodeName? {
        get { course.get { $0.worker } }
        set { course.set(isNothing: newValue == nil) { $0.worker = newValue } }
    }
    /// When the last attempt was leased; nil if that attempt is in the history.
    public package(set) var leasedAt: Timestamp? {
        get { course.get { $0.leasedAt } }
        set { course.set(isNothing: newValue == nil) { $0.leasedAt = newValue } }
    }
    public package(set) var finishedAt: Timestamp? {
        get { course.get { $0.finishedAt } }
        set { course.set(isNothing: newValue == nil) { $0.finishedAt = newValue } }
    }
    public package(set) var result: TaskResult? {
        get { course.get { $0.result } }
        set { course.set(isNothing: newValue == nil) { $0.result = newValue } }
    }
    /// Of the last failed attempt.
    public package(set) var failure: TaskFailure? {
        get { course.get { $0.failure } }
        set { course.set(isNothing: newValue == nil) { $0.failure = newValue } }
    }
    /// The token under which the last outcome was reached, of this run or of the one before.
    public package(set) var finalToken: Token? {
        get { course.get { $0.finalToken } }
        set { course.set(isNothing: newValue == nil) { $0.finalToken = newValue } }
    }
    /// Of a workflow: the step by which it fails, once that is decided.
    public package(set) var failedBy: TaskID? {
        get { course.get { $0.failedBy } }
        set { course.set(isNothing: newValue == nil) { $0.failedBy = newValue } }
    }
    /// What an attempt has left for the next one, and for a later run: JSON; empty: nothing.
    public package(set) var checkpoint: [UInt8] {
        get { course.get { $0.checkpoint } ?? [] }
        set { course.set(isNothing: newValue.isEmpty) { $0.checkpoint = newValue } }
    }
    /// Of the attempt that runs. No event says it: the owner adds it to what it tells (`TaskOwner.withProgress`).
    public package(set) var progress: TaskProgress? {
        get { course.get { $0.progress } }
        set { course.set(isNothing: newValue == nil) { $0.progress = newValue } }
    }
    public package(set) var history: TaskHistory {
        get { course.get { $0.history } ?? TaskHistory() }
        set { course.set(isNothing: newValue == TaskHistory()) { $0.history = newValue } }
    }
}
