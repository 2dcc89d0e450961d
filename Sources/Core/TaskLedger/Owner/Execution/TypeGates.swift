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
    /// One task runs at a time, until a task completes.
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
    /// Whether the cooldown has ended and no task has completed since.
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
        // An attempt that started before the breaker opened does not extend the cooldown.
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

    var isEmpty: Bool { byType.isEmpty }
    /// When the earliest cooldown ends, or nil if no breaker is open.
    var nextCooldownEnd: Instant? { isEmpty ? nil : byType.values.compactMap(\.breakerOpenUntil).min() }

    /// Mutates a gate and updates the ready queue's blocked types. Every change to a gate must use this method.
    private mutating func updateGate(
        ofType type: String, _ ready: inout FilteredReadyQueue, _ change: (inout TypeGate) -> Void
    ) {
        guard let position = byType.index(forKey: type) else { return }
        change(&byType.values[position])
        ready.setTypeBlocked(byType[type]?.isBlocked == true, type)
    }

    mutating func setRules(
        _ new: [String: TypeRules], running: [String: [TaskID: LedgerID]], ready: inout FilteredReadyQueue
    ) {
        for type in byType.keys.sorted() where new[type] == nil {
            byType[type] = nil
            ready.setTypeBlocked(false, type)
        }
        for (type, rules) in new.sorted(by: { $0.key < $1.key }) {
            byType[type, default: TypeGate(rules: rules)].rules = rules
            updateGate(ofType: type, &ready) { gate in
                gate.running = running[type] ?? [:]
                if rules.breaker == nil { gate.endCooldown(isHalfOpen: false) }
            }
        }
    }

    /// Updates the running tasks of a type after a task was leased or its lease ended.
    mutating func updateRunningTasks(_ record: TaskRecord, in ledger: LedgerID, ready: inout FilteredReadyQueue) {
        updateGate(ofType: record.spec.type, &ready) {
            $0.running[record.id] = record.status == .processing ? ledger : nil
        }
    }

    mutating func removeRunningTasks(of ledger: LedgerID, ready: inout FilteredReadyQueue) {
        for type in byType.keys.sorted() {
            updateGate(ofType: type, &ready) { gate in gate.running = gate.running.filter { $0.value != ledger } }
        }
    }

    /// Updates the type's circuit breaker after an attempt has ended.
    ///
    /// - Parameter hasFailed: Whether the attempt failed with a retryable error. A permanent error is specific to the
    ///   task, and does not count against its type.
    mutating func recordAttemptResult(
        of type: String, hasFailed: Bool, at now: Instant, ready: inout FilteredReadyQueue
    ) {
        updateGate(ofType: type, &ready) { $0.recordAttemptResult(hasFailed: hasFailed, at: now) }
    }

    mutating func endExpiredCooldowns(at now: Instant, ready: inout FilteredReadyQueue) {
        for (type, gate) in byType where gate.breakerOpenUntil.map({ $0 <= now }) ?? false {
            updateGate(ofType: type, &ready) { $0.endCooldown(isHalfOpen: true) }
        }
    }

    func waitCause(of type: String) -> WaitCause? {
        guard let gate = byType[type], gate.isBlocked else { return nil }
        return gate.breakerState.map { .breakerOpen($0) } ?? .typeLimited
    }
}
