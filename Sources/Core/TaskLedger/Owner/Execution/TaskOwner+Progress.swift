public import ApusPrimitives

/// What executors tell of attempts that run: how far they are, and from where the next one can go on.
///
/// | what | is kept | costs |
/// | --- | --- | --- |
/// | progress | in the owner's memory, until the attempt ends or the task has another owner | nothing |
/// | a checkpoint | in the ledger, until the task completes | as much as a small task that is submitted |
extension TaskOwner {
    /// A checkpoint counts once it is committed: see `whenCommitted`.
    ///
    /// - Returns: nil: this node cannot decide about the task.
    public mutating func handleAttemptUpdate(
        _ update: AttemptUpdate, from holder: NodeID, at now: Instant, timestamp: Timestamp
    ) -> AttemptUpdate.Response? {
        let attempt = update.attempt
        guard !isPaused, let index = index(of: attempt.ledger) else { return nil }
        ensureRecovered(attempt.id, in: index)
        let record = ledgers[index].primary.state[attempt.id]
        guard let record, let lease = record.lease, lease.token == attempt.token, lease.holder == holder else {
            return .stop(record.map { stopReason(for: attempt, $0) } ?? .lost)
        }
        recordActivity(of: attempt, at: now, timestamp: timestamp)
        if record.isCancelRequested { return .stop(.cancelled) }
        if let progress = update.progress {
            leases.progress[attempt.id] = (attempt, progress)
        }
        if let checkpoint = update.checkpoint {
            self.record(.checkpointSaved(attempt.id, attempt.token, checkpoint), in: index)
        }
        return .recorded
    }

    /// With how far its attempt is, if anybody has said that.
    public func withProgress(_ record: TaskRecord) -> TaskRecord {
        guard let recorded = leases.progress[record.id], recorded.attempt.token == record.lease?.token else {
            return record
        }
        var record = record
        record.progress = recorded.progress
        return record
    }
}

/// An executor's words about an attempt that runs.
public struct AttemptUpdate: Hashable, Sendable {
    public enum Response: Hashable, Sendable {
        case recorded
        /// Nobody needs the attempt any more.
        case stop(StoppedLease.Reason)
    }

    public var attempt: AttemptID
    public var progress: TaskProgress?
    /// JSON that the next attempt gets; empty: it begins from the start. Nil: as before.
    public var checkpoint: [UInt8]?

    public init(attempt: AttemptID, progress: TaskProgress? = nil, checkpoint: [UInt8]? = nil) {
        self.attempt = attempt
        self.progress = progress
        self.checkpoint = checkpoint
    }
}

/// How far an attempt is, as its handler sees it.
public struct TaskProgress: Hashable, Sendable {
    /// Thousandths of all that is to be done.
    public var thousandths: UInt16
    public var note: String?
    public var at: Timestamp

    public init(thousandths: UInt16, note: String? = nil, at: Timestamp) {
        self.thousandths = thousandths
        self.note = note
        self.at = at
    }

    /// As a handler says it: whatever that is, it can be shown.
    public init(_ fraction: Double, _ note: String?, at: Timestamp) {
        let part = fraction.isNaN ? 0 : min(max(fraction, 0), 1)
        self.init(
            thousandths: UInt16((part * 1000).rounded()),
            note: note?.truncatedPrefix(maxBytes: Limits.progressNoteBytes),
            at: at)
    }
}

extension Limits {
    /// JSON that one attempt leaves for the next.
    public static let checkpointBytes = 4 << 10
    public static let progressNoteBytes = 200
}
