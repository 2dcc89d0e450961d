import ApusPrimitives
import ApusViews

/// Overrides views that a partitioned or replaced node forced while the majority kept running. The majority rejects the
/// forced view and chooses one with a higher number. The other side then rejoins, and the tasks that it committed are
/// adopted.
extension ViewDriver {
    /// Returns whether to reject `otherView` because an isolated or replaced node forced it (or one of its
    /// predecessors), while a majority still uses this node's view.
    func shouldOverride(_ otherView: View, from sender: ViewMessage.Sender) -> Bool {
        guard let view, view.cluster == otherView.cluster, isConfirmed, agreement.coldStartUntil == nil,
            otherView.number > view.number, otherView.number - view.number >= Limits.minimumForcedLead
        else { return false }
        let isMember = view.members.contains { $0.id.name == sender.id.name && $0.profile.disk == sender.disk }
        // Keep rejecting a forced view that is already being overridden, even if a member sends it. The node that
        // forced the view may have rejoined, or may have spread the view to other members.
        let isKnown =
            agreement.numberToOutbid > view.number
            && otherView.number < agreement.numberToOutbid + Limits.minimumForcedLead / 2
        return (!isMember || isKnown) && node.fence.isValid
    }

    func overrideForcedView(_ otherView: View) {
        guard otherView.number > agreement.numberToOutbid else { return }
        node.logger.warning(
            "overriding a recovery that other nodes forced, because this node's side of the partition has a quorum",
            metadata: ["theirs": "\(otherView.number)", "ours": "\(view?.number ?? 0)"])
        agreement.numberToOutbid = otherView.number
        planNextViewIfNeeded()
    }
}
