public import ApusPrimitives

/// Handles the progress updates and checkpoints of running attempts.
///
/// | Update | Stored | Cost |
/// | --- | --- | --- |
/// | progress | in the owner's memory, until the attempt ends or the owner changes | no ledger entry |
/// | checkpoint | in the ledger, until the task completes | the same as submitting a small task |
extension TaskOwner {
    /// Records an attempt's progress and checkpoint, and returns whether the attempt should continue. The checkpoint is
    /// durable only once its ledger entry is committed.
    ///
    /// - Returns: Nil if this node is paused or is not the ledger's primary.
    public mutating func recordProgressOrCheckpoint(
        _ update: AttemptUpdate, from holder: NodeID, at now: Instant, timestamp: Timestamp
    ) -> AttemptUpdate.Response? {
        let attempt = update.attempt
        guard !isPaused, let index = ledgerIndex(knowing: attempt) else { return nil }
        recoverTaskIfNotYetScanned(attempt.id, inLedgerAt: index)
        let record = ledgers[index].primary.state[attempt.id]
        guard let record, let lease = record.lease, lease.token == attempt.token, lease.holder == holder else {
            return .stop(record.map { stopReason(for: attempt, task: $0) } ?? .lost)
        }
        recordExecutorActivity(of: attempt, at: now, timestamp: timestamp)
        if record.isCancellationDue { return .stop(.cancelled) }
        if leases.workers.hasTimedOut(attempt.id) { return .stop(.timeout) }
        if let progress = update.progress {
            leases.progress[attempt.id] = (attempt, progress)
        }
        if let checkpoint = update.checkpoint, update.sequence == 0 || update.sequence >= lease.checkpointSequence {
            appendEvent(
                .checkpointSaved(attempt.id, attempt.token, checkpoint, sequence: update.sequence), inLedgerAt: index)
        }
        return .recorded
    }

    /// Returns the record with the latest reported progress of its current attempt, if any.
    public func recordWithLatestProgress(_ record: TaskRecord) -> TaskRecord {
        guard let recorded = leases.progress[record.id], recorded.attempt.token == record.lease?.token else {
            return record
        }
        var record = record
        record.progress = recorded.progress
        return record
    }
}

/// An executor's progress update or checkpoint for a running attempt.
public struct AttemptUpdate: Hashable, Sendable {
    public enum Response: Hashable, Sendable {
        case recorded
        /// The executor should stop the attempt.
        case stop(StoppedLease.Reason)
    }

    public var attempt: AttemptID
    public var progress: TaskProgress?
    /// JSON for the next attempt. Empty clears the checkpoint, and nil leaves it unchanged.
    public var checkpoint: [UInt8]?
    /// Orders the checkpoints of an attempt: one with a lower number than the stored one is ignored. A checkpoint with
    /// 0 is always stored, which suits a node's own slots, whose requests reach an owner in order.
    public var sequence: UInt64

    public init(attempt: AttemptID, progress: TaskProgress? = nil, checkpoint: [UInt8]? = nil, sequence: UInt64 = 0) {
        self.sequence = sequence
        self.attempt = attempt
        self.progress = progress
        self.checkpoint = checkpoint
    }
}

/// The progress of an attempt, as its handler reports it.
public struct TaskProgress: Hashable, Sendable {
    /// The completed fraction of the work, from 0 to 1,000.
    public var thousandths: UInt16
    public var note: String?
    public var at: Timestamp

    public init(thousandths: UInt16, note: String? = nil, at: Timestamp) {
        self.thousandths = thousandths
        self.note = note
        self.at = at
    }

    /// Creates a value from a handler's unvalidated input: clamps the fraction to 0...1 and truncates the note.
    public init(_ fraction: Double, _ note: String?, at: Timestamp) {
        let part = fraction.isNaN ? 0 : min(max(fraction, 0), 1)
        self.init(
            thousandths: UInt16((part * 1000).rounded()),
            note: note?.truncatedPrefix(maxBytes: Limits.progressNoteBytes),
            at: at)
    }
}

extension Limits {
    /// The maximum size of a checkpoint in bytes.
    public static let checkpointBytes = 4 << 10
    public static let progressNoteBytes = 200
}
