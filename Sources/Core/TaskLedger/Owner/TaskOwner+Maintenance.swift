public import ApusPrimitives

/// Periodic maintenance, and the handling of replication replies.
extension TaskOwner {
    /// Replaces failing replicas, adds missing replicas, advances shard handovers, evicts old data and reports drained
    /// ledgers.
    ///
    /// - Parameters:
    ///   - candidates: Live members that may hold a replica, least loaded first.
    ///   - suspects: Members that may be dead. Their replicas still count, but they get no new ones.
    ///   - successors: The node that should become each ledger's next primary, and therefore needs a replica.
    ///   - copies: The number of nodes that should hold each task.
    ///   - roundTripAllowance: The extra time that a node's response may take because of the network round trip.
    public mutating func performMaintenance(
        candidates: [StoreHolder], suspects: [StoreHolder] = [], successors: [LedgerID: StoreHolder] = [:], copies: Int,
        at now: Instant,
        isLinked: (NodeName) -> Bool, roundTripAllowance: (NodeName) -> Duration = { _ in .zero },
        into effects: inout [OwnerEffect]
    ) {
        var replication: [ReplicationEffect] = []
        for index in ledgers.indices {
            ledgers[index].primary.checkFollowers(
                at: now, isLinked: isLinked, roundTripAllowance: roundTripAllowance, into: &replication)
            advanceHandover(in: index, at: now, into: &effects)
            adoptPostponedTails(in: index, at: now, into: &effects)
            ledgers[index].primary.pruneKeys(at: now, upTo: settings.tasksPerStep)
            evictExcessOutcomes(in: index)
            resetUnwrittenCursor(in: index)
            chooseReplicas(
                in: index, candidates: candidates, suspects: suspects, successor: successors[ledgers[index].primary.id],
                copies: copies, at: now, isLinked: isLinked, into: &replication)
            if !ledgers[index].isHome {
                if ledgers[index].primary.state.tasks.isEmpty, ledgers[index].shards.isEmpty {
                    let primary = ledgers[index].primary
                    ledgers[index].drainedInView = primary.viewNumber
                    effects.append(.drained(primary.id, primary.term, view: primary.viewNumber))
                }
            }
        }
        effects.append(contentsOf: replication.map(OwnerEffect.replicate))
    }

    /// Returns whether the owner needs no maintenance: it has no unfinished task, no unverified lease, no replication
    /// in progress and no ledger to drain.
    public func isIdle(isLinked: (NodeName) -> Bool) -> Bool {
        leases.unverified.isEmpty && recordsOfLostLedgers.isEmpty && !isRecovering && !limits.hasPendingReports
            && pendingCallbacks.isEmpty
            && ledgers.allSatisfy { owned in
                (owned.isHome || owned.retainsOutcomes) && owned.moves.isEmpty && owned.unwrittenCount == 0
                    && owned.postponedTails.isEmpty && owned.releasedSteps.isEmpty
                    && owned.primary.state.unfinishedCount == 0
                    && owned.primary.isIdle(isLinked: isLinked)
            }
    }

    // MARK: Replication

    public mutating func handle(
        _ reply: ReplicaReply, of ledger: LedgerID, from name: NodeName, epoch: UInt32, at now: Instant,
        into effects: inout [OwnerEffect]
    ) {
        guard let index = index(of: ledger) else { return }
        var replication: [ReplicationEffect] = []
        let action = ledgers[index].primary.handle(reply, from: name, epoch: epoch, at: now, into: &replication)
        effects.append(contentsOf: replication.map(OwnerEffect.replicate))
        switch action {
        case .none: break
        case .adopt(let tail): adopt(tail, into: ledger, at: now, effects: &effects)
        case .sealed: stepDown(ledger, into: &effects)
        }
    }

    public mutating func handleRequestFailure(of ledger: LedgerID, to name: NodeName, epoch: UInt32, at now: Instant) {
        guard let index = index(of: ledger) else { return }
        ledgers[index].primary.handleRequestFailure(to: name, epoch: epoch, at: now)
    }

    public mutating func handleLinkDown(_ name: NodeName, at now: Instant) {
        for index in ledgers.indices { ledgers[index].primary.handleLinkDown(name, at: now) }
    }
}
