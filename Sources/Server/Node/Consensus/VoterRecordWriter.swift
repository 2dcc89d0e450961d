import ApusEventLoop
import ApusPrimitives
import ApusViews
import Glibc

/// Writes the voter record for `ViewAgreement`. Retries while the disk is full, and stops the node on any other error.
///
/// `@unchecked`: accessed only on the event loop.
final class VoterRecordWriter: @unchecked Sendable {
    private let node: NodeContext
    /// The number of times that the agreement was replaced. Completions for an earlier instance are ignored.
    private(set) var epoch = 0
    /// The ticket of the latest voter record that was written or is being written.
    private var newestTicket: UInt64 = 0
    /// Whether the latest voter record could not be written because the disk is full.
    private var isDiskFull = false
    private var isStopped = false

    init(_ node: NodeContext) { self.node = node }

    func stop() { isStopped = true }

    /// Discards the completions and retries of all earlier writes. Call this when the agreement is replaced.
    func abandonEarlierWrites() { epoch += 1 }

    /// Writes the record, and calls `done` once it is durable.
    func write(_ record: VoterRecord, _ ticket: UInt64, done: @escaping @Sendable () -> Void) {
        newestTicket = ticket
        node.platform.volume.replace(StoredNode.viewFile, with: record.fileBytes()) { [self, epoch] result in
            if self.epoch == epoch { handleWriteResult(record, ticket, result, done) }
        }
    }

    private func handleWriteResult(
        _ record: VoterRecord, _ ticket: UInt64, _ result: Result<Void, SystemError>,
        _ done: @escaping @Sendable () -> Void
    ) {
        switch result {
        case .success:
            isDiskFull = false
            done()
        case .failure(let error) where error.code == ENOSPC || error.code == EDQUOT:
            // The record exceeds the reserved space. The node keeps its current view and retries until space is
            // available.
            if !isDiskFull {
                node.logger.error(
                    "cannot save the new cluster configuration: the disk is full", metadata: ["error": "\(error)"])
            }
            isDiskFull = true
            _ = node.scheduler.schedule(after: Limits.viewWriteRetryDelay) { [self, epoch] in
                // A later record supersedes this one.
                if self.epoch == epoch, !isStopped, newestTicket == ticket { write(record, ticket, done: done) }
            }
        case .failure(let error):
            // Without a durable record, the node can neither vote nor install views, so it must stop.
            node.logger.critical("cannot write the cluster configuration to disk", metadata: ["error": "\(error)"])
            node.components.node.requestStop("\(error)")
        }
    }
}

extension Limits {
    /// The delay before a voter record is written again when the disk is full.
    static let viewWriteRetryDelay = Duration.seconds(1)
}
