public import ApusPrimitives

/// A task that an executor may run under a fencing token.
public struct Assignment: Hashable, Sendable {
    public var ledger: LedgerID
    public var id: TaskID
    public var token: FencingToken
    public var spec: TaskSpec
    /// Whether the task must run alone on its node, because it may have crashed other nodes.
    public var isIsolated: Bool
    /// The outcomes of the task's dependencies, in the order in which `spec` lists them. Nil for a dependency without a
    /// recorded outcome.
    public var parents: [ParentOutcome?]
    /// The JSON checkpoint from an earlier attempt, or empty if there is none.
    public var checkpoint: [UInt8]
    /// Whether the process of an earlier attempt died. If the handler supports it, the task then runs in a subprocess.
    public var isSuspect: Bool
    /// The tasks and signals that earlier attempts waited for, since the task was submitted or last retried manually.
    public var awaited: [Awaited] = []
    /// Whether the task has no retries left, so that a failure of this attempt is final.
    public var isLastAttempt = false
    /// Whether `returnedLeases` is positive. The previous release sends both fields.
    public var wasReturnedUnstarted = false
    /// When the task was first leased in this run, as far as its history reaches. Nil unless the lease is fixed.
    public var firstLeasedAt: Timestamp?
    /// The number of earlier leases in this run that are known not to have started.
    public var returnedLeases: UInt32 = 0
    /// For a worker's lease, `TaskRecord.maxRunningOnWorker`.
    public var maxRunning: UInt32?

    public init(
        ledger: LedgerID, id: TaskID, token: FencingToken, spec: TaskSpec, isIsolated: Bool,
        parents: [ParentOutcome?] = [],
        checkpoint: [UInt8] = [], isSuspect: Bool = false
    ) {
        self.isSuspect = isSuspect
        self.ledger = ledger
        self.id = id
        self.token = token
        self.spec = spec
        self.isIsolated = isIsolated
        self.parents = parents
        self.checkpoint = checkpoint
    }

    public var attempt: AttemptID { AttemptID(ledger: ledger, id: id, token: token) }
}

extension Assignment {
    /// Creates the assignment for the task's next attempt, with a fencing token from the primary's term.
    init(nextAttemptOf record: TaskRecord, ledger: LedgerID, term: Term) {
        self.init(
            ledger: ledger, id: record.id,
            token: FencingToken(run: record.run, term: term, attempt: record.attempts + 1),
            spec: record.spec, isIsolated: record.isSuspectedPoison, parents: record.parents,
            checkpoint: record.checkpoint,
            isSuspect: record.interruptions > 0 || record.failure?.type == TaskFailure.processEnded)
        awaited = record.awaited
        isLastAttempt = !record.hasRetriesLeft
        returnedLeases = record.returnedLeases
        wasReturnedUnstarted = returnedLeases > 0
    }
}

/// Identifies one attempt of one task.
public struct AttemptID: Hashable, Sendable {
    public var ledger: LedgerID
    public var id: TaskID
    public var token: FencingToken

    public init(ledger: LedgerID, id: TaskID, token: FencingToken) {
        self.ledger = ledger
        self.id = id
        self.token = token
    }
}
