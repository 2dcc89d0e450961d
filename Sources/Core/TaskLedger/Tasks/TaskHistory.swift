public import ApusPrimitives

/// The events of a task before its current attempt: the outcomes of earlier attempts and runs, and changes by clients.
///
/// The latest attempt is stored in the record itself, so a task that completes on its first attempt has an empty
/// history. Only the newest `Limits.historyEntries` entries are kept, and older entries are counted.
public struct TaskHistory: Hashable, Sendable {
    public struct Entry: Hashable, Sendable {
        public enum Kind: Hashable, Sendable {
            /// The attempt failed, and another one is due later.
            case attemptFailed(TaskFailure)
            /// The attempt was interrupted or never started. `isBlamed` is true if the task may have caused the
            /// interruption. Too many such interruptions fail the task as poison.
            case interrupted(isBlamed: Bool)
            /// An earlier run finished with this status.
            case ended(TaskStatus, TaskFailure?)
            /// A client started a new run.
            case retried
            /// A client changed the task's priority or start time.
            case changed(Priority, from: Priority)
            case cancelRequested
            /// The task stopped waiting for other tasks.
            case released
            /// The attempt suspended the task. `isBlocked` is true if the task waits for other tasks, and false if it
            /// waits only for a time.
            case suspended(isBlocked: Bool)
        }

        public var kind: Kind
        public var at: Timestamp
        public var run: UInt32
        /// The fencing token of the attempt that this history event belongs to, or nil if the event belongs to no
        /// attempt.
        public var token: FencingToken?
        /// The node or worker that ran the attempt, or nil if the entry belongs to no attempt.
        public var node: NodeName?
        public var leasedAt: Timestamp?
        public var startedAt: Timestamp?
        /// When the task was due to start next after this history event, or nil if it could start immediately.
        public var due: Instant?
        /// The task's `returnedLeases` when the attempt was leased.
        public var returnedLeases: UInt32

        public init(
            kind: Kind, at: Timestamp, run: UInt32, token: FencingToken? = nil, node: NodeName? = nil,
            leasedAt: Timestamp? = nil, startedAt: Timestamp? = nil, due: Instant? = nil, returnedLeases: UInt32 = 0
        ) {
            self.kind = kind
            self.at = at
            self.run = run
            self.token = token
            self.node = node
            self.leasedAt = leasedAt
            self.startedAt = startedAt
            self.due = due
            self.returnedLeases = returnedLeases
        }

        /// Setting it has no effect on an entry that did not fail.
        fileprivate(set) var failure: TaskFailure? {
            get {
                switch kind {
                case .attemptFailed(let failure): failure
                case .ended(_, let failure): failure
                case .interrupted, .retried, .changed, .cancelRequested, .released, .suspended: nil
                }
            }
            set {
                switch kind {
                case .attemptFailed(let failure): kind = .attemptFailed(newValue ?? failure)
                case .ended(let status, _): kind = .ended(status, newValue)
                case .interrupted, .retried, .changed, .cancelRequested, .released, .suspended: break
                }
            }
        }

        /// Whether `failure` is the entry's own. A cancelled or expired run keeps the error of an earlier attempt.
        var isFailedAttempt: Bool {
            switch kind {
            case .attemptFailed, .ended(.failed, _?): true
            case .ended, .interrupted, .retried, .changed, .cancelRequested, .released, .suspended: false
            }
        }
    }

    /// The retained entries, oldest first.
    public private(set) var entries: [Entry]
    /// The number of older entries that were dropped.
    public private(set) var truncatedCount: UInt32

    public init(entries: [Entry] = [], truncatedCount: UInt32 = 0) {
        self.entries = entries
        self.truncatedCount = truncatedCount
    }

    var cost: Int { entries.reduce(0) { $0 + 96 + ($1.failure?.cost ?? 0) } }

    mutating func append(_ entry: Entry) {
        if entries.count >= Limits.historyEntries {
            entries.removeFirst(entries.count - Limits.historyEntries + 1)
            truncatedCount &+= 1
        }
        entries.append(entry)
        guard let failure = entry.failure else { return }
        entries[entries.count - 1].failure = failure.truncated
        if entry.isFailedAttempt, !failure.logs.isEmpty { setLogs(failure.logs, ofEntryAt: entries.count - 1) }
    }

    mutating func shorten() {
        truncatedCount &+= UInt32(max(0, entries.count - Limits.shortHistoryEntries))
        entries = Array(entries.suffix(Limits.shortHistoryEntries))
    }

    /// Sets the logs of a failed attempt, and drops all but the newest `Limits.historyLogs` logs.
    mutating func setLogs(_ logs: [UInt8], ofEntryAt index: Int) {
        entries[index].failure?.logs = logs
        for older in entries.indices.filter({ entries[$0].failure?.logs.isEmpty == false }).dropLast(Limits.historyLogs)
        {
            entries[older].failure?.logs = []
        }
    }
}

/// One event in a task's history, as clients see it.
public struct TaskTransition: Hashable, Sendable {
    public enum Kind: String, Sendable, CaseIterable {
        case accepted
        /// The task was leased to an executor.
        case leased
        /// The executor started the attempt.
        case started
        /// The attempt failed, and another one is due later.
        case attemptFailed = "attempt_failed"
        /// The attempt was interrupted, or the executor returned the task.
        case interrupted
        case cancelRequested = "cancel_requested"
        /// A client changed the task's priority or start time.
        case changed
        /// A client started a new run.
        case retried
        /// The task stopped waiting for other tasks.
        case released
        /// The attempt suspended the task.
        case suspended
        case completed
        case failed
        case cancelled
        case expired
    }

    public var kind: Kind
    public var at: Timestamp
    /// The node or worker on which the event happened. Nil if the event was only a decision of the task's owner.
    public var node: NodeName?
    public var run: UInt32
    /// The attempt's number, or nil if the event belongs to no attempt.
    public var attempt: UInt32?
    /// The attempt's fencing token, or nil if the event belongs to no attempt.
    public var token: FencingToken?
    public var failure: TaskFailure?
    /// The task's new priority. Nil unless `kind` is `changed`.
    public var priority: Priority?
    /// For an interruption, whether the task may have caused it. Too many such interruptions fail the task as poison.
    public var isBlamed: Bool

    public init(
        kind: Kind, at: Timestamp, node: NodeName? = nil, run: UInt32, attempt: UInt32? = nil,
        token: FencingToken? = nil, failure: TaskFailure? = nil, priority: Priority? = nil, isBlamed: Bool = false
    ) {
        self.kind = kind
        self.at = at
        self.node = node
        self.run = run
        self.attempt = attempt
        self.token = token
        self.failure = failure
        self.priority = priority
        self.isBlamed = isBlamed
    }
}

extension TaskRecord {
    /// When the oldest attempt of this run that the history still has was leased. Nil if there is no such attempt.
    var firstLeasedAt: Timestamp? { history.entries.first { $0.run == run && $0.startedAt != nil }?.leasedAt }

    /// Returns all known events of the task, in order.
    ///
    /// - Parameter accepter: The node that accepted the task, which is the node for which its ledger was created. Nil
    ///   if unknown.
    public func transitions(acceptedBy accepter: NodeName?) -> [TaskTransition] {
        var all = [TaskTransition(kind: .accepted, at: id.createdAt, node: accepter, run: 1)]
        for entry in history.entries { all += transitions(of: entry) }
        if status.isFinal {
            let end = TaskHistory.Entry(
                kind: .ended(status, failure), at: finishedAt ?? id.createdAt, run: run,
                token: finishesWithoutAttempt ? nil : finalToken,
                node: finalToken == nil ? nil : displayedWorker, leasedAt: leasedAt, startedAt: startedAt)
            all += transitions(of: end)
        } else if let lease {
            all += attemptTransitions(
                token: lease.token, node: lease.holder.name, run: run, leasedAt: leasedAt,
                startedAt: lease.isStarted ? startedAt : nil)
        }
        return all
    }

    private func attemptTransitions(
        token: FencingToken?, node: NodeName?, run: UInt32, leasedAt: Timestamp?, startedAt: Timestamp?
    ) -> [TaskTransition] {
        [(TaskTransition.Kind.leased, leasedAt), (.started, startedAt)].compactMap { kind, at in
            at.map {
                TaskTransition(
                    kind: kind, at: $0, node: node, run: run, attempt: token.map(attemptNumber), token: token)
            }
        }
    }

    private func transitions(of entry: TaskHistory.Entry) -> [TaskTransition] {
        var all = attemptTransitions(
            token: entry.token, node: entry.node, run: entry.run, leasedAt: entry.leasedAt,
            startedAt: entry.leasedAt == nil ? nil : entry.startedAt)
        var last = TaskTransition(
            kind: .retried, at: entry.at, node: entry.node, run: entry.run, attempt: entry.token.map(attemptNumber),
            token: entry.token)
        switch entry.kind {
        case .attemptFailed(let failure):
            last.kind = .attemptFailed
            last.failure = failure
        case .interrupted(let isBlamed):
            last.kind = .interrupted
            last.isBlamed = isBlamed
        case .ended(let status, let failure):
            switch status {
            case .completed: last.kind = .completed
            case .cancelled: last.kind = .cancelled
            case .expired: last.kind = .expired
            case .failed, .scheduled, .blocked, .pending, .processing:
                last.kind = .failed
                last.failure = failure
            }
        case .retried: last.kind = .retried
        case .changed(let priority, from: _):
            last.kind = .changed
            last.priority = priority
        case .cancelRequested: last.kind = .cancelRequested
        case .released: last.kind = .released
        case .suspended: last.kind = .suspended
        }
        all.append(last)
        return all
    }
}

extension Limits {
    /// The maximum number of entries that a task's history keeps. A whole attempt counts as one entry.
    public static let historyEntries = 32
    /// The number of entries that a history keeps while memory is critical.
    public static let shortHistoryEntries = 1
    /// The maximum bytes of an error message in a history. Longer messages are truncated.
    public static let historyErrorBytes = 1024
    /// The maximum number of attempts whose logs a history keeps.
    public static let historyLogs = 3
}
