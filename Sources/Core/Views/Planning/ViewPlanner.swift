public import ApusPrimitives

/// Computes the next view. The planner is a pure function: the same view and observations give the same result on every
/// node, in whatever order the observations are listed.
///
/// - **Members.** Dead and left nodes are removed, living nodes are added, and a new generation replaces the old one.
///   Suspects and members unknown to gossip stay unchanged. A member's draining flag is preserved. An impaired member
///   is treated like a draining one until it asks to return.
/// - **Voters** (`VoterPlan`). All living members that are not draining vote, up to `Limits.voters`, except that four
///   members have three voters and six have five. Current voters are preferred. If one of three voters dies, the other
///   two vote. If one of two dies, the survivor follows the tiebreak rules or waits.
/// - **Tiebreak marker.** The marker is kept while there are two voters and it is not lost. Otherwise, a two-voter view
///   gets the available marker, if any.
/// - **Exits.** Removed members with a proven exit are recorded, but never cause a view by themselves.
/// - **Missing members.** A member that died is recorded until it returns, is dismissed or has expired.
/// - **Ledgers** (`LedgerPlan`). A ledger fails over if its primary is gone, is draining, has restarted or has another
///   store. Otherwise, only its secondaries change, and a learner is added only on a valid promotion request. Lost
///   and drained ledgers are removed, and members without a ledger get one.
/// - **Key shards** (`ShardPlan`). Each ledger whose founder is its primary gets an equal share, through handovers.
/// - **Settings.** Only changes that were requested in the current view are applied.
///
/// All changes are batched into one view, which is a fixed point: planning again with the same observations, minus the
/// promotion requests, returns nil. Only a drain may need one more view. If too few voters remain to decide a view, see
/// `ExitedVoter` and `ForcedViews.swift`.
public enum ViewPlanner {
    /// Returns the next view, or nil if no change is needed or replicas have yet to report their log positions.
    public static func nextView(after view: View, given observed: Observations) -> View? {
        planView(after: view, given: observed, forcedJump: nil)
    }

    static func planView(after view: View, given observed: Observations, forcedJump: ForcedJump?) -> View? {
        let situation = PlannedMembers(view, observed)
        var next = view
        next.number = view.number &+ (forcedJump?.jump ?? 1)
        next.members = situation.members
        next.voters = VoterPlan.nextVoters(after: view, among: situation)
        guard !next.voters.isEmpty else { return nil }
        next.tieMarker = next.voters.count == 2 ? nextTieBreakMarker(after: view, given: observed) : nil
        next.exits = view.members.map(\.id).filter { id in
            next.member(id) == nil && observed.nodes.contains { $0.id == id && $0.isExitProven }
        }.indexSorted()

        var plan = LedgerPlan(view, situation, observed, forcedJump)
        plan.planLedgers()
        guard !plan.awaitsPositions else {
            // A node that never reports must not block all views. Once it is absent, only its ledgers wait for it.
            guard !observed.silent.isEmpty else { return nil }
            var remaining = observed
            remaining.silent = []
            for index in observed.nodes.indices where observed.silent.contains(observed.nodes[index].id) {
                remaining.nodes[index].condition = .gone
            }
            return planView(after: view, given: remaining, forcedJump: forcedJump)
        }
        next.ledgers = plan.ledgers
        next.nextLedger = plan.nextLedger
        next.retired.counts.add(plan.retired)
        next.losses = Array((view.losses + plan.losses).suffix(Limits.lostLedgers))
        let shards = ShardPlan(after: view, next, observed.shippedShards)
        next.shards = shards.shards
        next.moves = shards.moves
        let changes = observed.changes.filter { $0.view == view.number }
        next.settings = next.settings.applying(changes, forViewNumber: next.number)
        next.missing = view.missing.updated(from: view, to: next, given: observed)
        let hasDismissal = view.missing.members.contains { observed.dismissed.contains($0.id) }
        guard forcedJump == nil, !plan.requiresNewView, !hasDismissal else { return next }

        var unchanged = next
        unchanged.number = view.number
        unchanged.exits = view.exits
        return unchanged == view ? nil : next
    }

    private static func nextTieBreakMarker(after view: View, given observed: Observations) -> UInt64? {
        if let marker = view.tieMarker, !observed.isTieMarkerLost { return marker }
        return observed.tieMarker
    }

    /// Returns the replicas whose log positions the next view depends on. The caller stores their reports in
    /// `Observations.positions`. A replica that has not reported is neither promoted nor assumed to be empty.
    ///
    /// - Parameter isForced: Whether the next view is an operator's recovery, or outbids one.
    public static func replicasToQuery(
        after view: View, given observed: Observations, isForced: Bool = false
    ) -> [(ledger: LedgerID, replica: StoreHolder)] {
        let situation = PlannedMembers(view, observed)
        let plan = LedgerPlan(view, situation, observed, isForced ? ForcedJump(salt: 0) : nil)
        return view.ledgers.filter(plan.needsComparison).flatMap { ledger in
            ledger.replicas.filter(situation.isAlive).indexSorted().map { (ledger.id, $0) }
        }
    }
}

/// The members of the next view and their liveness, computed from the current view and the observations.
struct PlannedMembers {
    /// The members of the next view, sorted by name.
    let members: [Member]
    private let nodes: [NodeName: ObservedNode]
    private let memberOf: [NodeName: Member]
    private let previousOf: [NodeName: Member]

    init(_ view: View, _ observed: Observations) {
        var nodes: [NodeName: ObservedNode] = [:]
        for node in observed.nodes {
            if let other = nodes[node.id.name], other.id.generation >= node.id.generation { continue }
            nodes[node.id.name] = node
        }
        // Ignore an observation of an older process of a member, because the view already lists the member's newer
        // process (generation).
        for member in view.members {
            guard let node = nodes[member.id.name], node.id.generation < member.id.generation else { continue }
            nodes[member.id.name] = nil
        }

        var members: [Member] = []
        for member in view.members {
            guard let node = nodes[member.id.name] else {
                members.append(member)
                continue
            }
            switch node.condition {
            case .gone, .left: break
            case .suspect:
                var kept = member
                if node.id == member.id, node.isDraining { kept.isDraining = true }
                members.append(kept)
            case .alive:
                let isDraining = node.isDraining || member.isDraining && node.id == member.id
                var next = Member(id: node.id, profile: node.profile, isDraining: isDraining)
                next.isImpaired =
                    member.isImpaired && node.id == member.id
                    ? !observed.recovered.contains(node.id) : observed.impaired.contains(node.id)
                members.append(next)
            }
        }
        let previous = Dictionary(view.members.map { ($0.id.name, $0) }, uniquingKeysWith: { first, _ in first })
        // Admit a new node only if this node has a direct connection to it. A node known only through gossip may
        // already have left, and the ledger created for it would then have no primary. Also wait for its
        // announcement, which shows whether its release may join.
        let joining = nodes.values.filter {
            $0.condition == .alive && $0.isLinked && $0.zone.isAnnounced && previous[$0.id.name] == nil
        }.indexSorted { $0.id < $1.id }.prefix(max(0, Limits.members - members.count))
        members += joining.map { Member(id: $0.id, profile: $0.profile, isDraining: $0.isDraining) }
        members.sort { $0.id.name < $1.id.name }

        self.members = members
        self.nodes = nodes
        previousOf = previous
        memberOf = Dictionary(members.map { ($0.id.name, $0) }, uniquingKeysWith: { first, _ in first })
    }

    func member(named name: NodeName) -> Member? { memberOf[name] }

    /// Returns the member with this name in the current view, or nil if there is none.
    func previousMember(named name: NodeName) -> Member? { previousOf[name] }

    /// Returns whether the node is a draining or impaired member.
    func isOutOfService(_ name: NodeName) -> Bool { memberOf[name]?.isInService == false }

    func zone(of name: NodeName) -> ZoneAnnouncement { nodes[name]?.zone ?? .pending }

    /// Returns whether the next view lists the node, and gossip considers that generation alive.
    func isAlive(_ name: NodeName) -> Bool { memberOf[name] != nil && nodes[name]?.condition == .alive }

    /// Returns whether the node is alive and responds directly to the observer.
    func isAliveAndConnected(_ name: NodeName) -> Bool { isAlive(name) && nodes[name]?.isLinked == true }

    /// Returns whether the replica's node is alive and still has the data store that holds the replica.
    func isAlive(_ replica: StoreHolder) -> Bool { isAlive(replica.name) && memberOf[replica.name]?.replica == replica }

    /// Returns whether the replica's data is permanently lost, because its node is alive but now has a different data
    /// store.
    func isPermanentlyLost(_ replica: StoreHolder) -> Bool {
        isAlive(replica.name) && memberOf[replica.name]?.replica != replica
    }

    /// Returns whether the replica's node found its journal damaged and moved it aside by itself. The files still exist,
    /// so only an operator may declare their tasks lost.
    func wasSetAside(_ replica: StoreHolder) -> Bool {
        memberOf[replica.name]?.profile.store.isReplacementAfterDamage(of: replica.store) ?? false
    }

    /// Returns whether the replica is missing from the next view, because its node is not a member or has a different
    /// data store. A node that is only suspected of having failed is still a member.
    func isAbsentFromNextView(_ replica: StoreHolder) -> Bool { memberOf[replica.name]?.replica != replica }
}
