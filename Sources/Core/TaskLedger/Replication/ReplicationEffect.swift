public import ApusPrimitives

/// A message that a primary needs to send to a replica or to the voters.
public enum ReplicationEffect: Sendable {
    /// Send an append request to a replica. The caller passes the reply to `handleReply`, or reports a failure to
    /// `handleRequestFailure`.
    case append(AppendRequest, to: StoreHolder, epoch: UInt32)
    case copy(CopyRequest, to: StoreHolder, epoch: UInt32)
    /// Request that the voters promote the learner (a replica that was catching up) to a secondary. The request is
    /// valid only in `view`, because the primary's commits wait for the learner only during that view (rule R2).
    case requestPromotion(LedgerID, Term, learner: StoreHolder, view: UInt64)
    /// Report to the voters that a learner (a replica that is catching up) failed after its promotion was requested.
    /// The voters must then create a new view even if nothing else changes, because commits wait for the learner until
    /// the next view.
    case promotionFailed(LedgerID, Term, learner: StoreHolder, view: UInt64)
    /// Request that the voters remove a secondary that is disconnected or lags behind.
    case unreachable(LedgerID, Term, secondary: StoreHolder, view: UInt64)
}
