public import ApusPrimitives

/// An action that the caller of `TaskOwner` must perform.
///
/// The cases with large payloads are indirect, because every task passes through several small effects.
public enum OwnerEffect: Sendable {
    indirect case replicate(ReplicationEffect)
    /// All entries of this request are committed.
    case accepted(request: UInt64)
    /// The request was not confirmed, usually because this node lost the ledger before the commit. The request may
    /// still take effect.
    case unconfirmed(request: UInt64)
    /// Run the task in the local slot that was reserved for it.
    indirect case start(Assignment)
    /// Send these assignments to the node that is stealing work. If that node does not respond, call
    /// `markLeasesUnverified`.
    case grant([Assignment], to: NodeID)
    /// Request that the executor stop the attempt.
    case stop(AttemptID, at: NodeID)
    /// Notify the executor that it may drop the reports of these attempts.
    case settled([AttemptID], for: NodeID)
    /// A task's outcome is committed. Notify waiting clients and write the outcome to the Redis registry.
    indirect case ended(TaskRecord)
    /// Cancel this nested workflow, which may be on any node. The effect is repeated until the workflow has finished.
    case cancelWorkflow(TaskID)
    /// This node is no longer the ledger's primary, and must keep the given copy as a replica. The copy's last entries
    /// may exist on no other node.
    indirect case deposed(LedgerCopy)
    /// Send idempotency keys to the ledger that will own their shards, then pass the result to `finishKeyShipment`.
    indirect case ship(KeyShipment)
    /// The destination ledgers have stored all idempotency keys of these shards, so the next view may assign the shards
    /// to those ledgers.
    case shardsShipped(LedgerID, Term, [ShardMove], view: UInt64)
    /// The ledger is empty and the node for which it was created is gone, so a view may delete the ledger.
    case drained(LedgerID, Term, view: UInt64)
}

/// An action that waits until an entry is committed.
enum CommitAction: Sendable {
    case accepted(request: UInt64)
    indirect case start(Assignment)
    case grant([Assignment], NodeID)
    case settle(AttemptID, NodeID)
    case ended(TaskID)
    case cancelWorkflow(TaskID)
    /// Continue the shard handover that began in this view, because the keys that it has read are committed.
    case shipKeys(view: UInt64)
    /// An entry that changes which nodes must store the task's result is committed.
    case resultSettled(TaskID)
    /// All entries that this node inherited as the new primary are committed.
    case inherited
    /// Evaluate the workflow again, because its remaining work did not fit in one turn of the event loop.
    case markDirty(TaskID)
    /// Send the task's claim to the home of its key.
    case claimKey(TaskID, run: UInt32)
}

/// Identifies how far a ledger's log had been passed to the journal at some moment. Entries up to this point are
/// durable once the journal has synced.
public struct DurabilityMark: Hashable, Sendable {
    public var ledger: LedgerID
    public var term: Term
    public var sequence: UInt64
}
