import ApusPrimitives
import ApusViews

/// Overrides a forced view, which is a view that a node chose without a majority of the voters.
///
/// A partitioned or replaced node may force a view while the majority keeps running. The majority rejects that view and
/// chooses one with a higher number. The nodes that used the forced view then rejoin, and the tasks that they committed
/// are merged into the majority's ledgers.
extension ViewDriver {
    /// Returns whether to reject `otherView` although its number is higher. That is the case if a majority still uses
    /// this node's view, and `otherView` stems from a view that an isolated or replaced node forced without a majority.
    func shouldOverride(_ otherView: View, from sender: ViewMessage.Sender) -> Bool {
        guard let view, view.cluster == otherView.cluster, isConfirmed, agreement.coldStartUntil == nil,
            otherView.number > view.number, otherView.number - view.number >= Limits.minimumForcedLead
        else { return false }
        let isMember = view.members.contains { $0.id.name == sender.id.name && $0.profile.disk == sender.disk }
        // Check whether this node is already overriding this forced view. If so, the view is rejected even when a
        // current member sends it. The node that forced the view may have rejoined as a member, or may have passed the
        // view on to other members.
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
