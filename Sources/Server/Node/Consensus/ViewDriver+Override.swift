import ApusPrimitives
import ApusViews

/// A view may be forced by a node that was cut off, or replaced, while the others went on. Those are a majority: they do not give
/// way, and decide a view of their own above it, by which the other side returns. What that has committed is adopted then.
extension ViewDriver {
    /// Whether the view was forced from outside, or follows one that was, though a majority goes on with that of this process.
    func shouldOverride(_ other: View, from sender: ViewMessage.Sender) -> Bool {
        guard let view, view.cluster == other.cluster, isConfirmed, agreement.coldStartUntil == nil,
            other.number > view.number, other.number - view.number >= Limits.minimumForcedLead
        else { return false }
        let isMember = view.members.contains { $0.id.name == sender.id.name && $0.profile.disk == sender.disk }
        // It may be a member again by now, and have brought others into its view.
        let isKnown =
            agreement.numberToOutbid > view.number
            && other.number < agreement.numberToOutbid + Limits.minimumForcedLead / 2
        return (!isMember || isKnown) && node.fence.isValid
    }

    func overrideForcedView(_ other: View) {
        guard other.number > agreement.numberToOutbid else { return }
        node.logger.warning(
            "overriding a recovery that other nodes forced, because this node's side of the partition has a quorum",
            metadata: ["theirs": "\(other.number)", "ours": "\(view?.number ?? 0)"])
        agreement.numberToOutbid = other.number
        replan()
    }
}
