public import ApusPrimitives

/// Identifies how far a ledger's log had been passed to the journal at some moment. Entries up to this point are
/// durable once the journal has synced.
public struct DurabilityMark: Hashable, Sendable {
    public var ledger: LedgerID
    public var term: Term
    public var sequence: UInt64

    public init(ledger: LedgerID, term: Term, sequence: UInt64) {
        self.ledger = ledger
        self.term = term
        self.sequence = sequence
    }
}

/// The commit path: passes new entries to the journal and the replicas, handles their acknowledgements, and performs the
/// actions that waited for a commit (rule R5).
extension TaskOwner {
    /// Removes and returns the records that must be written to the journal before their entries can commit. Call this
    /// once per turn of the event loop, before `flushToReplicas`.
    public mutating func takeUnwrittenJournalRecords() -> [JournalRecord] {
        var records = recordsOfLostLedgers
        recordsOfLostLedgers.removeAll()
        for index in ledgers.indices {
            let entries = ledgers[index].primary.takeUnwrittenEntries()
            guard !entries.isEmpty else { continue }
            records.append(
                .entries(ledgers[index].primary.id, .held, entries, committed: ledgers[index].primary.committed))
        }
        return records
    }

    /// The number of entries that `takeUnwrittenJournalRecords` would return for the ledgers that this node owns.
    public var unwrittenEntryCount: Int { ledgers.indices.reduce(0) { $0 + ledgers[$1].primary.unwrittenCount } }

    /// The log length of each ledger that has entries which are not durable yet. Pass the marks to `markDurable` once
    /// the journal has synced all records written so far.
    public var awaitingDurability: [DurabilityMark] {
        ledgers.lazy.filter(\.primary.awaitsDurability).map { owned in
            DurabilityMark(
                ledger: owned.primary.id, term: owned.primary.term, sequence: owned.primary.copy.last.sequence)
        }
    }

    public mutating func markDurable(_ marks: [DurabilityMark]) {
        for mark in marks {
            guard let index = ledgerIndex(of: mark.ledger), ledgers[index].primary.term == mark.term else { continue }
            ledgers[index].primary.markDurable(upTo: mark.sequence)
        }
    }

    /// Performs the actions that were waiting for entries that are now committed. Call this and `flushToReplicas` after
    /// handling any event.
    public mutating func applyCommittedActions(into effects: inout [OwnerEffect]) {
        for index in ledgers.indices {
            for action in ledgers[index].primary.takeCommitted() {
                switch action {
                case .accepted(let request): effects.append(.accepted(request: request))
                case .start(let assignment):
                    slots.endReservation()
                    effects.append(.start(assignment))
                case .grant(let assignments, let thief): effects.append(.grant(assignments, to: thief))
                case .shardsFrozen(let view): ledgers[index].startSendingKeysOfFrozenShards(viewNumber: view)
                case .resultSettled(let id): resultFiles.removeUncommittedChange(for: id)
                case .inherited: ledgers[index].recovery.markInheritedEntriesCommitted()
                case .cancelWorkflow(let id): effects.append(.cancelWorkflow(id))
                case .markDirty(let root): dirtyWorkflows.insert(root)
                case .settle(let attempt, let executor): effects.append(.settled([attempt], for: executor))
                case .ended(let id):
                    uncommittedOutcomes.remove(id)
                    // Skip the task if it is no longer finished: a client may have retried it while its outcome was
                    // being committed.
                    guard let record = ledgers[index].primary.state[id], record.status.isFinal else { continue }
                    effects.append(.ended(record))
                    parents.pollImmediatelyIfAwaited(id)
                    if record.spec.workflow != nil { recordWorkflowTaskOutcome(record, inLedgerAt: index) }
                    queueWebhookIfNeeded(for: record)
                    if record.spec.hasExtendedFields {
                        ledgers[index].updateUniqueKeyBindings(afterOutcomeOf: record, limits: settings.retention)
                    }
                    if !settings.hasRegistry { markOutcomeStoredInRegistry(of: id, token: record.resultToken) }
                }
            }
        }
        invariant(readyCount <= scheduler.ready.count, "every task that is counted as ready is in the ready queue")
    }

    /// Whether `takeUnwrittenJournalRecords`, `flushToReplicas` or `applyCommittedActions` may have work to do.
    public var hasPendingWork: Bool {
        !recordsOfLostLedgers.isEmpty || ledgers.indices.contains { ledgers[$0].primary.hasPendingWork }
    }

    /// Whether a replica is receiving a full copy of a ledger, and another call to `flushToReplicas` would send more
    /// chunks of that copy.
    public var hasMoreToCopy: Bool { ledgers.contains(where: \.primary.hasMoreToCopy) }

    /// Sends new entries to the replicas. Call this once at the end of each turn of the event loop.
    ///
    /// - Parameter includingFullCopyChunk: Whether to also send one chunk to a replica that is receiving a full copy.
    public mutating func flushToReplicas(
        isLinked: (NodeName) -> Bool, includingFullCopyChunk: Bool = true, into effects: inout [OwnerEffect]
    ) {
        var replication: [ReplicationEffect] = []
        var parts = includingFullCopyChunk ? 1 : 0
        for index in ledgers.indices {
            ledgers[index].primary.replicateNewEntries(
                isConnected: isLinked, copyChunkBudget: &parts, into: &replication)
        }
        effects.append(contentsOf: replication.map(OwnerEffect.replicate))
    }

    public mutating func handleReplicaReply(
        _ reply: ReplicaReply, of ledger: LedgerID, fromReplica name: NodeName, epoch: UInt32, at now: Instant,
        into effects: inout [OwnerEffect]
    ) {
        guard let index = ledgerIndex(of: ledger) else { return }
        var replication: [ReplicationEffect] = []
        let action = ledgers[index].primary.handleReply(reply, from: name, epoch: epoch, at: now, into: &replication)
        effects.append(contentsOf: replication.map(OwnerEffect.replicate))
        switch action {
        case .none: break
        case .adopt(let tail): adoptDivergedEntries(tail, into: ledger, at: now, effects: &effects)
        case .sealed: stepDown(asPrimaryOf: ledger, into: &effects)
        }
    }

    public mutating func handleReplicationRequestFailure(
        of ledger: LedgerID, toReplica name: NodeName, epoch: UInt32, at now: Instant
    ) {
        guard let index = ledgerIndex(of: ledger) else { return }
        ledgers[index].primary.handleRequestFailure(to: name, epoch: epoch, at: now)
    }

    /// Returns whether this node, as the ledger's primary, replicates it to `node` as a secondary or a learner.
    public func isReplicating(_ ledger: LedgerID, to node: NodeName) -> Bool {
        ledgerIndex(of: ledger).map { ledgers[$0].primary.hasFollower(on: node) } ?? false
    }

    public mutating func handleLinkDown(toReplica name: NodeName, at now: Instant) {
        for index in ledgers.indices { ledgers[index].primary.handleLinkDown(name, at: now) }
    }
}
