import ApusEventLoop
import ApusPrimitives
import ApusViews
import Glibc

/// Writes the voter record for `ViewAgreement`. Retries while the disk is full, and stops the node on any other error.
final class VoterRecordWriter {
    private let node: NodeContext
    /// A counter that increases each time the `ViewAgreement` instance is replaced. A write does not call its
    /// completion if this counter has changed since the write started.
    private(set) var epoch = 0
    /// The identifier that `ViewAgreement` assigned to the latest write, whether finished or in progress.
    private var newestTicket: UInt64 = 0
    /// Whether the latest voter record could not be written because the disk is full.
    private var isDiskFull = false
    private var isStopped = false
    private var lastWritten: VoterRecord?
    private var writesInProgress = 0
    /// The number of writes that have started.
    private(set) var writeCount = 0

    init(_ node: NodeContext) { self.node = node }

    func stop() { isStopped = true }

    /// Discards the completions and retries of all earlier writes. Call this when the `ViewAgreement` instance is
    /// replaced.
    func abandonEarlierWrites() { epoch += 1 }

    /// Writes the voter record to disk, and calls `onDurable` once it is durable.
    func write(_ record: VoterRecord, ticket: UInt64, onDurable: @escaping () -> Void) {
        newestTicket = ticket
        replaceFile(with: record) { [self, epoch] result in
            if self.epoch == epoch {
                finishOrRetryWrite(of: record, ticket: ticket, result: result, onDurable: onDurable)
            }
        }
    }

    /// The record that both copies of the file hold. Nil while a write is in progress or after it has failed.
    var recordOnDisk: VoterRecord? { writesInProgress == 0 ? lastWritten : nil }

    /// Writes both copies of the file once, without retries.
    func replaceFile(with record: VoterRecord, completion: @escaping (Result<Void, SystemError>) -> Void) {
        writesInProgress += 1
        writeCount += 1
        node.platform.volume.replaceBothCopies(of: StoredNode.viewFile, with: record.encodedFileContents()) {
            [self] result in
            writesInProgress -= 1
            lastWritten = if case .success = result { record } else { nil }
            completion(result)
        }
    }

    private func finishOrRetryWrite(
        of record: VoterRecord, ticket: UInt64, result: Result<Void, SystemError>,
        onDurable: @escaping () -> Void
    ) {
        switch result {
        case .success:
            isDiskFull = false
            onDurable()
        case .failure(let error) where error.isLackOfSpace:
            // The disk is full, and the voter record has outgrown the disk space reserved for it. Log the error once,
            // stay on the current view, and retry the write until space is available.
            if !isDiskFull {
                node.logger.error(
                    "cannot save the new cluster configuration: the disk is full", metadata: ["error": "\(error)"])
            }
            isDiskFull = true
            _ = node.scheduler.schedule(after: Limits.viewWriteRetryDelay) { [self, epoch] in
                // Skip the retry if a later record has superseded this one.
                if self.epoch == epoch, !isStopped, newestTicket == ticket {
                    write(record, ticket: ticket, onDurable: onDurable)
                }
            }
        case .failure(let error):
            // Without a durable record, the node can neither vote nor install views, so it must stop.
            node.logger.critical("cannot write the cluster configuration to disk", metadata: ["error": "\(error)"])
            node.core.requestStop(reason: "\(error)")
        }
    }
}

extension Limits {
    /// The delay before retrying a voter record write that failed because the disk is full.
    static let viewWriteRetryDelay = Duration.seconds(1)
}
