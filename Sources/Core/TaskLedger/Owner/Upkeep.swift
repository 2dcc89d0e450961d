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
    public mutating func lookAfterReplicas(
        candidates: [StoreHolder], suspects: [StoreHolder] = [], heirs: [LedgerID: StoreHolder] = [:], copies: Int,
        at now: Instant,
        isLinked: (NodeName) -> Bool, distance: (NodeName) -> Duration = { _ in .zero },
        into effects: inout [OwnerEffect]
    ) {
        var replication: [ReplicationEffect] = []
        for index in ledgers.indices {
            ledgers[index].primary.sweep(at: now, isLinked: isLinked, distance: distance, into: &replication)
            advanceHandover(in: index, at: now, into: &effects)
            adoptPostponed(in: index, at: now, into: &effects)
            ledgers[index].primary.pruneKeys(at: now, upTo: settings.tasksPerStep)
            forget(in: index)
            beginAnewWithUnwritten(in: index)
            chooseReplicas(
                in: index, candidates: candidates, suspects: suspects, heir: heirs[ledgers[index].primary.id],
                copies: copies, at: now, isLinked: isLinked, into: &replication)
            if !ledgers[index].isHome {
                if ledgers[index].primary.state.tasks.isEmpty, ledgers[index].shards.isEmpty {
                    let primary = ledgers[index].primary
                    ledgers[index].drainedIn = primary.viewNumber
                    effects.append(.drained(primary.id, primary.term, view: primary.viewNumber))
                }
            }
        }
        effects.append(contentsOf: replication.map(OwnerEffect.replicate))
    }

    /// Whether nothing is under way here that would have to be looked after: no open task, no doubtful lease, nothing on
    /// its way to a replica, and no ledger that is to drain.
    public func isAtRest(isLinked: (NodeName) -> Bool) -> Bool {
        leases.doubtful.isEmpty && released.isEmpty && !isPassing && !limits.hasToTell && untold.isEmpty
            && ledgers.allSatisfy { owned in
                (owned.isHome || owned.isRemembered) && owned.moves.isEmpty && owned.unwrittenCount == 0
                    && owned.postponed.isEmpty && owned.leaving.isEmpty
                    && owned.primary.state.openCount == 0
                    && owned.primary.isAtRest(isLinked: isLinked)
            }
    }

    // MARK: Replication

    public mutating func handle(
        _ reply: ReplicaReply, of ledger: LedgerID, from name: NodeName, epoch: UInt32, at now: Instant,
        into effects: inout [OwnerEffect]
    ) {
        guard let index = index(of: ledger) else { return }
        var replication: [ReplicationEffect] = []
        let answer = ledgers[index].primary.handle(reply, from: name, epoch: epoch, at: now, into: &replication)
        effects.append(contentsOf: replication.map(OwnerEffect.replicate))
        switch answer {
        case .none: break
        case .adopt(let tail): adopt(tail, into: ledger, at: now, effects: &effects)
        case .sealed: stepDown(ledger, into: &effects)
        }
    }

    public mutating func requestFailed(of ledger: LedgerID, to name: NodeName, epoch: UInt32, at now: Instant) {
        guard let index = index(of: ledger) else { return }
        ledgers[index].primary.requestFailed(to: name, epoch: epoch, at: now)
    }

    public mutating func linkDown(_ name: NodeName, at now: Instant) {
        for index in ledgers.indices { ledgers[index].primary.linkDown(name, at: now) }
    }
}
