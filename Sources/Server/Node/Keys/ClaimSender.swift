import ApusEventLoop
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Sends the claims of this node's tasks to the homes of their keys, and answers the homes' questions. See
/// `TaskOwner+KeyClaims.swift`.
final class ClaimSender {
    private let node: NodeContext
    /// Merged tasks are served one at a time, because a result may take many megabytes.
    private var isServingMergedTask = false

    init(_ node: NodeContext) { self.node = node }

    /// Called in the dispatch phase.
    func sendRequests(on queue: isolated OwnedQueue) {
        guard let view = queue.view else { return }
        for ledger in queue.owner.ownedLedgers where !queue.mover.isQuiescing(ledger) {
            for batch in queue.owner.takeClaimBatches(of: ledger, homesByShard: view.shards, at: node.now) {
                let home = view.ledger(batch.request.home)?.primary.name ?? node.name
                queue.startTask { await $0.claims.send(batch, to: home, on: $0) }
            }
        }
        guard !isServingMergedTask else { return }
        if let task = queue.owner.takeResultToCopy() {
            isServingMergedTask = true
            queue.startTask { await $0.claims.copyResult(to: task, on: $0) }
        } else if let task = queue.owner.takeTaskSeekingSuccessor() {
            isServingMergedTask = true
            queue.startTask { await $0.claims.followSuccessor(of: task, in: view, on: $0) }
        }
    }

    private func send(_ batch: ClaimBatch, to home: NodeName, on queue: isolated OwnedQueue) async {
        let decisions = node.valueOrLogError(
            await node.rpc.call(.claimKeys, batch.request, at: home, within: Limits.claimRequestTimeout), at: .request,
            effect: "the request for ordering and deduplication keys at \(home) will be retried")
        queue.owner.finishClaimBatch(batch, decisions: decisions ?? nil, at: node.now, timestamp: node.timestamp)
        queue.scheduleTurn()
    }

    /// Completes a merged task with its duplicate's result, which was too large to arrive with the outcome.
    private func copyResult(to task: TaskRecord, on queue: isolated OwnedQueue) async {
        var copy: (ExternalCompletion, FencingToken)?
        if let other = task.mergedInto, let result = await node.taskService.result(of: other) {
            let snapshot = TaskSnapshot(task, owner: node.name, in: queue.view, at: node.now, timestamp: node.timestamp)
            // Dropped: the lack of disk space, which the status reports. The copy is tried again.
            copy = try? await node.taskService.prepareCompletion(.value(result), for: snapshot)
        }
        if copy == nil { await node.scheduler.sleep(for: Limits.parentNotFoundRetryInterval) }
        isServingMergedTask = false
        queue.owner.finishResultCopy(copy, for: task.id, timestamp: node.timestamp)
        queue.scheduleTurn()
    }

    private func followSuccessor(of task: TaskRecord, in view: View, on queue: isolated OwnedQueue) async {
        var exists: Bool?
        if let other = task.mergedInto, let claim = task.spec.keyClaim,
            let phase = await confirmRelease(of: claim, by: other, in: view, on: queue)
        {
            switch await node.taskFinder.findTask(TaskID(successorOf: other, run: 1), wait: .zero) {
            case .found, .archived: exists = true
            // The reservation from which the successor is made may not have been restored yet.
            case .unknown where phase == .withdrawn && queue.owner.awaitsRestoredParents(at: node.now): break
            case .unknown, .expired: exists = false
            case .unavailable: break
            }
        }
        if exists == nil { await node.scheduler.sleep(for: Limits.parentNotFoundRetryInterval) }
        isServingMergedTask = false
        queue.owner.finishSuccessorSearch(for: task, hasSuccessor: exists, timestamp: node.timestamp)
        queue.scheduleTurn()
    }

    /// Returns a cancelled task's phase once it has its successor, if it gets one. Its own release may still be on the way.
    private func confirmRelease(of claim: KeyClaim, by id: TaskID, in view: View, on queue: isolated OwnedQueue) async
        -> ClaimantStatus.Phase?
    {
        let reservation = Reservation(task: id, run: 1, mayMerge: true, mayOvertake: false)
        guard let status = await queue.reservations.lookUp([reservation], areNext: false, in: view)[id] else {
            return nil
        }
        guard status.phase == .withdrawn else { return status.phase }
        let request = ClaimRequest(
            home: view.shards[claim.shard.rawValue], releases: [KeyRelease(claim: claim, status: status)])
        let result = await node.rpc.call(
            .claimKeys, request, at: view.ledger(request.home)?.primary.name ?? node.name,
            within: Limits.claimRequestTimeout)
        let decisions = node.valueOrLogError(result, at: .request, effect: "the merged task keeps waiting") ?? nil
        return decisions == nil ? nil : .withdrawn
    }

    func handle(_ query: ClaimantQuery, on queue: isolated OwnedQueue) -> ClaimantReply {
        // A draining node's successor starts tasks without a fencing delay.
        guard queue.isAuthoritative, !queue.isDrainAnnounced, let view = queue.view else { return ClaimantReply() }
        var reply = ClaimantReply(view: view.number, ledgers: queue.owner.ownedLedgers)
        for reservation in query.reservations {
            let status = queue.owner.claimantStatus(for: reservation, isNext: query.areNext, at: node.now)
            if let status { reply.statuses.append(status) }
        }
        if query.areNext { queue.scheduleTurn() }
        return reply
    }
}

extension Limits {
    /// The timeout of a `ClaimRequest`, for which the home may make two rounds of requests before its commit.
    static let claimRequestTimeout = keyRequestTimeout + claimantQueryTimeout * 2
}
