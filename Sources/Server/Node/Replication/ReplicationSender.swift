import ApusEventLoop
import ApusPeers
import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire
import DequeModule

/// Sends the entries of owned ledgers to their secondaries, passes the replies to `TaskOwner`, and tracks the errors
/// of each replica for logs and warnings.
final class ReplicationSender {
    private let node: NodeContext
    /// Replicas that cannot decode this node's entries, with the latest reason.
    private var rejections = BoundedTable<NodeName, (ledger: LedgerID, reason: String)>(
        "refusing_replicas", limit: Limits.members, age: Limits.replicaRejectionRetention, whenFull: .dropOldest)
    /// The error of the latest request to each replica, if that request failed.
    private var errors: [NodeName: PeerError] = [:]  // Bound: at most `Limits.members` entries.
    /// For each secondary, the number of the view in which this node last requested its replacement.
    private var replacedReplicas: [NodeName: UInt64] = [:]  // Bound: at most one entry per member.

    /// The requests that wait for their payloads, or behind such a request. A replica must receive them in order.
    /// Bound: `Limits.replicationWindow` requests per stream, for at most `Limits.payloadLoadTimeout` each.
    private var delayed: [Stream: Deque<ReplicationEffect>] = [:]

    /// The approximate bytes that new replicas have received from this process.
    private(set) var copiedBytes = 0

    /// The requests to one follower, up to the next broken link or restarted copy.
    private struct Stream: Hashable {
        let ledger: LedgerID
        let term: Term
        let holder: StoreHolder
        let epoch: UInt32
    }

    init(_ node: NodeContext) { self.node = node }

    func perform(_ effect: ReplicationEffect, on queue: isolated OwnedQueue) {
        switch effect {
        case .append(let request, let holder, let epoch):
            if !delayed.isEmpty {
                let stream = Stream(ledger: request.ledger, term: request.term, holder: holder, epoch: epoch)
                if delayed[stream]?.append(effect) != nil { return }
            }
            let isLearner = queue.view?.ledger(request.ledger)?.secondaries.contains(holder) == false
            sendToReplica(
                holder, call: .appendEntries, request: request, ledger: request.ledger, epoch: epoch,
                within: .seconds(2), copyBytes: isLearner ? request.entries.reduce(0) { $0 + $1.event.cost } : 0,
                on: queue)
        case .copy(let request, let holder, let epoch):
            let stream = Stream(ledger: request.ledger, term: request.term, holder: holder, epoch: epoch)
            if delayed[stream]?.append(effect) == nil { loadPayloadsAndSend(request, in: stream, on: queue) }
        case .requestPromotion(let ledger, let term, let learner, let view):
            queue.notifyVoters(
                .promoteLearner(LearnerPromotion(ledger: ledger, view: view, term: term, learner: learner)))
        case .promotionFailed(let ledger, let term, let learner, let view):
            queue.notifyVoters(
                .promotionFailed(LearnerPromotion(ledger: ledger, view: view, term: term, learner: learner)))
        case .unreachable(let ledger, let term, let secondary, let view):
            // An isolated node cannot create another replica, and needs this one to hand the ledger over. The primary
            // repeats its report.
            guard !queue.linkProber.mayBeIsolated(on: queue) else { return }
            logReplicaReplacement(secondary.name, of: ledger, inView: view)
            queue.notifyVoters(
                .unreachable(UnreachableSecondary(ledger: ledger, view: view, term: term, secondary: secondary)))
        }
    }

    private func loadPayloadsAndSend(_ chunk: CopyRequest, in stream: Stream, on queue: isolated OwnedQueue) {
        delayed[stream] = []
        queue.loadPayloads(of: chunk, for: .replication) { [self] chunk in
            guard !queue.isStopped,
                queue.owner.isCurrentEpoch(
                    stream.epoch, ofFollower: stream.holder, in: stream.ledger, term: stream.term)
            else { return delayed[stream] = nil }
            guard let chunk else { return reportFailureLater(of: stream, on: queue) }
            sendToReplica(
                stream.holder, call: .copyLedger, request: chunk, ledger: stream.ledger, epoch: stream.epoch,
                within: .seconds(10), copyBytes: chunk.cost, on: queue)
            for effect in delayed.removeValue(forKey: stream) ?? [] { perform(effect, on: queue) }
        }
    }

    /// Reports a failed copy after a delay, because the copy starts again at once.
    private func reportFailureLater(of stream: Stream, on queue: isolated OwnedQueue) {
        _ = node.scheduler.schedule(after: .seconds(1)) { [self] in
            if queue.owner.term(of: stream.ledger) == stream.term {
                handleReplicaReply(
                    .failure(.timedOut(sent: false)), ledger: stream.ledger, from: stream.holder.name,
                    epoch: stream.epoch, on: queue)
            }
            delayed[stream] = nil
        }
    }

    /// Sends a replication request, but only if the target node still has the data store that the view lists. A node
    /// that restarted with an empty disk must not acknowledge entries on behalf of the lost replica.
    private func sendToReplica<Request>(
        _ holder: StoreHolder, call: Call<Request, ReplicaReply>, request: Request, ledger: LedgerID,
        epoch: UInt32, within timeout: Duration, copyBytes: Int = 0, on queue: isolated OwnedQueue
    ) {
        let name = holder.name
        guard let id = node.links.peers[name], node.links.storeID(of: name) == holder.store else {
            // Report the failure after a delay. An immediate report would make `TaskOwner` repeat the request in the
            // same turn of the event loop.
            _ = node.scheduler.schedule(after: Limits.maintenanceInterval) {
                queue.owner.handleReplicationRequestFailure(
                    of: ledger, toReplica: name, epoch: epoch, at: queue.node.now)
            }
            return
        }
        let begin = node.now
        node.rpc.call(call, request, at: id, within: timeout) { [self] result in
            if case .success(.held) = result { node.meters.onLoop.replication.add(node.now - begin) }
            if case .success = result { copiedBytes += copyBytes }
            queue.placement.recordResponse(result, of: ledger, from: name, sentAt: begin, on: queue)
            if errors.count >= Limits.members { errors = [:] }
            errors[name] = if case .failure(let error) = result { error } else { nil }
            guard case .failure(.refused(let remoteError)) = result else {
                return handleReplicaReply(result, ledger: ledger, from: name, epoch: epoch, on: queue)
            }
            recordReplicaRejection(ofLedger: ledger, by: name, error: remoteError)
            // Report the rejection after a delay. Otherwise, the same request would be resent and rejected again in
            // the same turn of the event loop.
            _ = node.scheduler.schedule(after: Limits.maintenanceInterval) {
                self.handleReplicaReply(result, ledger: ledger, from: name, epoch: epoch, on: queue)
            }
        }
    }

    private func handleReplicaReply(
        _ result: Result<ReplicaReply, PeerError>, ledger: LedgerID, from name: NodeName, epoch: UInt32,
        on queue: isolated OwnedQueue
    ) {
        if case .success(let reply) = result {
            queue.owner.handleReplicaReply(
                reply, of: ledger, fromReplica: name, epoch: epoch, at: node.now, into: &queue.effects)
            queue.convertDeposedLedgersToReplicas()
        } else {
            // The replica sent no valid response, so this node does not know which entries the replica received. This
            // node finds out when it next queries the replica's log position.
            queue.owner.handleReplicationRequestFailure(of: ledger, toReplica: name, epoch: epoch, at: node.now)
        }
        if case .success(.held) = result { queue.scheduleDispatchIfWorkIsPending() } else { queue.scheduleTurn() }
    }

    // MARK: Errors

    /// Logs why a secondary is being replaced, because the next view does not record the reason.
    private func logReplicaReplacement(_ name: NodeName, of ledger: LedgerID, inView view: UInt64) {
        // The replacement is requested repeatedly until the view changes, so log it once per view.
        guard replacedReplicas[name] != view else { return }
        replacedReplicas = replacedReplicas.filter { $0.value == view }
        replacedReplicas[name] = view
        node.logger.warning(
            "replacing a replica that is not keeping up",
            metadata: [
                "ledger": "\(ledger)", "backup": "\(name)", "view": "\(view)",
                "reason":
                    "\(errors[name]?.explanation ?? "no response; the node may be overloaded or have a slow disk")",
            ])
    }

    /// Records, for logs and warnings, that a replica rejected this node's entries because it cannot decode them. The
    /// ledger is then short of one replica.
    private func recordReplicaRejection(ofLedger ledger: LedgerID, by name: NodeName, error: RemoteError) {
        switch error.code {
        case .notMember: return  // Caused by an outdated view, not by incompatible versions.
        case .other: break
        }
        let reason = error.reason
        if rejections.value(of: name, at: node.now) == nil {
            node.logger.error(
                "a replica refused to store task changes from this node",
                metadata: ["ledger": "\(ledger)", "replica": "\(name)", "reason": "\(reason)"])
        }
        rejections.set(name, to: (ledger, reason), at: node.now)
    }

    /// Warnings about replicas that currently reject this node's entries.
    var rejectionWarnings: [String] {
        rejections.unexpiredEntries(at: node.now).indexSorted { $0.key < $1.key }.map {
            name, rejection in
            "\(name) refuses to replicate tasks from \(node.name) (ledger \(rejection.ledger): \(rejection.reason)); upgrade the older node"
        }
    }

    var tableStats: TableStats { rejections.stats(at: node.now) }
}

extension Limits {
    /// How long a warning about a replica that rejected entries lasts after the latest rejection.
    static let replicaRejectionRetention = Duration.seconds(10)
}
