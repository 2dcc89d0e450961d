public import ApusPrimitives

/// Periodic maintenance of replicas, key shards and retention.
extension TaskOwner {
    /// Replaces failing replicas, adds missing replicas, advances shard handovers, evicts old data and reports ledgers
    /// that can be deleted.
    ///
    /// - Parameters:
    ///   - replicaCandidates: Live members that may hold a replica.
    ///   - rank: Sorts the candidates for a new replica of a ledger, best first.
    ///   - suspectedMembers: Members that may be dead. Their replicas still count, but they get no new ones.
    ///   - incomingReplicas: The node to which each ledger or one of its replicas is moving.
    ///   - targetCopyCount: The number of nodes that should hold each task.
    ///   - roundTripAllowance: The extra time that a node's response may take because of the network round trip.
    public mutating func performMaintenance(
        replicaCandidates: [StoreHolder], suspectedMembers: [StoreHolder] = [],
        incomingReplicas: [LedgerID: StoreHolder] = [:], targetCopyCount: Int,
        at now: Instant,
        isLinked: (NodeName) -> Bool, roundTripAllowance: (NodeName) -> Duration = { _ in .zero },
        rank: (LedgerID, [StoreHolder]) -> [StoreHolder] = { $1 },
        into effects: inout [OwnerEffect]
    ) {
        var replication: [ReplicationEffect] = []
        for index in ledgers.indices {
            ledgers[index].primary.enforceFollowerTimeouts(
                at: now, isConnected: isLinked, roundTripAllowance: roundTripAllowance, into: &replication)
            ledgers[index].advanceShardHandover(at: now, into: &effects)
            adoptPostponedDivergedEntries(inLedgerAt: index, at: now, into: &effects)
            ledgers[index].primary.copy.removeExpiredKeys(at: now, upTo: settings.tasksPerSlice)
            ledgers[index].removeKeysOfOtherShards(upTo: settings.tasksPerSlice)
            evictExcessOutcomes(inLedgerAt: index)
            ledgers[index].retention.resetUnwrittenCursor()
            ledgers[index].adjustSecondaries(
                localNode: me.name, candidates: replicaCandidates, suspects: suspectedMembers,
                incoming: incomingReplicas[ledgers[index].primary.id],
                targetCopyCount: targetCopyCount, at: now, isLinked: isLinked, rank: rank, into: &replication)
            ledgers[index].reportIfDrained(into: &effects)
        }
        effects.append(contentsOf: replication.map(OwnerEffect.replicate))
    }

    /// Returns whether periodic maintenance has nothing to do. This requires that no task is unfinished, no lease
    /// awaits confirmation from its holder, no replication is in progress, and no ledger has to be drained.
    public func isIdle(isLinked: (NodeName) -> Bool) -> Bool {
        leases.unverified.isEmpty && recordsOfLostLedgers.isEmpty && !isRecovering
            && !scheduler.limits.hasPendingReports
            && pendingCallbacks.isEmpty
            && ledgers.allSatisfy { $0.isIdle(isLinked: isLinked) }
    }

    // MARK: Replicas

    /// The approximate bytes that new replicas have yet to receive.
    public var bytesLeftToCopy: Int { ledgers.indices.reduce(0) { $0 + ledgers[$1].primary.bytesLeftToCopy } }

    /// Returns whether this node, as the ledger's primary, replicates it to `node` as a secondary or a learner.
    public func isReplicating(_ ledger: LedgerID, to node: NodeName) -> Bool {
        ledgerIndex(of: ledger).map { ledgers[$0].primary.hasFollower(on: node) } ?? false
    }

    /// Records that a replica has acknowledged a request that was sent at `sentAt`.
    public mutating func recordResponseTime(
        ofReplica name: NodeName, of ledger: LedgerID, sentAt: Instant, at now: Instant
    ) {
        guard let index = ledgerIndex(of: ledger) else { return }
        ledgers[index].primary.recordResponseTime(of: name, sentAt: sentAt, at: now)
    }

    /// Returns whether the node was recently slow or failed as a replica of the ledger.
    public func isAvoided(_ name: NodeName, asReplicaOf ledger: LedgerID, at now: Instant) -> Bool {
        ledgerIndex(of: ledger).map { ledgers[$0].primary.slowSecondaries.isAvoided(name, at: now) } ?? false
    }

    /// Stops copying the ledger to a node, unless that node is a secondary or is about to become one.
    public mutating func cancelLearner(_ name: NodeName, of ledger: LedgerID) {
        if let index = ledgerIndex(of: ledger) { ledgers[index].primary.removeLearner(name) }
    }

    // MARK: Shard handover

    /// Whether shards with idempotency keys cannot move, because tasks with ordering keys pin their twins.
    public var hasShardsPinnedByTwins: Bool { ledgers.indices.contains { ledgers[$0].shards.isPinnedByTwins } }

    /// Handles the result of sending a batch of idempotency keys to the ledger that takes over their shards. If
    /// `wasStored` is false, the batch may not have been stored, and is sent again.
    public mutating func finishKeyShipment(_ shipment: KeyShipment, wasStored: Bool, into effects: inout [OwnerEffect])
    {
        guard let index = ledgerIndex(of: shipment.from) else { return }
        ledgers[index].finishKeyShipment(wasStored: wasStored, viewNumber: shipment.view, into: &effects)
    }

    /// Stores the idempotency keys of shards that are moving to one of this node's ledgers.
    ///
    /// - Parameter requestID: Identifies the `accepted` effect that is emitted once the keys are committed.
    /// - Returns: False if this node is not the ledger's primary, or if the ledger has too many uncommitted entries. Also
    ///   false until the ledger is in the sender's view, because it would remove the keys of a move that it does not know.
    public mutating func receive(_ shipment: KeyShipment, requestID: UInt64) -> Bool {
        guard let index = ledgerIndex(of: shipment.to), !ledgers[index].primary.isCongested,
            ledgers[index].primary.viewNumber >= shipment.view
        else { return false }
        ledgers[index].bindShippedKeys(shipment.bindings)
        ledgers[index].primary.whenCommitted(.accepted(request: requestID))
        return true
    }
}
