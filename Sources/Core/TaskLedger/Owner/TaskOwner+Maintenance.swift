public import ApusPrimitives

/// Periodic maintenance of replicas, key shards and retention.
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
            ledgers[index].primary.checkFollowerTimeouts(
                at: now, isLinked: isLinked, roundTripAllowance: roundTripAllowance, into: &replication)
            ledgers[index].advanceHandover(into: &effects)
            adoptPostponedTails(in: index, at: now, into: &effects)
            ledgers[index].primary.pruneKeys(at: now, upTo: settings.tasksPerStep)
            evictExcessOutcomes(in: index)
            ledgers[index].retention.resetUnwrittenCursor()
            ledgers[index].chooseReplicas(
                besides: me.name, candidates: candidates, suspects: suspects,
                successor: successors[ledgers[index].primary.id],
                copies: copies, at: now, isLinked: isLinked, into: &replication)
            ledgers[index].reportIfDrained(into: &effects)
        }
        effects.append(contentsOf: replication.map(OwnerEffect.replicate))
    }

    /// Returns whether the owner needs no maintenance: it has no unfinished task, no unverified lease, no replication
    /// in progress and no ledger to drain.
    public func isIdle(isLinked: (NodeName) -> Bool) -> Bool {
        leases.unverified.isEmpty && recordsOfLostLedgers.isEmpty && !isRecovering
            && !scheduler.limits.hasPendingReports
            && pendingCallbacks.isEmpty
            && ledgers.allSatisfy { $0.isIdle(isLinked: isLinked) }
    }

    // MARK: Shard handover

    /// Handles the result of a shipment. If `isBound` is false, the result is unknown and the keys are sent again.
    public mutating func handleShipmentResult(_ shipment: KeyShipment, isBound: Bool, into effects: inout [OwnerEffect])
    {
        guard let index = ledgerIndex(of: shipment.from) else { return }
        ledgers[index].handleShipmentResult(isBound: isBound, view: shipment.view, into: &effects)
    }

    /// Binds the keys of shards that are moving to one of this node's ledgers.
    ///
    /// - Parameter request: The effect `accepted(request)` follows once the keys are committed.
    /// - Returns: False if this node is not the ledger's primary, or if the ledger is congested.
    public mutating func receive(_ shipment: KeyShipment, request: UInt64) -> Bool {
        guard let index = ledgerIndex(of: shipment.to), !ledgers[index].primary.isCongested else { return false }
        ledgers[index].bindKeys(shipment.bindings)
        ledgers[index].primary.whenCommitted(.accepted(request: request))
        return true
    }
}
