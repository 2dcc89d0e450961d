import ApusMembership
import ApusPrimitives
import ApusService
import ApusViews
import ApusWire

/// Reports whether this node is ready. Each reason is written for an operator, and states what must happen next.
extension OwnedQueue {
    var readiness: NodeStatus.Readiness {
        NodeStatus.Readiness(mayStart: !owner.isPaused, reachesMajority: hasPermit, notReadyReason: notReadyReason)
    }

    /// Whether a majority of the voters has recently granted this node permission to start tasks.
    private var hasPermit: Bool { node.permitManager.onLoop { $0.isValid } }

    /// Whether this node's state is known to be current, because a majority of the voters has recently confirmed the
    /// node. No other node can have newer state, because a successor must wait for that confirmation to expire before
    /// it serves anything.
    var isAuthoritative: Bool { node.views.onLoop { $0.isConfirmed } && hasPermit }

    /// The cluster settings, or nil if this node cannot be sure that its settings are current.
    var currentSettings: ClusterSettings? { isAuthoritative ? view?.settings : nil }

    /// Why this node does not accept submissions, or nil if it does.
    var notReadyReason: String? {
        if isDraining {
            return "\(node.name) is draining and accepts no new tasks; use another node"
                + (isLeaving ? MessageText.shutdownSuffix : "")
        }
        return faultReason ?? notAuthoritativeReason ?? missingLedgerReason
    }

    /// The fault of its disk or its links that keeps this node from committing tasks, or nil if there is none.
    var faultReason: String? { disk.stallWarning ?? (linkProber.isIsolated ? linkProber.warning : nil) }

    /// The ledger that this node is about to take over as its home, or nil if there is none.
    var awaitedLedger: LedgerAssignment? {
        placement.successors.first { $0.value.name == node.name }.flatMap { view?.ledger($0.key) }
    }

    /// Why this node has no ledger for new tasks. A node that awaits a ledger forwards submissions, so it is ready unless it
    /// has just started.
    private var missingLedgerReason: String? {
        if let awaited = awaitedLedger {
            return placement.isStarting
                ? "\(node.name) is taking over ledger (task partition) \(awaited.id) from \(awaited.primary.name)" : nil
        }
        return owner.ownedLedgers.isEmpty
            ? "\(node.name) cannot accept tasks until it has a ledger (task partition); \(ledgerAssignmentHint)" : nil
    }

    /// An explanation of how this node will get a ledger.
    private var ledgerAssignmentHint: String {
        if view?.member(node.identity)?.isImpaired == true {
            return "it returns to service once its disk and links have kept working for a while"
        }
        guard let view, view.ledgers.count >= Limits.ledgers, view.member(node.identity) != nil else {
            return "the cluster will assign one shortly"
        }
        return
            "the cluster is at its limit of \(view.ledgers.count) ledgers (task partitions). A removed node's ledger counts toward the limit while it holds dead "
            + "letters or scheduled tasks. To free a ledger, purge its dead letters and cancel its scheduled tasks. Alternatively, restart a removed node with its data directory"
    }

    /// Why this node's state may be outdated, or nil if it is known to be current.
    ///
    /// An outdated node must not report that a task does not exist, because other nodes may have accepted or taken over
    /// tasks without its knowledge.
    var notAuthoritativeReason: String? {
        if isAuthoritative { return nil }
        guard let voters else {
            let blocker = node.registryActor.onLoop { $0.discoveryBlocker }
            return "\(node.name) has not joined a cluster yet and is looking for one through its seeds or Redis"
                + [blocker, node.loopbackAdvice].compactMap(\.self).map { "; \($0)" }.joined()
        }
        if voters.available.count < voters.needed { return noQuorumMessage(for: voters) }
        if node.views.onLoop({ $0.agreement.coldStartUntil != nil }), !voters.missing.isEmpty {
            return "\(node.name) is waiting up to \(Limits.coldStartTimeout.components.seconds)s for "
                + "\(joinedNames(voters.missing)) to start, because the whole cluster was down; it then starts automatically"
        }
        if let view, view.member(node.identity) != nil, view.settings.featureLevel < Limits.baseFeatureLevel {
            return "\(node.name) is checking that all members run Apus 1.4 or later; it then starts automatically"
        }
        return node.views.onLoop { $0.isConfirmed }
            ? "\(node.name) has had no contact with a quorum (or its process was frozen) for "
                + "\(Limits.permitLifetime.components.seconds)s; it accepts and starts tasks again once a majority of voters responds"
            : "\(node.name) is waiting for a majority of voters to confirm its membership; "
                + "it then starts automatically"
    }

    private func noQuorumMessage(for voters: VoterAvailability) -> String {
        let available = voters.available.isEmpty ? "none" : joinedNames(voters.available)
        var text =
            "\(node.name) has no quorum: it needs \(voters.needed) of the voters \(joinedNames(voters.available + voters.missing + voters.replaced)) "
            + "(available: \(available)). "
        if !voters.replaced.isEmpty {
            text +=
                "These nodes cannot vote, because they run with a different or empty data directory: \(joinedNames(voters.replaced)). "
        }
        guard voters.available.count + voters.missing.count >= voters.needed else {
            return text
                + "The cluster cannot recover by itself; restart these nodes with their original data directories, "
                + "or run `apus recover` to see what would be lost without them"
        }
        return text + "Accepted tasks are kept, and the cluster resumes when enough voters are back; restart "
            + "\(joinedNames(voters.missing)), or run `apus recover` to see what would be lost without them"
    }

    private func joinedNames(_ names: [NodeName]) -> String {
        names.indexSorted().map(\.rawValue).joined(separator: ", ")
    }

    private struct VoterAvailability {
        var available: [NodeName] = []
        var missing: [NodeName] = []
        /// Voters that are running with a different disk than the view lists.
        var replaced: [NodeName] = []
        var needed: Int
    }

    /// The voters of the installed view, grouped by their availability according to gossip. Nil if there is no view.
    private var voters: VoterAvailability? {
        guard let view = node.view else { return nil }
        let members = node.membership.onLoop { $0.members }
        var voters = VoterAvailability(needed: view.majority)
        for voter in view.voters {
            var disks = members.filter { $0.id.name == voter.name && $0.state == .alive }.map(\.profile.disk)
            if voter.name == node.name { disks.append(node.profile.disk) }
            if disks.contains(voter.store) {
                voters.available.append(voter.name)
            } else if disks.isEmpty {
                voters.missing.append(voter.name)
            } else {
                voters.replaced.append(voter.name)
            }
        }
        return voters
    }

    /// Why this node's ledger has too few replicas for the node to be ready, or nil if it has enough.
    var replicaShortage: String? {
        guard placement.hasMinimumReplicas(owner.home, on: self) else {
            return
                "\(node.name) can store tasks on only \(owner.homeLedgerReplicaNodes().count) of the \(node.configuration.minCopies) nodes that "
                + "--min-replicas requires; start more nodes"
        }
        return placement.awaitsFirstReplicas(on: self)
            ? "\(node.name) has just started and is waiting for its replicas" : nil
    }

    var notAcceptingReason: String { notReadyReason ?? replicaShortage ?? "cluster membership is changing; try again" }

    /// Whether this node is draining and another live node can take its submissions.
    var isHandingOver: Bool {
        isDraining
            && view.map { !placement.replicaCandidates(in: $0).alive.allSatisfy { $0.name == node.name } } == true
    }

    /// Whether ledgers are moving from or to this node, so that the other nodes may be unavailable only briefly.
    var isChangingLedgers: Bool { isHandingOver || awaitedLedger != nil }

    /// Returns whether the task belongs to a recently lost ledger and may still be recovered. This wrapper lets async
    /// code call `FailoverHistory` on the event loop.
    func isTaskInRecentlyLostLedger(_ task: TaskID) -> Bool { failovers.isTaskInRecentlyLostLedger(task) }
}
