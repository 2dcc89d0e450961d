public import ApusPrimitives

/// What has to be done from time to time.
extension TaskOwner {
    /// Looks after replicas: who is no good is replaced, who is missing is chosen. Also notices ledgers that have drained.
    ///
    /// - Parameters:
    ///   - candidates: living members that may hold a copy, the least loaded first.
    ///   - suspects: members that may be gone: their copies count, and they get no new ones.
    ///   - heirs: who is to go on with a ledger, and needs a copy for that.
    ///   - copies: how many nodes are to hold each task.
    ///   - distance: how much longer an answer may take, by the way to that node and back.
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

    /// Whether nothing is under way here that would have to be looked after: no open task, no doubtful lease, nothing on
    /// its way to a replica, and no ledger that is to drain.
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
