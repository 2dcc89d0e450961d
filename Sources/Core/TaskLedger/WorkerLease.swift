public import ApusPrimitives

/// The lease of a worker, as the worker shows it: which attempt, and who was given it.
///
/// A worker is a program of a user that asks nodes for tasks by HTTP, and is no member. It has a name of its own choice. The
/// generation beside it is drawn at random for each grant: a lease that was given to another one is recognised by it.
public struct WorkerLease: Hashable, Sendable {
    public var attempt: AttemptID
    public var holder: NodeID

    public init(attempt: AttemptID, holder: NodeID) {
        self.attempt = attempt
        self.holder = holder
    }
}

/// As workers are told it. It means nothing to them.
extension WorkerLease: LosslessStringConvertible {
    public var description: String {
        let token = attempt.token
        return "\(attempt.id).\(attempt.ledger.rawValue).\(token.run).\(token.term).\(token.attempt)."
            + "\(String(holder.generation.rawValue, radix: 16)).\(holder.name)"
    }

    public init?(_ text: String) {
        let parts = text.utf8.split(separator: UInt8(ascii: "."), maxSplits: 6, omittingEmptySubsequences: false).map {
            String(Substring($0))
        }
        guard parts.count == 7, let id = TaskID(parts[0]), let ledger = UInt32(parts[1]),
            let run = UInt32(parts[2]), let term = UInt64(parts[3]), (1...1 << 62).contains(term),
            let number = UInt32(parts[4]), let generation = UInt64(parts[5], radix: 16),
            let name = NodeName(parts[6])
        else { return nil }
        attempt = AttemptID(
            ledger: LedgerID(ledger), id: id, token: Token(run: run, term: Term(term), attempt: number))
        holder = NodeID(name: name, generation: Generation(generation))
    }
}

/// What a worker has of an owner's tasks, and would take.
public struct WorkerVisit: Hashable, Sendable {
    public var worker: NodeName
    /// For how many milliseconds from now on nobody may hear of it.
    public var silence: UInt32
    /// Tasks that it would take.
    public var wanted: UInt32
    /// Only of these types.
    public var taskTypes: [String]
    /// Only of these queues; none: of all.
    public var queues: [String]
    public var held: [WorkerLease]
    /// It has nothing else: what it was given besides has not arrived, or was given up.
    public var isAll: Bool
    /// It may be gone: the node at which it was last has lost it.
    public var isFarewell: Bool
    /// Tasks that it would take before all others. What somebody else has by now is replaced by the owner's next.
    public var chosen: [TaskID]
    /// Unless that comes after what others offer: the key of theirs, as `ReadyQueue` has it.
    public var bound: Instant?
    /// Of how many more the owner is to tell: those that it would give next. See `OfferBook`.
    public var offers: Int

    public init(
        worker: NodeName, silence: UInt32, wanted: UInt32 = 0, taskTypes: [String] = [], queues: [String] = [],
        held: [WorkerLease] = [], isAll: Bool = false, isFarewell: Bool = false, chosen: [TaskID] = [],
        bound: Instant? = nil,
        offers: Int = 0
    ) {
        self.worker = worker
        self.silence = silence
        self.wanted = wanted
        self.taskTypes = taskTypes
        self.queues = queues
        self.held = held
        self.isAll = isAll
        self.isFarewell = isFarewell
        self.chosen = chosen
        self.bound = bound
        self.offers = offers
    }
}

/// A lease that a worker need not go on with.
public struct StoppedLease: Hashable, Sendable {
    public enum Reason: UInt8, Hashable, Sendable, CaseIterable {
        /// A client wants the task cancelled.
        case cancelled = 1
        /// The time of the attempt is up.
        case timeout = 2
        /// The task has its outcome, or somebody else has it by now.
        case lost = 3
    }

    public var lease: WorkerLease
    public var reason: Reason

    public init(_ lease: WorkerLease, _ reason: Reason) {
        self.lease = lease
        self.reason = reason
    }
}

/// The owner's answer to a visit.
public struct WorkerGrant: Hashable, Sendable {
    /// The worker, under the generation of this grant.
    public var holder: NodeID
    public var assignments: [Assignment]
    public var stopped: [StoppedLease]
    /// Nil: it was not asked for them, or does not know them.
    public var offers: Offers?

    public init(holder: NodeID, assignments: [Assignment], stopped: [StoppedLease], offers: Offers? = nil) {
        self.holder = holder
        self.assignments = assignments
        self.stopped = stopped
        self.offers = offers
    }
}

/// Leases of workers that an owner looks after, and when they end. Memory only: a new owner gives each lease its recorded duration again.
struct WorkerWatches: Sendable {
    struct Watch: Sendable {
        let lease: WorkerLease
        var silence: Duration
        /// Somebody has to have heard of the worker by then.
        var heardBy: Instant
        /// The time of the attempt is up.
        var end: Instant
        /// The node at which the worker was last.
        var desk: NodeName?
        /// When it is looked at next; nil: nothing is set.
        var alarm: Instant?
        /// The sequence number of the entry that last changed the duration of the lease.
        var changedBy: UInt64 = 0

        var next: Instant { min(heardBy, end) }
    }

    private var watches: [TaskID: Watch] = [:]  // Bound: open tasks.
    private var tasks: [NodeName: Set<TaskID>] = [:]  // Bound: open tasks.
    /// Workers that are to ask again, since a lease of theirs has ended or is to end: by the node at which they were last.
    private var called: [NodeName: Set<NodeName>] = [:]  // Bound: members.

    subscript(id: TaskID) -> Watch? { watches[id] }

    /// Ascending.
    func tasks(of worker: NodeName) -> [TaskID] { tasks[worker]?.sorted() ?? [] }

    mutating func begin(_ watch: Watch) {
        let id = watch.lease.attempt.id
        remove(id)
        watches[id] = watch
        tasks[watch.lease.holder.name, default: []].insert(id)
    }

    /// Somebody has heard of the worker.
    mutating func renew(_ id: TaskID, for silence: Duration, at now: Instant, desk: NodeName?) {
        watches[id]?.silence = silence
        watches[id]?.heardBy = now + silence
        if let desk { watches[id]?.desk = desk }
    }

    mutating func noteChange(of id: TaskID, by sequence: UInt64) { watches[id]?.changedBy = sequence }

    /// The worker has left the node at which it was. If it has been at another one since, that knows better.
    mutating func shorten(_ id: TaskID, to silence: Duration, at now: Instant, desk: NodeName) {
        guard let watch = watches[id], watch.desk == nil || watch.desk == desk else { return }
        watches[id]?.heardBy = min(watch.heardBy, now + silence)
    }

    /// It does not end before that.
    mutating func postpone(_ id: TaskID, to time: Instant) {
        guard let watch = watches[id] else { return }
        watches[id]?.heardBy = max(watch.heardBy, time)
        watches[id]?.end = max(watch.end, time)
    }

    /// When it has to be looked at, and what was set instead, if that is sooner.
    mutating func moveAlarm(of id: TaskID) -> (from: Instant?, to: Instant)? {
        guard let watch = watches[id], watch.alarm.map({ watch.next < $0 }) ?? true else { return nil }
        watches[id]?.alarm = watch.next
        return (watch.alarm, watch.next)
    }

    /// Nil: another alarm is set for it.
    mutating func takeAlarm(of id: TaskID, at now: Instant) -> Watch? {
        guard let watch = watches[id], watch.alarm.map({ $0 <= now }) ?? true else { return nil }
        watches[id]?.alarm = nil
        return watch
    }

    /// Nobody could have heard of any worker for a while.
    mutating func renewAll(at now: Instant) {
        for (id, watch) in watches { watches[id]?.heardBy = now + watch.silence }
    }

    /// The worker is to hear that this lease is not what it was.
    mutating func call(_ id: TaskID) {
        guard let watch = watches[id], let desk = watch.desk else { return }
        called[desk, default: []].insert(watch.lease.holder.name)
    }

    mutating func takeCalled() -> [(desk: NodeName, workers: [NodeName])] {
        guard !called.isEmpty else { return [] }
        defer { called = [:] }
        return called.sorted { $0.key < $1.key }.map { ($0.key, $0.value.sorted()) }
    }

    /// - Returns: the alarm that was set for it.
    @discardableResult
    mutating func remove(_ id: TaskID) -> Instant? {
        guard let watch = watches.removeValue(forKey: id) else { return nil }
        let worker = watch.lease.holder.name
        tasks[worker]?.remove(id)
        if tasks[worker]?.isEmpty == true { tasks[worker] = nil }
        return watch.alarm
    }

    /// The same, and the worker is called.
    mutating func end(_ id: TaskID) -> Instant? {
        guard !watches.isEmpty else { return nil }
        call(id)
        return remove(id)
    }

    mutating func endAll(of ledger: LedgerID) {
        for id in watches.values.lazy.filter({ $0.lease.attempt.ledger == ledger }).map(\.lease.attempt.id) {
            remove(id)
        }
    }
}
