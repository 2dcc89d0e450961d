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
    public mutating func note(
        _ news: AttemptNews, of holder: NodeID, at now: Instant, timestamp: Timestamp
    ) -> AttemptNews.Answer? {
        let attempt = news.attempt
        guard !isPaused, let index = index(of: attempt.ledger) else { return nil }
        reach(attempt.id, in: index)
        let record = ledgers[index].primary.state[attempt.id]
        guard let record, let lease = record.lease, lease.token == attempt.token, lease.holder == holder else {
            return .stop(record.map { reason(for: attempt, $0) } ?? .lost)
        }
        hear(from: attempt, at: now, timestamp: timestamp)
        if record.isCancelRequested { return .stop(.cancelled) }
        if let progress = news.progress {
            leases.progress[attempt.id] = (attempt, progress)
        }
        if let checkpoint = news.checkpoint {
            self.record(.saved(attempt.id, attempt.token, checkpoint), in: index)
        }
        return .noted
    }

    /// With how far its attempt is, if anybody has said that.
    public func withProgress(_ record: TaskRecord) -> TaskRecord {
        guard let noted = leases.progress[record.id], noted.attempt.token == record.lease?.token else { return record }
        var record = record
        record.progress = noted.progress
        return record
    }
}

/// An executor's words about an attempt that runs.
public struct AttemptNews: Hashable, Sendable {
    public enum Answer: Hashable, Sendable {
        case noted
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
            thousandths: UInt16((part * 1000).rounded()), note: note?.start(upTo: Limits.progressNoteBytes),
            at: at)
    }
}

extension Limits {
    /// JSON that one attempt leaves for the next.
    public static let checkpointBytes = 4 << 10
    public static let progressNoteBytes = 200
}
