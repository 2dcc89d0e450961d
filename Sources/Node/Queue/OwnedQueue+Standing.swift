import ApusMembership
import ApusPrimitives
import ApusViews
import ApusWire

/// What this node may do now, and why not: for people, so every reason says what has to happen and what will.
extension OwnedQueue {
    var standing: NodeStatus.Standing {
        NodeStatus.Standing(mayStart: !owner.isPaused, reachesMajority: hasPermit, unreadiness: unreadiness)
    }

    /// A majority of the voters has answered what this node asked in the last moments.
    private var hasPermit: Bool { node.fence.isValid }
    private var isConfirmed: Bool { node.views.isConfirmed }

    /// Whether it may tell of its tasks: a node that may have replaced it tells nothing newer yet (`Resting`).
    var mayVouch: Bool { isConfirmed && hasPermit }

    /// See `ClusterService.currentSettings`.
    var currentSettings: ClusterSettings? { mayVouch ? view?.settings : nil }

    /// Why this node takes no submissions; nil: it does.
    var unreadiness: String? {
        if isDraining { return "\(node.name) is draining: it takes no new work, the other nodes do" }
        return ignorance ?? (owner.ownedLedgers.isEmpty ? "\(node.name) has no ledger yet: \(nextLedger)" : nil)
    }

    /// Where it comes from.
    private var nextLedger: String {
        let me = StoreHolder(name: node.name, store: node.profile.store)
        if let id = heirs.first(where: { $0.value == me })?.key, let ledger = view?.ledger(id) {
            return
                "it goes on with that of \(ledger.founder.name), which has gone, as soon as \(ledger.primary.name) has sent it a copy"
        }
        guard let view, view.ledgers.count >= Limits.ledgers, view.member(node.identity) != nil else {
            return "the next view gives it one"
        }
        return
            "there are \(view.ledgers.count), and a cluster takes no more. Those of nodes that have gone end with their dead "
            + "letters and delayed tasks: purge or cancel what is not needed, or start a node again whose data folder is left"
    }

    /// Why "there is no such task" would mean nothing if this node said it; nil: it would.
    ///
    /// A node that is cut off does not know what the others have accepted, or taken over, since.
    var ignorance: String? {
        guard let voters else {
            let obstacle = node.colleagues.registry.onLoop { $0.obstacle }
            return "\(node.name) is not a member of a cluster yet: it looks for one at its seeds and in the registry"
                + (obstacle.map { "; \($0)" } ?? "")
        }
        if mayVouch { return nil }
        if voters.there.count < voters.needed { return waiting(for: voters) }
        return isConfirmed
            ? "\(node.name) was paused, or a majority of the voters has not answered it for "
                + "\(Limits.fence.components.seconds) s: it starts nothing until they do, and goes on by itself then"
            : "\(node.name) waits until a majority of the voters has confirmed its view, and the view lists this process: "
                + "it goes on by itself then"
    }

    private func waiting(for voters: Voters) -> String {
        let there = voters.there.isEmpty ? "none is" : "only \(named(voters.there)) is"
        var text =
            "\(node.name) waits for a majority of the voters: of \(named(voters.there + voters.missing + voters.replaced)) "
            + "\(there) here\(voters.replaced.isEmpty ? "" : " with the disk that voted"), and \(voters.needed) are needed. "
        if !voters.replaced.isEmpty {
            text +=
                "Running with a different or empty data directory, and so without a vote: \(named(voters.replaced)). "
        }
        guard voters.there.count + voters.missing.count >= voters.needed else {
            return text
                + "The cluster cannot recover by itself: restart these nodes with their original data directories, "
                + "or run `apus recover` to see what continuing without them costs"
        }
        return text + "It goes on by itself when \(named(voters.missing)) come back, and what was "
            + "accepted waits with it; if they never will, `apus recover` tells what going on without them costs"
    }

    private func named(_ names: [NodeName]) -> String { names.sorted().map(\.rawValue).joined(separator: ", ") }

    private struct Voters {
        var there: [NodeName] = []
        var missing: [NodeName] = []
        /// Running, but with another disk than the one that voted.
        var replaced: [NodeName] = []
        var needed: Int
    }

    /// Of the view that is installed: with their disks here, as far as gossip is sure of it, or not; nil without a view.
    private var voters: Voters? {
        guard let view = node.view else { return nil }
        let members = node.colleagues.membership.onLoop { $0.members }
        var voters = Voters(needed: view.majority)
        for voter in view.voters {
            var disks = members.filter { $0.id.name == voter.name && $0.state == .alive }.map(\.profile.disk)
            if voter.name == node.name { disks.append(node.profile.disk) }
            if disks.contains(voter.store) {
                voters.there.append(voter.name)
            } else if disks.isEmpty {
                voters.missing.append(voter.name)
            } else {
                voters.replaced.append(voter.name)
            }
        }
        return voters
    }
}
