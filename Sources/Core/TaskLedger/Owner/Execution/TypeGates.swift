public import ApusPrimitives

/// The settings of one task type that an owner enforces.
public struct TypeRules: Hashable, Sendable {
    /// The settings of a circuit breaker.
    public struct Breaker: Hashable, Sendable {
        /// The number of consecutive failed attempts that opens the breaker.
        public var failures: UInt32
        /// How long the breaker stays open, during which no task of the type starts.
        public var cooldown: Duration

        public init(failures: UInt32, cooldown: Duration) {
            self.failures = failures
            self.cooldown = cooldown
        }
    }

    /// The maximum number of this owner's tasks of the type that run at once, on any executor. Nil means no limit.
    public var concurrency: Int?
    public var breaker: Breaker?

    public init(concurrency: Int? = nil, breaker: Breaker? = nil) {
        self.concurrency = concurrency
        self.breaker = breaker
    }
}

/// The state of a circuit breaker that is not closed.
public enum BreakerState: Hashable, Sendable {
    /// No task of the type starts until this time.
    case open(until: Instant)
    /// The cooldown has ended. Only one task of the type runs at a time, until an attempt succeeds or the breaker opens
    /// again.
    case halfOpen
}

/// The concurrency and circuit breaker state of one task type.
struct TypeGate: Sendable {
    var rules: TypeRules
    /// The leased tasks of the type, with their ledgers.
    var running: [TaskID: LedgerID] = [:]  // Bound: one entry per unfinished task.
    /// The number of consecutive failed attempts.
    var failures: UInt32 = 0
    var breakerOpenUntil: Instant?
    /// Whether the circuit breaker's cooldown has ended and no attempt has succeeded since.
    var isHalfOpen = false

    var isBlocked: Bool {
        breakerOpenUntil != nil || isHalfOpen && !running.isEmpty
            || rules.concurrency.map { running.count >= $0 } ?? false
    }

    var breakerState: BreakerState? { breakerOpenUntil.map { .open(until: $0) } ?? (isHalfOpen ? .halfOpen : nil) }

    mutating func recordAttemptResult(hasFailed: Bool, at now: Instant) {
        guard let breaker = rules.breaker else { return }
        failures = hasFailed ? failures + 1 : 0
        guard hasFailed else { return endCooldown(isHalfOpen: false) }
        // Open the breaker only if it is not open already. A failure while it is open comes from an attempt that
        // started earlier, and must not extend the cooldown.
        if breakerOpenUntil == nil, isHalfOpen || failures >= breaker.failures {
            breakerOpenUntil = now + breaker.cooldown
        }
    }

    mutating func endCooldown(isHalfOpen: Bool) {
        breakerOpenUntil = nil
        self.isHalfOpen = isHalfOpen
    }
}

/// Enforces the concurrency limits and circuit breakers of task types. Each owner enforces them for its own tasks, on
/// any executor.
///
/// | Breaker | Condition | Tasks that start |
/// | --- | --- | --- |
/// | closed | normal operation | up to the concurrency limit |
/// | open | too many consecutive attempts failed with a retryable error | none, until the cooldown ends |
/// | half-open | after the cooldown | one at a time until one completes; a failure opens the breaker again |
///
/// A task that is held back stays ready: it uses no attempt, and keeps its position in the queue.
struct TypeGates: Sendable {
    private(set) var byType: [String: TypeGate] = [:]  // Bound: one entry per configured task type.
    /// The `breakerOpenUntil` of each type whose circuit breaker is open.
    private var cooldownEnds = Deadlines<String>()  // Bound: at most one entry per element of `byType`.

    var isEmpty: Bool { byType.isEmpty }
    /// When the earliest cooldown ends, or nil if no breaker is open.
    var nextCooldownEnd: Instant? { cooldownEnds.earliest }

    /// Mutates the state of a task type, and then blocks or unblocks the type in the ready queue. Every change to a
    /// `TypeGate` must use this method.
    private mutating func modifyGate(
        ofType type: String, readyQueue: inout FilteredReadyQueue, _ change: (inout TypeGate) -> Void
    ) {
        guard let position = byType.index(forKey: type) else { return }
        change(&byType.values[position])
        cooldownEnds[type] = byType.values[position].breakerOpenUntil
        readyQueue.setBlocked(byType[type]?.isBlocked == true, taskType: type)
    }

    mutating func setRules(
        _ rulesByType: [String: TypeRules], runningTasksByType: [String: [TaskID: LedgerID]],
        readyQueue: inout FilteredReadyQueue
    ) {
        for type in byType.keys.indexSorted() where rulesByType[type] == nil {
            byType[type] = nil
            cooldownEnds[type] = nil
            readyQueue.setBlocked(false, taskType: type)
        }
        for (type, rules) in rulesByType.indexSorted(by: { $0.key < $1.key }) {
            byType[type, default: TypeGate(rules: rules)].rules = rules
            modifyGate(ofType: type, readyQueue: &readyQueue) { gate in
                gate.running = runningTasksByType[type] ?? [:]
                if rules.breaker == nil { gate.endCooldown(isHalfOpen: false) }
            }
        }
    }

    /// Updates the running tasks of a type after a task was leased or its lease ended.
    mutating func updateRunningTasks(for record: TaskRecord, in ledger: LedgerID, readyQueue: inout FilteredReadyQueue)
    {
        modifyGate(ofType: record.spec.type, readyQueue: &readyQueue) {
            $0.running[record.id] = record.status == .processing ? ledger : nil
        }
    }

    mutating func removeRunningTasks(of ledger: LedgerID, readyQueue: inout FilteredReadyQueue) {
        for type in byType.keys.indexSorted() {
            modifyGate(ofType: type, readyQueue: &readyQueue) { gate in
                gate.running = gate.running.filter { $0.value != ledger }
            }
        }
    }

    /// Updates the type's circuit breaker after an attempt has ended.
    ///
    /// - Parameter hasFailed: Whether the attempt failed with a retryable error. A permanent error is specific to the
    ///   task, and does not count against its type.
    mutating func recordAttemptResult(
        ofType type: String, hasFailed: Bool, at now: Instant, readyQueue: inout FilteredReadyQueue
    ) {
        modifyGate(ofType: type, readyQueue: &readyQueue) { $0.recordAttemptResult(hasFailed: hasFailed, at: now) }
    }

    mutating func endExpiredCooldowns(at now: Instant, readyQueue: inout FilteredReadyQueue) {
        for type in cooldownEnds.takeDueNames(at: now) {
            modifyGate(ofType: type, readyQueue: &readyQueue) { $0.endCooldown(isHalfOpen: true) }
        }
    }

    func waitCause(ofType type: String) -> WaitCause? {
        guard let gate = byType[type], gate.isBlocked else { return nil }
        return gate.breakerState.map { .breakerOpen($0) } ?? .typeLimited
    }
}
