public import ApusPrimitives

/// What an owner has to know of the settings of one type of tasks.
public struct TypeRules: Hashable, Sendable {
    /// A circuit breaker.
    public struct Breaker: Hashable, Sendable {
        /// It opens after so many failed attempts in a row.
        public var failures: UInt32
        /// For so long, nothing starts then.
        public var cooldown: Duration

        public init(failures: UInt32, cooldown: Duration) {
            self.failures = failures
            self.cooldown = cooldown
        }
    }

    /// Of the tasks that this node owns, so many run at the same time, wherever; nil: there is no limit.
    public var concurrency: Int?
    public var breaker: Breaker?

    public init(concurrency: Int? = nil, breaker: Breaker? = nil) {
        self.concurrency = concurrency
        self.breaker = breaker
    }
}

/// The state of a circuit breaker, as others are told.
public enum BreakerState: Hashable, Sendable {
    /// Nothing starts until then.
    case open(until: Instant)
    /// One task at a time starts, until one completes.
    case halfOpen
}

/// What may start of a type with limits.
struct TypeGate: Sendable {
    var rules: TypeRules
    /// Tasks that run, or are about to, and their ledgers.
    var running: [TaskID: LedgerID] = [:]  // Bound: open tasks.
    /// Attempts in a row.
    var failures: UInt32 = 0
    var breakerOpenUntil: Instant?
    /// It has rested, and nothing has completed since.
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
        // What began before it has opened says nothing new.
        if breakerOpenUntil == nil, isHalfOpen || failures >= breaker.failures {
            breakerOpenUntil = now + breaker.cooldown
        }
    }

    mutating func endCooldown(isHalfOpen: Bool) {
        breakerOpenUntil = nil
        self.isHalfOpen = isHalfOpen
    }
}

/// Limits and circuit breakers of types of tasks: each owner keeps them for the tasks that it owns, no matter who runs them.
///
/// | breaker | when | what starts |
/// | --- | --- | --- |
/// | closed | as a rule | as many as may run at the same time |
/// | open | so many attempts in a row have failed in a way that may pass | nothing, for its rest |
/// | half-open | after that | one at a time, until one completes; if it fails, the breaker opens again |
///
/// What does not start is ready all the while: it uses no attempt, and has its place in the queue.
struct TypeGates: Sendable {
    private(set) var byType: [String: TypeGate] = [:]  // Bound: settings.

    var isEmpty: Bool { byType.isEmpty }
    /// When the first breaker has been open for long enough.
    var nextCooldownEnd: Instant? { isEmpty ? nil : byType.values.compactMap(\.breakerOpenUntil).min() }

    /// Every change of a gate goes through here, so that the ready queue knows which are closed.
    private mutating func update(_ type: String, _ ready: inout FilteredReadyQueue, _ change: (inout TypeGate) -> Void)
    {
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
            update(type, &ready) { gate in
                gate.running = running[type] ?? [:]
                if rules.breaker == nil { gate.endCooldown(isHalfOpen: false) }
            }
        }
    }

    /// A task is leased, or not any more.
    mutating func updateRunning(_ record: TaskRecord, in ledger: LedgerID, ready: inout FilteredReadyQueue) {
        update(record.spec.type, &ready) { $0.running[record.id] = record.status == .processing ? ledger : nil }
    }

    mutating func removeRunningTasks(of ledger: LedgerID, ready: inout FilteredReadyQueue) {
        for type in byType.keys.sorted() {
            update(type, &ready) { gate in gate.running = gate.running.filter { $0.value != ledger } }
        }
    }

    /// An attempt has ended.
    ///
    /// - Parameter hasFailed: in a way that may pass: what is wrong with a task itself says nothing of its type.
    mutating func recordAttemptResult(
        of type: String, hasFailed: Bool, at now: Instant, ready: inout FilteredReadyQueue
    ) {
        update(type, &ready) { $0.recordAttemptResult(hasFailed: hasFailed, at: now) }
    }

    mutating func endExpiredCooldowns(at now: Instant, ready: inout FilteredReadyQueue) {
        for (type, gate) in byType where gate.breakerOpenUntil.map({ $0 <= now }) ?? false {
            update(type, &ready) { $0.endCooldown(isHalfOpen: true) }
        }
    }

    func waitCause(of type: String) -> WaitCause? {
        guard let gate = byType[type], gate.isBlocked else { return nil }
        return gate.breakerState.map { .breakerOpen($0) } ?? .typeLimited
    }
}

extension TaskOwner {
    /// A view: the rules of types that have any; all others are as without.
    public mutating func setTypeRules(_ new: [String: TypeRules]) {
        let running = new.isEmpty ? [:] : runningTasks(of: Set(new.keys))
        gates.setRules(new, running: running, ready: &ready)
    }

    private func runningTasks(of types: Set<String>) -> [String: [TaskID: LedgerID]] {
        var running: [String: [TaskID: LedgerID]] = [:]
        for ledger in ledgers {
            for id in ledger.primary.state.leased {
                guard let type = ledger.primary.state[id]?.spec.type, types.contains(type) else { continue }
                running[type, default: [:]][id] = ledger.primary.id
            }
        }
        return running
    }

    /// Breakers that are not closed, ascending by type, and the queues in which tasks wait for them.
    public var openBreakers: [(type: String, state: BreakerState, queues: [String])] {
        gates.byType.compactMap { type, gate in gate.breakerState.map { (type, $0, ready.queues(of: type)) } }
            .sorted { $0.type < $1.type }
    }
}
