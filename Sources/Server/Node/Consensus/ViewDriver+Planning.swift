import ApusMembership
import ApusPeers
import ApusPrimitives
import ApusViews
import ApusWire

/// Plans the next view.
extension ViewDriver {
    func handleMembershipChange() {
        let members = node.membership.onLoop { $0.members }
        updateVoterLiveness()
        updatePeerConnections(for: members)
        node.permitManager.onLoop { $0.endFencingDelaysOfExitedMembers() }
        planNextViewIfNeeded()
    }

    /// Tells `ViewAgreement` which voters can be expected to vote. An impaired one cannot, so that the other of two
    /// voters uses the tiebreak.
    func updateVoterLiveness() {
        let members = node.membership.onLoop { $0.members }
        handle(
            .peers(
                members.map {
                    ViewAgreement.Peer(
                        id: $0.id, disk: $0.profile.disk, address: $0.profile.peer,
                        isAlive: $0.state.isLiving && !planning.isImpairmentRequested(by: $0.id),
                        hasLocalExitProof: $0.hasLocalExitProof || $0.state == .left)
                }))
    }

    /// Maintains links to all live members, and to members of the view that gossip has not reported yet.
    func updatePeerConnections(for members: [MemberRecord]) {
        var peers: [Peer] = []
        var stores: [NodeName: StoreID] = [:]
        for record in members where record.state.isLiving && record.id.name != node.name {
            peers.append(Peer(id: record.id, address: record.profile.peer))
            stores[record.id.name] = record.profile.store
        }
        for member in view?.members ?? [] where member.id.name != node.name {
            if members.contains(where: { $0.id.name == member.id.name }) { continue }
            peers.append(Peer(id: member.id, address: member.profile.peer))
            stores[member.id.name] = member.profile.store
        }
        node.links.setPeers(
            Dictionary(peers.map { ($0.id.name, $0.id) }, uniquingKeysWith: { first, _ in first }), stores: stores)
        node.transport.setPeers(peers)
        node.slots.onLoop { $0.refreshStealVictims() }
    }

    /// Repeats the unanswered queries for log positions, and plans again, because the peer may now be admitted.
    func handleLinkOpened() {
        positionSurvey.startNextRound()
        planNextViewIfNeeded()
    }

    /// Records a request for a view change, and plans the next view if the request is new. Recorded requests are
    /// discarded when the view changes.
    func recordViewChangeRequest(_ request: ViewChangeRequest) {
        guard planning.tryAddViewChangeRequest(request) else { return }
        if case .impairment = request { updateVoterLiveness() }
        planNextViewIfNeeded()
    }

    /// Returns this node's current observations of the cluster, such as the state of each member. The planner computes
    /// the next view from them.
    func plannerObservations(for view: View) -> Observations {
        let members = node.membership.onLoop { $0.members }
        var observed = Observations()
        observed.nodes = members.map { record in
            let condition: ObservedNode.Condition =
                switch record.state {
                case _ where node.isTooOld(record.id): .gone
                case .alive: .alive
                case .suspect: .suspect
                case .dead: .gone
                case .left: .left
                }
            return ObservedNode(
                id: record.id, profile: record.profile, condition: condition, isDraining: record.load.isDraining,
                isExitProven: record.hasEnded,
                // A node with a forced view is not admitted, because its vote would help that view to prevail.
                isLinked: record.id == node.identity
                    || node.links.isLinked(record.id) && !view.isFarBehind(viewNumber: record.viewNumber),
                zone: node.zoneAnnouncement(of: record.id))
        }
        if mayTreatAbsentAsGone {
            for member in view.members where !members.contains(where: { $0.id.name == member.id.name }) {
                observed.nodes.append(ObservedNode(id: member.id, profile: member.profile, condition: .gone))
            }
        }
        planning.copyViewChangeRequests(into: &observed)
        observed.drainedLedgers += unusedLedgers.ledgersOfDepartedNodes(in: view, members: members)
        observed.dismissed = dismissedMembers(of: view)
        observed.tieMarker = tieBreaker.marker.available
        observed.isTieMarkerLost = tieBreaker.marker.isLost
        return observed
    }

    private func dismissedMembers(of view: View) -> [NodeID] {
        view.missing.members.map(\.id).filter(node.isMarkedPermanentlyGone)
    }

    /// Whether members that the view lists but gossip has never reported now count as dead.
    private var mayTreatAbsentAsGone: Bool {
        agreement.coldStartUntil == nil && absence.treatsUnseenMembersAsDead(at: node.now)
    }

    /// Returns whether the member's draining flag has changed since the last plan.
    func hasDrainStateChanged(of name: NodeName) -> Bool {
        guard let known = planning.lastPlan?.observed.nodes.first(where: { $0.id.name == name }),
            let record = node.membership.onLoop({ $0.members }).first(where: { $0.id.name == name })
        else { return false }
        return known.isDraining != record.load.isDraining
    }

    /// Plans the next view if the planner's inputs have changed. Before a failover, planning waits until the candidate
    /// replicas have reported their log positions or the requests have timed out.
    func planNextViewIfNeeded() {
        guard !isStopped, let view = agreement.installed, agreement.isVoter else { return }
        let basis = planInputVersions(for: view)
        guard planning.lastPlan?.basis != basis else { return }
        var observed = plannerObservations(for: view)
        let isOverriding = agreement.numberToOutbid > view.number
        guard surveyReplicas(after: view, into: &observed, isForced: isOverriding) else {
            // Some replicas have not reported their log positions yet, so withdraw any earlier plan for the next view.
            // That plan considered fewer nodes, and might promote a replica that does not have the longest log.
            if planning.discardPlanIfPresent() { handle(.desired(nil)) }
            return
        }
        let inputs = PlanInputs(basis: basis, observed: observed)
        if planning.tryReusePlan(for: inputs) { return }
        planning.recordPlan(for: inputs)
        observed.time = node.timestamp
        handle(
            .desired(
                isOverriding
                    ? ViewPlanner.viewOverridingForcedView(
                        number: agreement.numberToOutbid, after: view, given: observed)
                    : ViewPlanner.nextView(after: view, given: observed)))
    }

    private func planInputVersions(for view: View) -> PlanInputs.Basis {
        PlanInputs.Basis(
            epoch: recordWriter.epoch, view: view.number, isConfirmed: agreement.isConfirmed,
            isDraining: node.queue.onLoop { $0.isDraining },
            members: node.membership.onLoop { $0.version }, links: node.links.changeCount,
            zones: node.capabilities.announcementCount,
            evidence: planning.evidenceCount, positions: positionSurvey.updateCount,
            overriding: agreement.numberToOutbid, dismissed: dismissedMembers(of: view).count,
            tieMark: tieBreaker.marker.available,
            isTieMarkLost: tieBreaker.marker.isLost, treatsAbsentAsGone: mayTreatAbsentAsGone)
    }
}

extension MemberRecord {
    /// Whether the member can no longer start tasks, because its exit is proven or it announced its departure.
    var hasEnded: Bool { isExitProven || state == .left }
}
