import ApusEventLoop
import ApusPeers
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Performs the effects of the `TaskOwner` state machine: sends messages to replicas, executors and voters, and handles
/// their responses.
extension OwnedQueue {
    func perform(_ effects: [OwnerEffect]) {
        var settled: [NodeID: [AttemptID]] = [:]
        var starts: [Assignment] = []
        var ended: [TaskRecord] = []
        for effect in effects {
            switch effect {
            case .replicate(let replication): performReplication(replication)
            case .accepted(let request): commits.complete(request, isCommitted: true)
            case .unconfirmed(let request): commits.complete(request, isCommitted: false)
            case .start(let assignment): starts.append(assignment)
            case .grant(let assignments, let thief): sendGrant(assignments, to: thief)
            case .stop(let attempt, let holder): node.rpc.notify(.stopAttempts, [attempt], to: holder)
            case .settled(let attempts, let executor): settled[executor, default: []] += attempts
            case .ended(let record):
                outcomeWaiters.notifyWaiters(record.id, record)
                if watchers.isWatched(record.id) { ended.append(record) }
                if record.status != .completed, record.spec.type == TaskSpec.nestedType { cancelWorkflow(of: record) }
                node.outcomes.enqueue(record)
                node.meters.onLoop.retries.recordFinished(record)
                if record.spec.type == TaskSpec.backupType { handleBackupFinished(record) }
                node.configuration.onTaskFinished?(record, node.timestamp)
            case .deposed(let copy): node.replicas.handleDeposed(copy)
            case .ship(let shipment): sendKeyShipment(shipment)
            case .shardsShipped(let ledger, let term, let moves, let view):
                notifyVoters(.shardsShipped(ShippedShards(ledger: ledger, view: view, term: term, moves: moves)))
            case .drained(let ledger, let term, let view):
                let counts = owner.copy(of: ledger)?.state.counts ?? TaskCounts()
                notifyVoters(.drained(DrainedLedger(ledger: ledger, view: view, term: term, counts: counts)))
            }
        }
        if !ended.isEmpty { notifyWatchers(of: ended) }
        if !starts.isEmpty {
            if failovers.awaitsFirstStart {
                failovers.recordTaskStarts(in: starts.lazy.map(\.ledger), at: node.timestamp)
            }
            // Send the leases now, so that peers have a record of a task that crashes this process before its lease
            // commits.
            if node.platform.suspects != nil,
                starts.contains(where: { node.components.slots.isolableTypes.contains($0.spec.type) })
            {
                node.transport.flush()
            }
            node.components.slots.onLoop { $0.acceptAssignments(starts) }
        }
        for executor in settled.keys.sorted() {
            guard let attempts = settled[executor] else { continue }
            node.rpc.notify(.outcomesCommitted, attempts, to: executor)
        }
    }

    private func performReplication(_ effect: ReplicationEffect) {
        switch effect {
        case .append(let request, let holder, let epoch):
            sendToReplica(holder, .appendEntries, request, of: request.ledger, epoch, within: .seconds(2))
        case .copy(let request, let holder, let epoch):
            sendToReplica(holder, .copyLedger, request, of: request.ledger, epoch, within: .seconds(10))
        case .requestPromotion(let ledger, let term, let learner, let view):
            notifyVoters(.promoteLearner(LearnerPromotion(ledger: ledger, view: view, term: term, learner: learner)))
        case .promotionFailed(let ledger, let term, let learner, let view):
            notifyVoters(.promotionFailed(LearnerPromotion(ledger: ledger, view: view, term: term, learner: learner)))
        case .unreachable(let ledger, let term, let backup, let view):
            logReplicaReplacement(backup.name, of: ledger, in: view)
            notifyVoters(.unreachable(UnreachableBackup(ledger: ledger, view: view, term: term, backup: backup)))
        }
    }

    /// Sends a replication request, but only to the process that has the listed store. A node that restarted with an
    /// empty store must not acknowledge entries on behalf of the lost replica.
    private func sendToReplica<Request>(
        _ holder: StoreHolder, _ call: Call<Request, ReplicaReply>, _ request: Request, of ledger: LedgerID,
        _ epoch: UInt32, within limit: Duration
    ) {
        let name = holder.name
        guard let id = node.links.peers[name], node.links.store(of: name) == holder.store else {
            // Delay the failure, or the request would be repeated in the same turn.
            _ = node.scheduler.schedule(after: Limits.maintenanceInterval) { [self] in
                onLoop { $0.owner.handleRequestFailure(of: ledger, to: name, epoch: epoch, at: $0.node.now) }
            }
            return
        }
        let begin = node.now
        node.rpc.call(call, request, at: id, within: limit) { [self] result in
            if case .success(.held) = result { node.meters.onLoop.replication.add(node.now - begin) }
            onLoop { queue in
                if queue.replicaErrors.count >= Limits.members { queue.replicaErrors = [:] }
                queue.replicaErrors[name] = if case .failure(let error) = result { error } else { nil }
                guard case .failure(.refused(let remoteError)) = result else {
                    return queue.handleReplicaReply(result, of: ledger, name, epoch)
                }
                queue.recordReplicaRejection(ledger, by: name, remoteError.reason)
                // Delay the failure, or the same request would be rejected again in the same turn.
                _ = node.scheduler.schedule(after: Limits.maintenanceInterval) {
                    self.onLoop { $0.handleReplicaReply(result, of: ledger, name, epoch) }
                }
            }
        }
    }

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
                    "\(replicaErrors[name]?.explanation ?? "no response; the node may be overloaded or have a slow disk")",
            ])
    }

    /// Records that a replica cannot decode this node's entries. The ledger then lacks a replica, and other nodes may
    /// have the same problem.
    private func recordReplicaRejection(_ ledger: LedgerID, by name: NodeName, _ reason: String) {
        // This rejection means that one of the two nodes has an old view, which is not a version problem.
        guard !reason.contains(RPCDispatcher.membersOnlyPhrase) else { return }
        if replicaRejections.value(of: name, at: node.now) == nil {
            node.logger.error(
                "a replica refused to store task changes from this node",
                metadata: ["ledger": "\(ledger)", "replica": "\(name)", "reason": "\(reason)"])
        }
        replicaRejections.set(name, to: (ledger, reason), at: node.now)
    }

    /// Warnings about replicas that currently reject this node's entries.
    var replicaRejectionWarnings: [String] {
        replicaRejections.unexpiredEntries(at: node.now).sorted { $0.key < $1.key }.map {
            name, rejection in
            "\(name) refuses to replicate tasks from \(node.name) (ledger \(rejection.ledger): \(rejection.reason)); upgrade the older node"
        }
    }

    private func handleReplicaReply(
        _ result: Result<ReplicaReply, PeerError>, of ledger: LedgerID, _ name: NodeName, _ epoch: UInt32
    ) {
        if case .success(let reply) = result {
            owner.handle(
                reply, of: ledger, from: name, epoch: epoch, at: node.now, into: &effects)
            demoteDeposedLedgers()
        } else {
            // There was no valid response. The primary finds out what arrived when it next queries the replica's
            // position.
            owner.handleRequestFailure(of: ledger, to: name, epoch: epoch, at: node.now)
        }
        if case .success(.held) = result { handleAcknowledgement() } else { scheduleTurn() }
    }

    /// Hands deposed ledgers to `Replicas` immediately instead of at the end of the turn, because the next view may
    /// assign them to this node again.
    func demoteDeposedLedgers() {
        guard effects.contains(where: { if case .deposed = $0 { true } else { false } }) else { return }
        writeToJournal()
        for case .deposed(let copy) in effects { node.replicas.handleDeposed(copy) }
        effects.removeAll { if case .deposed = $0 { true } else { false } }
    }

    /// Reports to the voters that this node cannot read a ledger that the view assigns to it, so that another replica
    /// becomes the primary. This can happen after all nodes have stopped.
    func reportClosedLedgers(_ view: View) {
        let me = StoreHolder(name: node.name, store: node.profile.store)
        for ledger in view.ledgers where ledger.primary == me && !ledger.backups.isEmpty {
            guard node.replicas.isClosed(ledger.id) else { continue }
            notifyVoters(
                .unreachable(UnreachableBackup(ledger: ledger.id, view: view.number, term: ledger.term, backup: me)))
        }
    }

    private func notifyVoters(_ evidence: ViewChangeRequest) {
        if let view { node.rpc.notifyVoters(of: view, evidence) }
    }

    private func sendGrant(_ assignments: [Assignment], to thief: NodeID) {
        let grant = Grant(load: load(), view: view?.number ?? 0, assignments: assignments)
        node.rpc.call(.grant, grant, at: thief, within: .seconds(1)) { [self] result in
            guard case .failure = result else { return }
            onLoop { $0.owner.handleGrantFailure(assignments.map(\.attempt)) }
        }
    }

    func verifyLeases(_ attempts: [AttemptID], of holder: NodeID) {
        node.rpc.call(.confirmGrants, attempts, at: holder, within: .seconds(1)) { [self] result in
            guard
                let response = node.valueOrLog(
                    result, at: .request, "this node will ask \(holder.name) again which tasks it is running")
            else {
                return
            }
            onLoop { queue in
                queue.owner.handleLeaseVerification(
                    confirmed: response.held.filter(attempts.contains),
                    notHeld: response.missing.filter(attempts.contains),
                    at: queue.node.now, timestamp: queue.node.timestamp)
                queue.scheduleTurn()
            }
        }
    }
}

extension Limits {
    /// How long a replica's rejection is reported if it does not recur.
    static let replicaRejectionRetention = Duration.seconds(10)
}
