import ApusPrimitives
import ApusViews

/// Overrides views that a partitioned or replaced node forced while the majority kept running. The majority rejects the
/// forced view and chooses one with a higher number. The other side then rejoins, and the tasks that it committed are
/// adopted.
extension ViewDriver {
    /// Returns whether `other` was forced from outside, or follows such a view, while a majority still uses this node's
    /// view.
    func shouldOverride(_ other: View, from sender: ViewMessage.Sender) -> Bool {
        guard let view, view.cluster == other.cluster, isConfirmed, agreement.coldStartUntil == nil,
            other.number > view.number, other.number - view.number >= Limits.minimumForcedLead
        else { return false }
        let isMember = view.members.contains { $0.id.name == sender.id.name && $0.profile.disk == sender.disk }
        // The sender may have rejoined by now, and may have spread its view to other members.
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
