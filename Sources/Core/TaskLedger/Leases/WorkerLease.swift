public import ApusPrimitives

/// A lease as a worker presents it: the attempt and the lease holder.
///
/// A worker is a user's program that requests tasks from nodes over HTTP. A worker is not a cluster member, and chooses
/// its own name. The holder's generation is a random number for each grant, which distinguishes this lease from a lease
/// that was granted to another process.
public struct WorkerLease: Hashable, Sendable {
    public var attempt: AttemptID
    public var holder: NodeID

    public init(attempt: AttemptID, holder: NodeID) {
        self.attempt = attempt
        self.holder = holder
    }

    /// A worker rarely has two leases on one task, so the ID suffices.
    public func hash(into hasher: inout Hasher) { hasher.combine(attempt.id) }
    // swift-format-ignore: NoLeadingUnderscores
    public func _rawHashValue(seed: Int) -> Int { attempt.id._rawHashValue(seed: seed) }
}

/// Converts a lease to and from the string that workers receive. Workers treat the string as opaque.
extension WorkerLease: LosslessStringConvertible {
    private static let separator = UInt8(ascii: ".")

    // Both directions work on bytes, because each lease is converted three times.
    public var description: String {
        var text: [UInt8] = []
        text.reserveCapacity(128 + Limits.nameBytes)
        appendText(to: &text)
        return String(decoding: text, as: UTF8.self)
    }

    private func appendText(to text: inout [UInt8]) {
        func appendNumber(_ number: UInt64, radix: UInt64 = 10) {
            text.append(Self.separator)
            text.appendDigits(of: number, radix: radix)
        }
        text.appendText(of: attempt.id)
        appendNumber(UInt64(attempt.ledger.rawValue))
        appendNumber(UInt64(attempt.token.run))
        appendNumber(attempt.token.term.rawValue)
        appendNumber(UInt64(attempt.token.attempt))
        appendNumber(holder.generation.rawValue, radix: 16)
        text.append(Self.separator)
        text += holder.name.rawValue.utf8
    }

    public init?(_ text: String) {
        var text = text
        guard let lease = text.withUTF8(Self.init(utf8:)) else { return nil }
        self = lease
    }

    private init?(utf8 bytes: UnsafeBufferPointer<UInt8>) {
        var start = 0
        func nextPart(isLast: Bool = false) -> UnsafeBufferPointer<UInt8> {
            let first = min(start, bytes.count)
            let end = isLast ? bytes.count : bytes[first...].firstIndex(of: Self.separator) ?? bytes.count
            start = end + 1
            return UnsafeBufferPointer(rebasing: bytes[first..<end])
        }
        func nextText(isLast: Bool = false) -> String { String(decoding: nextPart(isLast: isLast), as: UTF8.self) }
        guard let id = TaskID(utf8: nextPart()), let ledger = UInt32(nextText()), let run = UInt32(nextText()),
            let term = UInt64(nextText()), (1...1 << 62).contains(term), let number = UInt32(nextText()),
            let generation = UInt64(nextText(), radix: 16), let name = NodeName(nextText(isLast: true))
        else { return nil }
        attempt = AttemptID(
            ledger: LedgerID(ledger), id: id, token: FencingToken(run: run, term: Term(term), attempt: number))
        holder = NodeID(name: name, generation: Generation(generation))
    }
}

extension WorkerLease: JSONWritable {
    public func write(to json: inout JSONWriter) { json.writeUnescapedString(appendText) }
}

/// A worker's request to a task owner, which renews the leases that the worker holds and may lease more tasks.
public struct WorkerLeaseRequest: Hashable, Sendable {
    public var worker: NodeName
    /// Milliseconds from now after which the leases expire unless the worker renews them.
    public var leaseMilliseconds: UInt32
    /// The maximum number of new tasks to lease.
    public var wanted: UInt32
    /// The task types that the worker accepts.
    public var taskTypes: NameSet
    /// The queues that the worker serves. Empty means all queues.
    public var queues: NameSet
    public var held: [WorkerLease]
    /// Further leases to renew, whose tasks the worker has not started yet. See `TaskRecord.maxRunningOnWorker`.
    public var waiting: [WorkerLease] = []
    /// Whether `held` lists every lease that the worker holds. If true, a lease of this worker that is missing from
    /// `held` either never reached the worker or was abandoned by it.
    public var listsAllLeases: Bool
    /// The ledgers for which `listsAllLeases` holds. The sender selects `held` by its own view, in which the receiver may
    /// own fewer ledgers than it does. Nil means all ledgers.
    public var listedLedgers: [LedgerID]?
    /// Whether the node that forwards the worker's requests has lost its connection to the worker. The worker may have
    /// exited.
    public var isDisconnected: Bool
    /// Tasks to lease first. If one is no longer available, the owner substitutes its next task.
    public var preferredTasks: [TaskID]
    /// The `ReadyQueue` sort key of the best ready task at any other owner, or nil for no limit. If a task in
    /// `preferredTasks` is unavailable, the owner must not lease a replacement that sorts after this key.
    public var sortKeyLimit: Instant?
    /// The number of further ready tasks that the owner should advertise in its response. See `OfferBook`.
    public var offerLimit: Int
    /// The maximum number of tasks to lease in addition to `wanted`, which wait in the worker for a free slot. See
    /// `TaskOwner.mayPrefetch`.
    public var prefetch: UInt32 = 0
    /// Whether new leases are fixed: they end after `leaseMilliseconds`, whether or not their holder is alive.
    public var isFixed = false
    /// The generation of the new leases' holder. The requesting node chooses it, so that it can revoke the leases if no
    /// response arrives. If nil, the owner chooses.
    public var generation: Generation?
    /// If not empty, the request only revokes the leases that were granted to `generation` in these ledgers.
    public var revokedLedgers: [LedgerID] = []

    /// Whether the request may be granted tasks.
    public var isLeasing: Bool { wanted > 0 || prefetch > 0 }
    /// The leases to renew: `held`, followed by `waiting`.
    public var listed: [WorkerLease] { waiting.isEmpty ? held : held + waiting }

    public init(
        worker: NodeName, leaseMilliseconds: UInt32, wanted: UInt32 = 0, taskTypes: NameSet = [],
        queues: NameSet = [],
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

/// A lease whose attempt the worker should stop.
public struct StoppedLease: Hashable, Sendable {
    public enum Reason: UInt8, Hashable, Sendable, CaseIterable {
        /// A client has requested cancellation of the task.
        case cancelled = 1
        /// The attempt has exceeded its timeout.
        case timeout = 2
        /// The task has finished, or is leased to another executor by now.
        case lost = 3
    }

    public var lease: WorkerLease
    public var reason: Reason

    public init(_ lease: WorkerLease, _ reason: Reason) {
        self.lease = lease
        self.reason = reason
    }
}

/// The owner's response to a `WorkerLeaseRequest`.
public struct WorkerGrant: Hashable, Sendable {
    /// The worker's name, with a random generation that identifies this grant.
    public var holder: NodeID
    public var assignments: [Assignment]
    public var stopped: [StoppedLease]
    /// The ready tasks that the owner would lease next. Nil if the worker's request did not require this list.
    public var offers: Offers?
    /// Whether some of the listed leases were not renewed, because the node does not serve their ledger.
    public var hasUnknownLeases: Bool

    public init(
        holder: NodeID, assignments: [Assignment], stopped: [StoppedLease], offers: Offers? = nil,
        hasUnknownLeases: Bool = false
    ) {
        self.hasUnknownLeases = hasUnknownLeases
        self.holder = holder
        self.assignments = assignments
        self.stopped = stopped
        self.offers = offers
    }
}

/// Tracks the deadlines of the leases that an owner has granted to workers.
///
/// Except for fixed leases, the deadlines exist only in memory, so a new owner restarts each lease with its recorded
/// duration.
struct WorkerLeaseTracker: Sendable {
    struct TrackedLease: Sendable {
        let lease: WorkerLease
        var duration: Duration
        /// When the lease expires unless the worker renews it.
        var expiresAt: Instant
        /// When the attempt exceeds its timeout, or once it has, when its time to stop is over.
        var attemptDeadline: Instant
        /// When the attempt exceeded its timeout, or nil if it has not.
        var timedOutAt: Instant?
        /// The node that the worker contacted last, or nil if unknown.
        var contactNode: NodeName?
        /// When the lease is checked next, or nil if no timer is set.
        var timer: Instant?
        /// The sequence number of the ledger entry that last changed the lease's duration, or 0 if the duration has not
        /// changed.
        var durationChangeSequence: UInt64 = 0
        /// Whether the lease has not been sent yet, because it waits for its commit or a payload. No deadline applies then.
        var awaitsDelivery = false
        var isPrefetched = false
        /// Whether `expiresAt` is the lease's recorded deadline, which no renewal changes.
        var isFixed = false
        /// Whether the worker has reported that the task waits for room. Its timeout then does not apply yet.
        var isWaiting = false
        /// Whether the timeout counts only from the reported start, because the task may have been prefetched.
        var awaitsStart = false

        var mayBeUnstarted: Bool { isPrefetched || isWaiting }
        var nextDeadline: Instant { isWaiting || awaitsStart ? expiresAt : min(expiresAt, attemptDeadline) }
    }

    private var trackedLeases: [TaskID: TrackedLease] = [:]  // Bound: one entry per unfinished task.
    private var tasks: [NodeName: Set<TaskID>] = [:]  // Bound: one entry per unfinished task.
    /// The workers that must be notified that one of their leases has ended or should stop, keyed by the node that each
    /// worker contacted last.
    private var workersToNotify: [NodeName: Set<NodeName>] = [:]  // Bound: one entry per member.

    subscript(id: TaskID) -> TrackedLease? { trackedLeases[id] }

    /// Returns the tasks that are leased to the worker, sorted by ID.
    func tasks(of worker: NodeName) -> [TaskID] { tasks[worker]?.indexSorted() ?? [] }

    /// Returns the attempts of one grant, sorted by task ID. Searches all leases, because it is needed only after a
    /// failure.
    func attempts(grantedTo holder: NodeID) -> [AttemptID] {
        trackedLeases.values.filter { $0.lease.holder == holder }.map(\.lease.attempt).indexSorted { $0.id < $1.id }
    }

    mutating func startTracking(_ tracked: TrackedLease) {
        let id = tracked.lease.attempt.id
        removeLeaseReturningTimer(of: id)
        trackedLeases[id] = tracked
        // A worker that happens to have the holder's name must not revoke fixed leases by omitting them from its list.
        if !tracked.isFixed { tasks[tracked.lease.holder.name, default: []].insert(id) }
    }

    /// Changes a lease, if it is tracked. Unlike `trackedLeases[id]?.field = value`, this allocates no memory.
    private mutating func update(_ id: TaskID, _ change: (inout TrackedLease) -> Void) {
        guard var tracked = trackedLeases[id] else { return }
        change(&tracked)
        trackedLeases[id] = tracked
    }

    /// Extends the lease to `duration` from now, and updates the contact node if one is given. A timed-out attempt gets
    /// its full grace period, because its worker is evidently still stopping it.
    mutating func renewLease(of id: TaskID, for duration: Duration, at now: Instant, contactNode: NodeName?) {
        update(id) { tracked in
            (tracked.duration, tracked.expiresAt) = (duration, now + duration)
            if let contactNode { tracked.contactNode = contactNode }
            if let time = tracked.timedOutAt { tracked.attemptDeadline = time + Limits.timeoutGracePeriod }
        }
    }

    /// Starts the timeout of an attempt that has been waiting in its worker. Returns whether the worker had reported that.
    mutating func recordStart(of attempt: AttemptID, timeout: Duration, at now: Instant) -> Bool {
        guard let tracked = trackedLeases[attempt.id], tracked.isWaiting || tracked.awaitsStart else { return false }
        restartDeadlines(of: attempt, timeout: timeout, at: now)
        update(attempt.id) { $0.awaitsStart = false }
        return tracked.isWaiting
    }

    /// Returns the lease, or nil if it has ended or was delivered before.
    mutating func markDelivered(_ attempt: AttemptID) -> TrackedLease? {
        guard var tracked = trackedLeases[attempt.id], tracked.awaitsDelivery, tracked.lease.attempt == attempt else {
            return nil
        }
        tracked.awaitsDelivery = false
        trackedLeases[attempt.id] = tracked
        return tracked
    }

    mutating func markWaiting(_ id: TaskID) { update(id) { ($0.isWaiting, $0.timedOutAt) = (true, nil) } }

    func hasTimedOut(_ id: TaskID) -> Bool { trackedLeases[id]?.timedOutAt != nil }

    mutating func requestStopAfterTimeout(of id: TaskID, at now: Instant) {
        update(id) { ($0.timedOutAt, $0.attemptDeadline) = (now, now + Limits.timeoutNoticePeriod) }
        queueWorkerNotification(about: id)
    }

    mutating func recordDurationChange(of id: TaskID, atEntrySequence sequence: UInt64) {
        update(id) { $0.durationChangeSequence = sequence }
    }

    /// Shortens the lease after the worker has disconnected from `contactNode`. Has no effect if the worker has
    /// contacted another node since.
    mutating func shortenLease(of id: TaskID, to duration: Duration, at now: Instant, contactNode: NodeName) {
        update(id) { tracked in
            guard tracked.contactNode == nil || tracked.contactNode == contactNode else { return }
            tracked.expiresAt = min(tracked.expiresAt, now + duration)
        }
    }

    /// Extends the lease's expiry time and the attempt's deadline so that neither is before `time`.
    mutating func postponeDeadlines(of id: TaskID, to time: Instant) {
        update(id) { ($0.expiresAt, $0.attemptDeadline) = (max($0.expiresAt, time), max($0.attemptDeadline, time)) }
    }

    /// Counts the lease's duration and the attempt's timeout from `now`.
    mutating func restartDeadlines(of attempt: AttemptID, timeout: Duration, at now: Instant) {
        update(attempt.id) { tracked in
            guard tracked.lease.attempt == attempt, !tracked.isFixed else { return }
            (tracked.expiresAt, tracked.attemptDeadline) = (now + tracked.duration, now + timeout)
            (tracked.timedOutAt, tracked.isWaiting) = (nil, false)
        }
    }

    /// Sets the lease's timer to the lease's next deadline, unless the timer is already set to that time or earlier.
    ///
    /// - Returns: The previous and the new firing time, or nil if the timer is unchanged.
    mutating func rescheduleTimer(of id: TaskID) -> (from: Instant?, to: Instant)? {
        guard let tracked = trackedLeases[id], tracked.timer.map({ tracked.nextDeadline < $0 }) ?? true else {
            return nil
        }
        update(id) { $0.timer = tracked.nextDeadline }
        return (tracked.timer, tracked.nextDeadline)
    }

    /// Clears the lease's timer and returns the lease. Returns nil if the lease is unknown or its timer is not due yet.
    mutating func takeLeaseIfTimerIsDue(of id: TaskID, at now: Instant) -> TrackedLease? {
        guard let tracked = trackedLeases[id], tracked.timer.map({ $0 <= now }) ?? true else { return nil }
        update(id) { $0.timer = nil }
        return tracked
    }

    /// Extends every lease by `time`, but to no more than its full duration from `now`.
    mutating func extendAll(by time: Duration, at now: Instant) {
        for (id, tracked) in trackedLeases where !tracked.isFixed {
            trackedLeases[id]?.expiresAt = min(tracked.expiresAt + time, now + tracked.duration)
        }
    }

    /// Queues a notification to the worker that the task's lease has changed.
    mutating func queueWorkerNotification(about id: TaskID) {
        guard let tracked = trackedLeases[id], let contactNode = tracked.contactNode else { return }
        workersToNotify[contactNode, default: []].insert(tracked.lease.holder.name)
    }

    mutating func takeWorkersToNotify() -> [(contactNode: NodeName, workers: [NodeName])] {
        guard !workersToNotify.isEmpty else { return [] }
        defer { workersToNotify = [:] }
        return workersToNotify.indexSorted { $0.key < $1.key }.map { ($0.key, $0.value.indexSorted()) }
    }

    /// Stops tracking the task's lease. Returns the time at which the lease's timer was set to fire, so that the caller
    /// can cancel it, or nil if no timer was set.
    @discardableResult
    mutating func removeLeaseReturningTimer(of id: TaskID) -> Instant? {
        guard let tracked = trackedLeases.removeValue(forKey: id) else { return nil }
        let worker = tracked.lease.holder.name
        if var held = tasks.removeValue(forKey: worker) {
            held.remove(id)
            if !held.isEmpty { tasks[worker] = held }
        }
        return tracked.timer
    }

    /// Stops tracking the task's lease, and queues a notification to its worker. Returns the time at which the lease's
    /// timer was set to fire, or nil if no timer was set.
    mutating func removeLeaseAndNotifyWorker(of id: TaskID) -> Instant? {
        guard !trackedLeases.isEmpty else { return nil }
        queueWorkerNotification(about: id)
        return removeLeaseReturningTimer(of: id)
    }

    mutating func removeAll(of ledger: LedgerID) {
        for id in trackedLeases.values.lazy.filter({ $0.lease.attempt.ledger == ledger }).map(\.lease.attempt.id) {
            removeLeaseReturningTimer(of: id)
        }
    }
}
