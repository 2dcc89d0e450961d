import ApusMembership
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Decides between this node's view and a forced view that stems from an older view.
///
/// An operator may force a view on a partitioned or replaced node while the majority keeps running. The majority rejects
/// that view and chooses one with a higher number. The nodes that used the forced view then rejoin, and the tasks that
/// they committed are merged into the majority's ledgers. The settings of the side that yields are discarded.
extension ViewDriver {
    /// Returns whether to reject `otherView` although its number is higher. This node yields only in these cases:
    /// - `otherView` directly follows this node's view, so no view is discarded.
    /// - This process has never been a member, so it is one of the missing nodes and is now returning.
    /// - Its whole side has only just restarted, and is no larger than the other side.
    /// - Too many of its voters have adopted the forced view for a majority to remain.
    /// - Its side has had no quorum for `Limits.coldStartTimeout` since it first saw the forced view.
    func shouldOverride(_ otherView: View, from sender: ViewMessage.Sender) -> Bool {
        guard let view = agreement.record.view, view.cluster == otherView.cluster,
            view.isFarBehind(viewNumber: otherView.number), hasBeenMember,
            // Dropped: the reason why the view is no successor.
            (try? otherView.validate(after: view)) == nil,
            !hasJustRestarted(in: view, asSideNoLargerThan: otherView),
            canHaveQuorum(in: view, withoutForcedViewFrom: sender)
        else { return false }
        if node.permitManager.onLoop({ $0.isValid }) || overridingSince == nil { overridingSince = node.now }
        return node.now - (overridingSince ?? node.now) < Limits.coldStartTimeout
    }

    /// The first start of a cluster is no restart. The other side may already have admitted voters that still use
    /// `view`, which do not count for it.
    private func hasJustRestarted(in view: View, asSideNoLargerThan otherView: View) -> Bool {
        guard starts != nil, absence.isShortlyAfterColdStart(at: node.now) else { return false }
        let members = node.membership.onLoop { $0.members }
        let otherSide = otherView.voters.count { voter in
            !view.voters.contains(voter)
                || !members.contains { $0.id.name == voter.name && $0.state.isLiving && $0.viewNumber == view.number }
        }
        return view.voters.count <= otherSide
    }

    /// Returns whether a majority of the voters may still use `view`. A voter that gossip considers dead may only be
    /// paused, so it counts, unless the forced view comes from this node's own side.
    private func canHaveQuorum(in view: View, withoutForcedViewFrom sender: ViewMessage.Sender) -> Bool {
        let members = node.membership.onLoop { $0.members }
        let isFromOwnSide = view.members.contains { $0.voter == sender.voter }
        let remaining = view.voters.count { voter in
            guard voter != sender.voter else { return false }
            guard let record = members.first(where: { $0.id.name == voter.name }) else { return !isFromOwnSide }
            return !view.isFarBehind(viewNumber: record.viewNumber) && (record.state.isLiving || !isFromOwnSide)
        }
        return remaining >= view.majority
    }

    func overrideForcedView(_ otherView: View) {
        guard otherView.number > agreement.numberToOutbid else { return }
        node.logger.warning(
            "overriding a recovery that other nodes forced, because this node's side has later changes",
            metadata: ["theirs": "\(otherView.number)", "ours": "\(view?.number ?? 0)"])
        agreement.numberToOutbid = otherView.number
        planNextViewIfNeeded()
    }

    /// Logs the settings that differ after this node has switched to the view of the other side of a forced recovery.
    func logDiscardedSettings(of previous: View, replacedBy view: View) {
        guard view.number >= previous.number + Limits.forcedFailoverTermGap else { return }
        let (old, new) = (previous.settings, view.settings)
        func differences<Item: Hashable>(
            _ kind: String, _ items: KeyPath<ClusterSettings, [Item]>, _ name: (Item) -> String
        )
            -> [String]
        {
            Set(Set(old[keyPath: items]).symmetricDifference(new[keyPath: items]).map(name)).indexSorted().map {
                "\(kind) \($0)"
            }
        }
        let names = [
            differences("queue", \.queues, \.name), differences("schedule", \.schedules, \.name),
            differences("subscription", \.subscriptions, \.name), differences("task type", \.types, \.name),
            differences("app", \.apps, \.name), differences("API token", \.tokens, \.name),
        ].joined()
        guard !names.isEmpty else { return }
        node.logger.warning(
            "a forced recovery replaced these settings; repeat any change that is now missing",
            metadata: ["settings": "\(names.joined(separator: ", "))"])
    }
}

extension View {
    /// Returns whether a view with this number must stem from a forced view that this view does not include.
    func isFarBehind(viewNumber: UInt64) -> Bool {
        viewNumber > number && viewNumber - number >= Limits.minimumForcedLead
    }
}
