import ApusEventLoop
import ApusPeers
import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

/// Sends the entries of owned ledgers to their backup replicas, passes the replies to `TaskOwner`, and tracks the errors
/// of each replica for logs and warnings.
///
/// `@unchecked`: accessed only on the event loop.
final class ReplicationSender: @unchecked Sendable {
    private let node: NodeContext
    /// Replicas that cannot decode this node's entries, with the latest reason.
    private var rejections = Table<NodeName, (ledger: LedgerID, reason: String)>(
        "refusing_replicas", limit: Limits.members, age: Limits.replicaRejectionRetention, whenFull: .dropOldest)
    /// The error of the latest request to each replica, if that request failed.
    private var errors: [NodeName: PeerError] = [:]  // Bound: one entry per member.
    /// The view in which each replica's replacement was requested.
    private var replacedReplicas: [NodeName: UInt64] = [:]  // Bound: one entry per member.

    init(_ node: NodeContext) { self.node = node }

    func perform(_ effect: ReplicationEffect, on queue: isolated OwnedQueue) {
        switch effect {
        case .append(let request, let holder, let epoch):
            sendToReplica(holder, .appendEntries, request, of: request.ledger, epoch, within: .seconds(2), on: queue)
        case .copy(let request, let holder, let epoch):
            sendToReplica(holder, .copyLedger, request, of: request.ledger, epoch, within: .seconds(10), on: queue)
        case .requestPromotion(let ledger, let term, let learner, let view):
            queue.notifyVoters(
                .promoteLearner(LearnerPromotion(ledger: ledger, view: view, term: term, learner: learner)))
        case .promotionFailed(let ledger, let term, let learner, let view):
            queue.notifyVoters(
                .promotionFailed(LearnerPromotion(ledger: ledger, view: view, term: term, learner: learner)))
        case .unreachable(let ledger, let term, let backup, let view):
            logReplicaReplacement(backup.name, of: ledger, in: view)
            queue.notifyVoters(.unreachable(UnreachableBackup(ledger: ledger, view: view, term: term, backup: backup)))
        }
    }

    /// Sends a replication request, but only to the process that has the listed store. A node that restarted with an
    /// empty store must not acknowledge entries on behalf of the lost replica.
    private func sendToReplica<Request>(
        _ holder: StoreHolder, _ call: Call<Request, ReplicaReply>, _ request: Request, of ledger: LedgerID,
        _ epoch: UInt32, within limit: Duration, on queue: isolated OwnedQueue
    ) {
        let name = holder.name
        guard let id = node.links.peers[name], node.links.storeID(of: name) == holder.store else {
            // Delay the failure, or the request would be repeated in the same turn.
            _ = node.scheduler.schedule(after: Limits.maintenanceInterval) {
                queue.onLoop { $0.owner.handleRequestFailure(of: ledger, to: name, epoch: epoch, at: $0.node.now) }
            }
            return
        }
        let begin = node.now
        node.rpc.call(call, request, at: id, within: limit) { [self] result in
            if case .success(.held) = result { node.meters.onLoop.replication.add(node.now - begin) }
            queue.onLoop { queue in
                if errors.count >= Limits.members { errors = [:] }
                errors[name] = if case .failure(let error) = result { error } else { nil }
                guard case .failure(.refused(let remoteError)) = result else {
                    return handleReplicaReply(result, of: ledger, name, epoch, on: queue)
                }
                recordReplicaRejection(ledger, by: name, remoteError)
                // Delay the failure, or the same request would be rejected again in the same turn.
                _ = node.scheduler.schedule(after: Limits.maintenanceInterval) {
                    queue.onLoop { self.handleReplicaReply(result, of: ledger, name, epoch, on: $0) }
                }
            }
        }
    }

    private func handleReplicaReply(
        _ result: Result<ReplicaReply, PeerError>, of ledger: LedgerID, _ name: NodeName, _ epoch: UInt32,
        on queue: isolated OwnedQueue
    ) {
        if case .success(let reply) = result {
            queue.owner.handle(
                reply, of: ledger, from: name, epoch: epoch, at: node.now, into: &queue.effects)
            queue.demoteDeposedLedgers()
        } else {
            // There was no valid response. The primary finds out what arrived when it next queries the replica's
            // position.
            queue.owner.handleRequestFailure(of: ledger, to: name, epoch: epoch, at: node.now)
        }
        if case .success(.held) = result { queue.handleAcknowledgement() } else { queue.scheduleTurn() }
    }

    // MARK: Errors

    /// Logs why a backup replica is being replaced, because the next view does not record the reason.
    private func logReplicaReplacement(_ name: NodeName, of ledger: LedgerID, in view: UInt64) {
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

    /// Records that a replica cannot decode this node's entries. The ledger then lacks a replica, and other nodes may
    /// have the same problem.
    private func recordReplicaRejection(_ ledger: LedgerID, by name: NodeName, _ error: RemoteError) {
        switch error.code {
        case .notMember: return  // One of the two nodes has an old view, which is not a version problem.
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
        rejections.unexpiredEntries(at: node.now).sorted { $0.key < $1.key }.map {
            name, rejection in
            "\(name) refuses to replicate tasks from \(node.name) (ledger \(rejection.ledger): \(rejection.reason)); upgrade the older node"
        }
    }

    var tableStats: TableStats { rejections.stats(at: node.now) }
}

extension Limits {
    /// How long a replica's rejection is reported if it does not recur.
    static let replicaRejectionRetention = Duration.seconds(10)
}
