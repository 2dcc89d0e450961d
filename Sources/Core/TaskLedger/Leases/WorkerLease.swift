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
            ledger: LedgerID(ledger), id: id, token: FencingToken(run: run, term: Term(term), attempt: number))
        holder = NodeID(name: name, generation: Generation(generation))
    }
}

/// What a worker has of an owner's tasks, and would take.
public struct WorkerLeaseRequest: Hashable, Sendable {
    public var worker: NodeName
    /// For how many milliseconds from now on nobody may hear of it.
    public var leaseMilliseconds: UInt32
    /// Tasks that it would take.
    public var wanted: UInt32
    /// Only of these types.
    public var taskTypes: [String]
    /// Only of these queues; none: of all.
    public var queues: [String]
    public var held: [WorkerLease]
    /// It has nothing else: what it was given besides has not arrived, or was given up.
    public var listsAllLeases: Bool
    /// It may be gone: the node at which it was last has lost it.
    public var isDisconnected: Bool
    /// Tasks that it would take before all others. What somebody else has by now is replaced by the owner's next.
    public var preferredTasks: [TaskID]
    /// Unless that comes after what others offer: the key of theirs, as `ReadyQueue` has it.
    public var sortKeyLimit: Instant?
    /// Of how many more the owner is to tell: those that it would give next. See `OfferBook`.
    public var offerLimit: Int

    public init(
        worker: NodeName, leaseMilliseconds: UInt32, wanted: UInt32 = 0, taskTypes: [String] = [],
        queues: [String] = [],
        held: [WorkerLease] = [], listsAllLeases: Bool = false, isDisconnected: Bool = false,
        preferredTasks: [TaskID] = [],
        sortKeyLimit: Instant? = nil,
        offerLimit: Int = 0
    ) {
        self.worker = worker
        self.leaseMilliseconds = leaseMilliseconds
        self.wanted = wanted
        self.taskTypes = taskTypes
        self.queues = queues
        self.held = held
        self.listsAllLeases = listsAllLeases
        self.isDisconnected = isDisconnected
        self.preferredTasks = preferredTasks
        self.sortKeyLimit = sortKeyLimit
        self.offerLimit = offerLimit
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
struct WorkerLeaseTracker: Sendable {
    struct TrackedLease: Sendable {
        let lease: WorkerLease
        var duration: Duration
        /// Somebody has to have heard of the worker by then.
        var expiresAt: Instant
        /// The time of the attempt is up.
        var attemptDeadline: Instant
        /// The node at which the worker was last.
        var contactNode: NodeName?
        /// When it is looked at next; nil: nothing is set.
        var timer: Instant?
        /// The sequence number of the entry that last changed the duration of the lease.
        var durationChangeSequence: UInt64 = 0

        var nextDeadline: Instant { min(expiresAt, attemptDeadline) }
    }

    private var trackedLeases: [TaskID: TrackedLease] = [:]  // Bound: open tasks.
    private var tasks: [NodeName: Set<TaskID>] = [:]  // Bound: open tasks.
    /// Workers that are to ask again, since a lease of theirs has ended or is to end: by the node at which they were last.
    private var workersToNotify: [NodeName: Set<NodeName>] = [:]  // Bound: members.

    subscript(id: TaskID) -> TrackedLease? { trackedLeases[id] }

    /// Ascending.
    func tasks(of worker: NodeName) -> [TaskID] { tasks[worker]?.sorted() ?? [] }

    mutating func startTracking(_ tracked: TrackedLease) {
        let id = tracked.lease.attempt.id
        remove(id)
        trackedLeases[id] = tracked
        tasks[tracked.lease.holder.name, default: []].insert(id)
    }

    /// Somebody has heard of the worker.
    mutating func renew(_ id: TaskID, for duration: Duration, at now: Instant, contactNode: NodeName?) {
        trackedLeases[id]?.duration = duration
        trackedLeases[id]?.expiresAt = now + duration
        if let contactNode { trackedLeases[id]?.contactNode = contactNode }
    }

    mutating func recordDurationChange(of id: TaskID, at sequence: UInt64) {
        trackedLeases[id]?.durationChangeSequence = sequence
    }

    /// The worker has left the node at which it was. If it has been at another one since, that knows better.
    mutating func shortenLease(_ id: TaskID, to duration: Duration, at now: Instant, contactNode: NodeName) {
        guard let tracked = trackedLeases[id], tracked.contactNode == nil || tracked.contactNode == contactNode else {
            return
        }
        trackedLeases[id]?.expiresAt = min(tracked.expiresAt, now + duration)
    }

    /// It does not end before that.
    mutating func postponeDeadlines(_ id: TaskID, to time: Instant) {
        guard let tracked = trackedLeases[id] else { return }
        trackedLeases[id]?.expiresAt = max(tracked.expiresAt, time)
        trackedLeases[id]?.attemptDeadline = max(tracked.attemptDeadline, time)
    }

    /// When it has to be looked at, and what was set instead, if that is sooner.
    mutating func rescheduleTimer(of id: TaskID) -> (from: Instant?, to: Instant)? {
        guard let tracked = trackedLeases[id], tracked.timer.map({ tracked.nextDeadline < $0 }) ?? true else {
            return nil
        }
        trackedLeases[id]?.timer = tracked.nextDeadline
        return (tracked.timer, tracked.nextDeadline)
    }

    /// Nil: another alarm is set for it.
    mutating func takeDueTimer(of id: TaskID, at now: Instant) -> TrackedLease? {
        guard let tracked = trackedLeases[id], tracked.timer.map({ $0 <= now }) ?? true else { return nil }
        trackedLeases[id]?.timer = nil
        return tracked
    }

    /// Nobody could have heard of any worker for a while.
    mutating func renewAll(at now: Instant) {
        for (id, tracked) in trackedLeases { trackedLeases[id]?.expiresAt = now + tracked.duration }
    }

    /// The worker is to hear that this lease is not what it was.
    mutating func queueNotification(_ id: TaskID) {
        guard let tracked = trackedLeases[id], let contactNode = tracked.contactNode else { return }
        workersToNotify[contactNode, default: []].insert(tracked.lease.holder.name)
    }

    mutating func takeWorkersToNotify() -> [(contactNode: NodeName, workers: [NodeName])] {
        guard !workersToNotify.isEmpty else { return [] }
        defer { workersToNotify = [:] }
        return workersToNotify.sorted { $0.key < $1.key }.map { ($0.key, $0.value.sorted()) }
    }

    /// - Returns: the alarm that was set for it.
    @discardableResult
    mutating func remove(_ id: TaskID) -> Instant? {
        guard let tracked = trackedLeases.removeValue(forKey: id) else { return nil }
        let worker = tracked.lease.holder.name
        tasks[worker]?.remove(id)
        if tasks[worker]?.isEmpty == true { tasks[worker] = nil }
        return tracked.timer
    }

    /// The same, and the worker is called.
    mutating func removeAndNotify(_ id: TaskID) -> Instant? {
        guard !trackedLeases.isEmpty else { return nil }
        queueNotification(id)
        return remove(id)
    }

    mutating func removeAll(of ledger: LedgerID) {
        for id in trackedLeases.values.lazy.filter({ $0.lease.attempt.ledger == ledger }).map(\.lease.attempt.id) {
            remove(id)
        }
    }
}
