import ApusEventLoop
import ApusPeers
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Carries out what the owner's machine wants: messages to replicas, executors and voters, and their answers.
extension OwnedQueue {
    func carryOut(_ effects: [OwnerEffect]) {
        var settled: [NodeID: [AttemptID]] = [:]
        var starts: [Assignment] = []
        var ended: [TaskRecord] = []
        for effect in effects {
            switch effect {
            case .replicate(let replication): replicate(replication)
            case .accepted(let request): commits.tell(request, isCommitted: true)
            case .unconfirmed(let request): commits.tell(request, isCommitted: false)
            case .start(let assignment): starts.append(assignment)
            case .grant(let assignments, let thief): grant(assignments, to: thief)
            case .stop(let attempt, let holder): node.tell(.stop, [attempt], to: holder)
            case .settled(let attempts, let executor): settled[executor, default: []] += attempts
            case .ended(let record):
                ends.tell(record.id, record)
                if watchers.has(record.id) { ended.append(record) }
                if record.status != .completed, record.spec.type == TaskSpec.nestedType { cancelWorkflow(of: record) }
                node.outcomes.ended(record)
                node.meters.onLoop.retries.ended(record)
                if record.spec.type == TaskSpec.backupType { backupEnded(record) }
                node.configuration.whenEnded?(record, node.timestamp)
            case .deposed(let copy): node.replicas.deposed(copy)
            case .ship(let shipment): ship(shipment)
            case .shardsShipped(let ledger, let term, let moves, let view):
                tellVoters(.shardsShipped(ShippedShards(ledger: ledger, view: view, term: term, moves: moves)))
            case .drained(let ledger, let term, let view):
                let counts = owner.copy(of: ledger)?.state.counts ?? TaskCounts()
                tellVoters(.drained(DrainedLedger(ledger: ledger, view: view, term: term, counts: counts)))
            }
        }
        if !ended.isEmpty { tellWatchers(of: ended) }
        if !starts.isEmpty {
            if takeovers.areAwaited { takeovers.began(starts.lazy.map(\.ledger), at: node.timestamp) }
            // What ends this process has left a trace elsewhere then, although nobody waits for the commit of its start.
            if node.suspects != nil,
                starts.contains(where: { node.colleagues.slots.isolableTypes.contains($0.spec.type) })
            {
                node.transport.flush()
            }
            node.colleagues.slots.onLoop { $0.receive(starts) }
        }
        for executor in settled.keys.sorted() {
            guard let attempts = settled[executor] else { continue }
            node.tell(.settled, attempts, to: executor)
        }
    }

    private func replicate(_ effect: ReplicationEffect) {
        switch effect {
        case .append(let request, let holder, let epoch):
            ask(holder, .append, request, of: request.ledger, epoch, within: .seconds(2))
        case .copy(let request, let holder, let epoch):
            ask(holder, .copy, request, of: request.ledger, epoch, within: .seconds(10))
        case .askToList(let ledger, let term, let learner, let view):
            tellVoters(.ask(LearnerAsk(ledger: ledger, view: view, term: term, learner: learner)))
        case .askFailed(let ledger, let term, let learner, let view):
            tellVoters(.askFailed(LearnerAsk(ledger: ledger, view: view, term: term, learner: learner)))
        case .unreachable(let ledger, let term, let backup, let view):
            tellReleased(backup.name, of: ledger, in: view)
            tellVoters(.unreachable(BackupComplaint(ledger: ledger, view: view, term: term, backup: backup)))
        }
    }

    /// Only the process that has the listed store may answer for it: what a restarted node with an empty one acknowledges
    /// would count for what is lost.
    private func ask<Request>(
        _ holder: StoreHolder, _ call: Call<Request, ReplicaReply>, _ request: Request, of ledger: LedgerID,
        _ epoch: UInt32, within limit: Duration
    ) {
        let name = holder.name
        guard let id = node.peers[name], node.store(of: name) == holder.store else {
            // Not at once: the request would be made again in this very turn.
            _ = node.scheduler.schedule(after: Limits.upkeepInterval) { [self] in
                onLoop { $0.owner.requestFailed(of: ledger, to: name, epoch: epoch, at: $0.node.now) }
            }
            return
        }
        let begin = node.now
        node.call(call, request, at: id, within: limit) { [self] result in
            if case .success(.held) = result { node.meters.onLoop.replication.add(node.now - begin) }
            onLoop { queue in
                if queue.replicaErrors.count >= Limits.members { queue.replicaErrors = [:] }
                queue.replicaErrors[name] = if case .failure(let error) = result { error } else { nil }
                guard case .failure(.refused(let objection)) = result else {
                    return queue.replicaAnswered(result, of: ledger, name, epoch)
                }
                queue.refused(ledger, by: name, objection.reason)
                // Not at once: the same would be refused again in this very turn.
                _ = node.scheduler.schedule(after: Limits.upkeepInterval) {
                    self.onLoop { $0.replicaAnswered(result, of: ledger, name, epoch) }
                }
            }
        }
    }

    /// The next view lists another backup, and does not say why.
    private func tellReleased(_ name: NodeName, of ledger: LedgerID, in view: UInt64) {
        // It is asked for until there is such a view.
        guard released[name] != view else { return }
        released = released.filter { $0.value == view }
        released[name] = view
        node.logger.warning(
            "replacing a replica that is not keeping up",
            metadata: [
                "ledger": "\(ledger)", "backup": "\(name)", "view": "\(view)",
                "reason":
                    "\(replicaErrors[name]?.sentence ?? "no response; the node may be overloaded or have a slow disk")",
            ])
    }

    /// A replica cannot read what this node writes: the ledger has a copy less, and no other replica may be able to.
    private func refused(_ ledger: LedgerID, by name: NodeName, _ reason: String) {
        // One of the two has an old view, which no upgrade cures.
        guard !reason.contains(Switchboard.membersOnly) else { return }
        if refusals.value(of: name, at: node.now) == nil {
            node.logger.error(
                "a replica refused to store task changes from this node",
                metadata: ["ledger": "\(ledger)", "replica": "\(name)", "reason": "\(reason)"])
        }
        refusals.set(name, to: (ledger, reason), at: node.now)
    }

    /// What a person should know of that, as long as it goes on.
    var complaints: [String] {
        refusals.all(at: node.now).sorted { $0.key < $1.key }.map {
            name, refusal in
            "\(name) refuses to replicate tasks from \(node.name) (ledger \(refusal.ledger): \(refusal.reason)); upgrade the older node"
        }
    }

    private func replicaAnswered(
        _ result: Result<ReplicaReply, PeerError>, of ledger: LedgerID, _ name: NodeName, _ epoch: UInt32
    ) {
        if case .success(let reply) = result {
            owner.handle(
                reply, of: ledger, from: name, epoch: epoch, at: node.now, into: &effects)
            keepDeposed()
        } else {
            // No answer, or none that makes sense: what arrived is found out when the replica is located anew.
            owner.requestFailed(of: ledger, to: name, epoch: epoch, at: node.now)
        }
        if case .success(.held) = result { acknowledged() } else { turn() }
    }

    /// A ledger's only copy here must not wait for the end of the turn: the next view may give it back.
    func keepDeposed() {
        guard effects.contains(where: { if case .deposed = $0 { true } else { false } }) else { return }
        writeDown()
        for case .deposed(let copy) in effects { node.replicas.deposed(copy) }
        effects.removeAll { if case .deposed = $0 { true } else { false } }
    }

    /// After a stop of all nodes a view may give a ledger to the one node that cannot read its copy: another one is to have it.
    func passOnClosed(_ view: View) {
        let me = StoreHolder(name: node.name, store: node.profile.store)
        for ledger in view.ledgers where ledger.primary == me && !ledger.backups.isEmpty {
            guard node.replicas.isClosed(ledger.id) else { continue }
            tellVoters(
                .unreachable(BackupComplaint(ledger: ledger.id, view: view.number, term: ledger.term, backup: me)))
        }
    }

    private func tellVoters(_ evidence: Evidence) {
        if let view { node.tellVoters(of: view, evidence) }
    }

    private func grant(_ assignments: [Assignment], to thief: NodeID) {
        let grant = Grant(load: load(), view: view?.number ?? 0, assignments: assignments)
        node.call(.grant, grant, at: thief, within: .seconds(1)) { [self] result in
            guard case .failure = result else { return }
            onLoop { $0.owner.grantFailed(assignments.map(\.attempt)) }
        }
    }

    func askHolds(_ attempts: [AttemptID], of holder: NodeID) {
        node.call(.holds, attempts, at: holder, within: .seconds(1)) { [self] result in
            guard
                let answer = node.value(
                    of: result, at: .question, "this node will ask \(holder.name) again which tasks it is running")
            else {
                return
            }
            onLoop { queue in
                queue.owner.holds(
                    answer.held.filter(attempts.contains), not: answer.missing.filter(attempts.contains),
                    at: queue.node.now, timestamp: queue.node.timestamp)
                queue.turn()
            }
        }
    }
}

extension Limits {
    /// How long a refusal counts that is not repeated.
    static let refusalMemory = Duration.seconds(10)
}
