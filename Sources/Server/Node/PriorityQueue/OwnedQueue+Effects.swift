import ApusPeers
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Performs the effects of the `TaskOwner` state machine: completes waiting requests, starts tasks, and sends messages
/// to replicas, voters and the nodes that run tasks.
extension OwnedQueue {
    func perform(_ effects: [OwnerEffect]) {
        var settled: [NodeID: [AttemptID]] = [:]
        var starts: [Assignment] = []
        var ended: [TaskRecord] = []
        for effect in effects {
            switch effect {
            case .replicate(let effect): replication.perform(effect, on: self)
            case .accepted(let request): commits.completeRequest(request, isCommitted: true)
            case .unconfirmed(let request): commits.completeRequest(request, isCommitted: false)
            case .start(let assignment): starts.append(assignment)
            case .grant(let assignments, let thief): thieves.sendGrant(assignments, to: thief, on: self)
            case .stop(let attempt, let holder): node.rpc.notify(.stopAttempts, [attempt], to: holder)
            case .settled(let attempts, let executor): settled[executor, default: []] += attempts
            case .ended(let record):
                outcomeWaiters.notifyWaiters(of: record.id, with: record)
                if parents.isWatched(record.id) { ended.append(record) }
                if record.status != .completed, record.spec.type == TaskSpec.nestedType {
                    cancelNestedWorkflow(awaitedBy: record)
                }
                node.registryActor.onLoop { $0.outcomes.enqueue(record) }
                node.meters.onLoop.retries.recordFinishedTask(record)
                if record.spec.type == TaskSpec.backupType { recordScheduledBackupOutcome(of: record) }
                node.configuration.onTaskFinished?(record, node.timestamp)
            case .cancelWorkflow(let id): cancelWorkflow(id, retryingFor: Limits.parentPollInterval)
            case .deposed(let copy): node.replicas.onLoop { $0.keepDeposedLedgerAsReplica(copy) }
            case .ship(let shipment): transferIdempotencyKeys(shipment)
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
            // Flush the outgoing messages, which include the new leases, before the tasks start. If a task crashes this
            // process before its lease commits, peers then still know that the task was running.
            if node.platform.suspects != nil,
                starts.contains(where: { node.attempts.isolableTypes.contains($0.spec.type) })
            {
                node.transport.flush()
            }
            node.slots.onLoop { $0.acceptAssignments(starts) }
        }
        for executor in settled.keys.indexSorted() {
            guard let attempts = settled[executor] else { continue }
            node.rpc.notify(.outcomesCommitted, attempts, to: executor)
        }
    }

    /// Keeps the data of each ledger that this node no longer owns as a secondary. This is done immediately
    /// instead of with the other effects at the end of the event loop turn, because the very next view may assign the
    /// ledger to this node again.
    func convertDeposedLedgersToReplicas() {
        guard effects.contains(where: { if case .deposed = $0 { true } else { false } }) else { return }
        writePendingRecordsToJournal()
        for case .deposed(let copy) in effects { node.replicas.onLoop { $0.keepDeposedLedgerAsReplica(copy) } }
        effects.removeAll { if case .deposed = $0 { true } else { false } }
    }

    /// Reports to the voters each ledger that `view` assigns to this node but whose local data is unreadable, so that
    /// another replica becomes the primary. Such an assignment can occur after a restart of the whole cluster.
    func reportUnreadableLedgers(in view: View) {
        let me = StoreHolder(name: node.name, store: node.profile.store)
        for ledger in view.ledgers where ledger.primary == me && !ledger.secondaries.isEmpty {
            guard node.replicas.onLoop({ $0.isReplicaUnreadable(ledger.id) }) else { continue }
            notifyVoters(
                .unreachable(
                    UnreachableSecondary(ledger: ledger.id, view: view.number, term: ledger.term, secondary: me)))
        }
    }

    func notifyVoters(_ request: ViewChangeRequest) {
        if let view { node.rpc.notifyVoters(of: view, about: request) }
    }

}
