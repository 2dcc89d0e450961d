import ApusPrimitives
import ApusService
import ApusTaskLedger
import DequeModule

/// Accepts large submissions in parts of `Limits.acceptedPerTurn` tasks, so that no turn of the event loop takes long.
///
/// `@unchecked`: accessed only on the event loop.
final class SubmissionBatches: @unchecked Sendable {
    private let node: NodeContext
    private var batches: Deque<Batch> = []

    init(_ node: NodeContext) { self.node = node }

    var isEmpty: Bool { batches.isEmpty }

    /// Queues a submission for which `home` has reserved capacity. `done` is called once, after the last part.
    func add(
        _ specs: [TaskSpec], ids: [TaskID], to home: LedgerID?,
        _ done: @escaping (Result<[AcceptedTask], OwnerRejection>) -> Void
    ) {
        batches.append(Batch(home: home, specs: specs[...], ids: ids[...], done: done))
    }

    /// Completes all queued submissions as unconfirmed, because the node is stopping.
    func failAll() {
        for batch in batches { batch.done(.failure(.unconfirmed(batch.accepted + batch.ids))) }
        batches = []
    }

    /// Accepts the next part of a large batch. The parts are appended to one ledger in order, so committing the last
    /// part commits them all.
    func acceptNextPart(on queue: isolated OwnedQueue) {
        guard var batch = batches.popFirst() else { return }
        guard queue.owner.home == batch.home, !queue.owner.isPaused else {
            // The parts that were already accepted may survive in a ledger that another node now owns.
            queue.owner.releaseReservation(batch.specs)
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
                part, ids: ids, request: request, at: node.now, microseconds: node.scheduler.microsecondsSince1970,
                hasReservation: true)
        } catch {
            queue.owner.releaseReservation(batch.specs)
            return batch.done(.failure(.unconfirmed(batch.accepted + batch.ids)))
        }
        guard batch.specs.isEmpty else { return batches.prepend(batch) }
        queue.placement.whenReplicated(request, in: batch.home, on: queue) { [batch] isCommitted in
            guard isCommitted else { return batch.done(.failure(.unconfirmed(batch.accepted))) }
            self.sendReceipts(batch, Receipts(), on: queue)
        }
    }

    /// Builds the receipts of a committed batch, one part per step, and then completes the batch.
    private func sendReceipts(_ batch: Batch, _ receipts: Receipts, on queue: isolated OwnedQueue) {
        receipts.tasks += queue.makeReceipts(
            for: batch.accepted.dropFirst(receipts.tasks.count).prefix(Limits.acceptedPerTurn))
        guard receipts.tasks.count < batch.accepted.count else { return batch.done(.success(receipts.tasks)) }
        node.scheduler.execute { [self] in queue.onLoop { sendReceipts(batch, receipts, on: $0) } }
    }
}

/// The receipts built so far for a large batch. Accessed only on the event loop.
private final class Receipts: @unchecked Sendable {
    var tasks: [AcceptedTask] = []
}

/// A submission that is too large for one step and is accepted in parts. Accessed only on the event loop.
private struct Batch: @unchecked Sendable {
    /// The ledger that accepts the whole batch.
    let home: LedgerID?
    var specs: ArraySlice<TaskSpec>
    var ids: ArraySlice<TaskID>
    var accepted: [TaskID] = []
    let done: (Result<[AcceptedTask], OwnerRejection>) -> Void
}
