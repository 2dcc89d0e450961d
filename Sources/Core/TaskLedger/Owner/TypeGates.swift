public import ApusPrimitives

/// What an owner has to know of the settings of one type of tasks.
public struct TypeRules: Hashable, Sendable {
    /// A circuit breaker.
    public struct Breaker: Hashable, Sendable {
        /// It opens after so many failed attempts in a row.
        public var failures: UInt32
        /// For so long, nothing starts then.
        public var rest: Duration

        public init(failures: UInt32, rest: Duration) {
            self.failures = failures
            self.rest = rest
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
    var restsUntil: Instant?
    /// It has rested, and nothing has completed since.
    var isTrying = false

    var isClosed: Bool {
        restsUntil != nil || isTrying && !running.isEmpty || rules.concurrency.map { running.count >= $0 } ?? false
    }

    var breakerState: BreakerState? { restsUntil.map { .open(until: $0) } ?? (isTrying ? .halfOpen : nil) }

    mutating func noteEnd(hasFailed: Bool, at now: Instant) {
        guard let breaker = rules.breaker else { return }
        failures = hasFailed ? failures + 1 : 0
        guard hasFailed else { return endRest(isTrying: false) }
        // What began before it has opened says nothing new.
        if restsUntil == nil, isTrying || failures >= breaker.failures { restsUntil = now + breaker.rest }
    }

    mutating func endRest(isTrying: Bool) {
        restsUntil = nil
        self.isTrying = isTrying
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
    var nextAlarm: Instant? { isEmpty ? nil : byType.values.compactMap(\.restsUntil).min() }

    /// Every change of a gate goes through here, so that the ready queue knows which are closed.
    private mutating func update(_ type: String, _ ready: inout ReadyQueues, _ change: (inout TypeGate) -> Void) {
        guard let place = byType.index(forKey: type) else { return }
        change(&byType.values[place])
        ready.setClosed(byType[type]?.isClosed == true, type)
    }

    mutating func setRules(_ new: [String: TypeRules], running: [String: [TaskID: LedgerID]], ready: inout ReadyQueues)
    {
        for type in byType.keys.sorted() where new[type] == nil {
            byType[type] = nil
            ready.setClosed(false, type)
        }
        for (type, rules) in new.sorted(by: { $0.key < $1.key }) {
            byType[type, default: TypeGate(rules: rules)].rules = rules
            update(type, &ready) { gate in
                gate.running = running[type] ?? [:]
                if rules.breaker == nil { gate.endRest(isTrying: false) }
            }
        }
    }

    /// A task is leased, or not any more.
    mutating func noteRunning(_ record: TaskRecord, in ledger: LedgerID, ready: inout ReadyQueues) {
        update(record.spec.type, &ready) { $0.running[record.id] = record.status == .processing ? ledger : nil }
    }

    mutating func endAll(of ledger: LedgerID, ready: inout ReadyQueues) {
        for type in byType.keys.sorted() {
            update(type, &ready) { gate in gate.running = gate.running.filter { $0.value != ledger } }
        }
    }

    /// An attempt has ended.
    ///
    /// - Parameter hasFailed: in a way that may pass: what is wrong with a task itself says nothing of its type.
    mutating func noteEnd(of type: String, hasFailed: Bool, at now: Instant, ready: inout ReadyQueues) {
        update(type, &ready) { $0.noteEnd(hasFailed: hasFailed, at: now) }
    }

    mutating func endRests(at now: Instant, ready: inout ReadyQueues) {
        for (type, gate) in byType where gate.restsUntil.map({ $0 <= now }) ?? false {
            update(type, &ready) { $0.endRest(isTrying: true) }
        }
    }

    func waitCause(of type: String) -> WaitCause? {
        guard let gate = byType[type], gate.isClosed else { return nil }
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
