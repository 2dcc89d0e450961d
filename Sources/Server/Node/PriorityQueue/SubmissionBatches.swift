import ApusPrimitives
import ApusService
import ApusTaskLedger
import DequeModule

/// Accepts large submissions in parts of `Limits.acceptedPerTurn` tasks, so that no turn of the event loop takes long.
final class SubmissionBatches {
    private let node: NodeContext
    private var batches: Deque<PartialSubmission> = []

    init(_ node: NodeContext) { self.node = node }

    var isEmpty: Bool { batches.isEmpty }

    /// Queues a large submission for which capacity is already reserved in this node's ledger. `completion` is called
    /// once, after the last part.
    func enqueueBatch(
        _ specs: [TaskSpec], ids: [TaskID], ledger home: LedgerID?,
        completion done: @escaping (Result<[AcceptedTask], OwnerRejection>) -> Void
    ) {
        batches.append(PartialSubmission(home: home, specs: specs[...], ids: ids[...], done: done))
    }

    /// Completes all queued submissions as unconfirmed, because the node is stopping.
    func failAll() {
        for batch in batches { batch.done(.failure(.unconfirmed(batch.accepted + batch.ids))) }
        batches = []
    }

    /// Accepts the next part of a large batch. The parts are appended to one ledger in order, so committing the last
    /// part commits them all.
    func acceptNextPart(on queue: isolated OwnedQueue) {
        guard let batch = batches.popFirst() else { return }
        guard queue.owner.home == batch.home, !queue.owner.isPaused else {
            // This node can no longer accept the rest of the batch. Report the batch as unconfirmed instead of
            // rejected, because the parts that were already accepted may survive in a ledger that another node now
            // owns.
            queue.owner.releaseReservedCapacity(for: batch.specs)
            return batch.done(.failure(.unconfirmed(batch.accepted + batch.ids)))
        }
        let part = Array(batch.specs.prefix(Limits.acceptedPerTurn))
        let ids = Array(batch.ids.prefix(part.count))
        batch.specs.removeFirst(part.count)
        batch.ids.removeFirst(part.count)
        batch.accepted += ids
        let request = queue.commits.nextRequestNumber()
        do throws(OwnerRejection) {
            _ = try queue.owner.submit(
                part, ids: ids, requestID: request, at: node.now,
                microsecondsSinceEpoch: node.scheduler.microsecondsSince1970,
                hasReservation: true)
        } catch {
            queue.owner.releaseReservedCapacity(for: batch.specs)
            return batch.done(.failure(.unconfirmed(batch.accepted + batch.ids)))
        }
        guard batch.specs.isEmpty else { return batches.prepend(batch) }
        queue.placement.whenReplicated(requestNumber: request, in: batch.home, on: queue) { isCommitted in
            guard isCommitted else { return batch.done(.failure(.unconfirmed(batch.accepted))) }
            self.buildAndSendReceipts(for: batch, on: queue)
        }
    }

    /// Builds the per-task receipts of a committed batch over several slices, and then passes them to the batch's
    /// completion.
    private func buildAndSendReceipts(for batch: PartialSubmission, on queue: isolated OwnedQueue) {
        batch.receipts += queue.makeReceipts(
            for: batch.accepted.dropFirst(batch.receipts.count).prefix(Limits.acceptedPerTurn))
        guard batch.receipts.count < batch.accepted.count else { return batch.done(.success(batch.receipts)) }
        node.scheduler.executeLater { [self] in
            buildAndSendReceipts(for: batch, on: queue)
        }
    }
}

/// A submission that is too large for one slice and is accepted in parts.
private final class PartialSubmission {
    /// The ledger that must accept all parts of the batch: this node's own ledger when the batch arrived, or nil if it
    /// had none.
    let home: LedgerID?
    var specs: ArraySlice<TaskSpec>
    var ids: ArraySlice<TaskID>
    var accepted: [TaskID] = []
    /// The part of the response that has been built so far.
    var receipts: [AcceptedTask] = []
    let done: (Result<[AcceptedTask], OwnerRejection>) -> Void

    init(
        home: LedgerID?, specs: ArraySlice<TaskSpec>, ids: ArraySlice<TaskID>,
        done: @escaping (Result<[AcceptedTask], OwnerRejection>) -> Void
    ) {
        (self.home, self.specs, self.ids, self.done) = (home, specs, ids, done)
    }
}
