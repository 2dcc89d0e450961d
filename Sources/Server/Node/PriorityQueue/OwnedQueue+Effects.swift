import ApusEventLoop
import ApusPeers
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Performs the effects of the `TaskOwner` state machine: completes waiting requests, starts tasks, and passes
/// messages for replicas, executors and voters to their senders.
extension OwnedQueue {
    func perform(_ effects: [OwnerEffect]) {
        var settled: [NodeID: [AttemptID]] = [:]
        var starts: [Assignment] = []
        var ended: [TaskRecord] = []
        for effect in effects {
            switch effect {
            case .replicate(let effect): replication.perform(effect, on: self)
            case .accepted(let request): commits.complete(request, isCommitted: true)
            case .unconfirmed(let request): commits.complete(request, isCommitted: false)
            case .start(let assignment): starts.append(assignment)
            case .grant(let assignments, let thief): thieves.sendGrant(assignments, to: thief, on: self)
            case .stop(let attempt, let holder): node.rpc.notify(.stopAttempts, [attempt], to: holder)
            case .settled(let attempts, let executor): settled[executor, default: []] += attempts
            case .ended(let record):
                outcomeWaiters.notifyWaiters(record.id, record)
                if parents.isWatched(record.id) { ended.append(record) }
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
                let counts = owner.ledgerCopy(of: ledger)?.state.counts ?? TaskCounts()
                notifyVoters(.drained(DrainedLedger(ledger: ledger, view: view, term: term, counts: counts)))
            }
        }
        if !ended.isEmpty { parents.notifyWatchers(of: ended) }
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
    func reportUnreadableLedgers(_ view: View) {
        let me = StoreHolder(name: node.name, store: node.profile.store)
        for ledger in view.ledgers where ledger.primary == me && !ledger.backups.isEmpty {
            guard node.replicas.isReplicaUnreadable(ledger.id) else { continue }
            notifyVoters(
                .unreachable(UnreachableBackup(ledger: ledger.id, view: view.number, term: ledger.term, backup: me)))
        }
    }

    func notifyVoters(_ evidence: ViewChangeRequest) {
        if let view { node.rpc.notifyVoters(of: view, evidence) }
    }

}
