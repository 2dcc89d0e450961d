public import ApusPrimitives

/// An action that `TaskOwner` requires its driver to perform.
public enum OwnerEffect: Sendable {
    case replicate(ReplicationEffect)
    /// All entries of this request are committed.
    case accepted(request: UInt64)
    /// The request was not confirmed, usually because this node lost the ledger before the commit. The request may
    /// still take effect.
    case unconfirmed(request: UInt64)
    /// Run the task in the local slot that was reserved for it.
    case start(Assignment)
    /// Send these assignments to a thief. If the thief does not respond, call `handleGrantFailure`.
    case grant([Assignment], to: NodeID)
    /// Request that the executor stop the attempt.
    case stop(AttemptID, at: NodeID)
    /// Notify the executor that it may drop the reports of these attempts.
    case settled([AttemptID], for: NodeID)
    /// A task's outcome is committed. Notify waiting clients and write the outcome to the registry.
    indirect case ended(TaskRecord)
    /// This node is no longer the ledger's primary. The copy's tail may have entries that no other node has.
    case deposed(LedgerCopy)
    /// Send idempotency keys to the ledger that will own their shards, then call `handleShipmentResult`.
    case ship(KeyShipment)
    /// All keys of these shards are bound in their new ledgers, so a view may move the shards.
    case shardsShipped(LedgerID, Term, [ShardMove], view: UInt64)
    /// The ledger's founder is gone and the ledger is empty, so a view may delete it.
    case drained(LedgerID, Term, view: UInt64)
}

/// An action that waits until an entry is committed.
enum CommitAction: Sendable {
    case accepted(request: UInt64)
    case start(Assignment)
    case grant([Assignment], NodeID)
    case settle(AttemptID, NodeID)
    case ended(TaskID)
    /// All entries from before the shards were frozen are committed.
    case shardsFrozen(view: UInt64)
    /// An entry that changes which nodes must store the task's result is committed.
    case resultSettled(TaskID)
    /// All entries that this node inherited as the new primary are committed.
    case inherited
    /// Evaluate the workflow again, because it has more work than fits in one step.
    case markDirty(TaskID)
}
