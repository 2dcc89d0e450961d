import ApusMembership
import ApusPeers
import ApusPrimitives
import ApusViews
import ApusWire

/// Tracks the requests for replica log positions that precede a failover, and the deadline for the responses.
struct PositionSurvey {
    struct Item: Hashable {
        var ledger: LedgerID
        var replica: StoreHolder
    }

    private var requested: Set<Item> = []  // Bound: one entry per replica of the view's ledgers.
    /// The deadline for the responses, or nil if none is awaited.
    private(set) var due: Instant?

    /// Returns the items of `wanted` that have not been requested yet, and sets the deadline if there are any. Each
    /// replica is queried once per view; a late response still counts.
    mutating func startRequests(_ wanted: [Item], until due: Instant) -> [Item] {
        let new = wanted.filter { !requested.contains($0) }
        guard !new.isEmpty else { return [] }
        requested.formUnion(new)
        self.due = due
        return new
    }

    func isOver(at now: Instant) -> Bool { due.map { now >= $0 } ?? false }
    mutating func end() { due = nil }
}

/// The inputs of the latest plan for the next view. The plan is unchanged as long as its inputs are.
struct PlanInputs: Equatable {
    /// Version numbers of the sources of `observed`. While they are unchanged, `observed` does not need to be rebuilt.
    struct Basis: Equatable {
        var epoch: Int
        var view: UInt64
        var isConfirmed: Bool
        var isDraining: Bool
        var members: UInt64
        var links: UInt64
        /// The number of evidence items, which only grows until the next view.
        var evidence: Int
        var positions: Int
        var overriding: UInt64
        var tieMark: UInt64?
        var isTieMarkLost: Bool
        var treatsAbsentAsGone: Bool
        var successions: SuccessionSupport

        func hasSameRole(as other: Basis) -> Bool {
            (epoch, view, isConfirmed, isDraining)
                == (other.epoch, other.view, other.isConfirmed, other.isDraining)
        }
    }

    var basis: Basis
    var observed: Observations
}

/// Plans the next view.
extension ViewDriver {
    func handleMembershipChange() {
        let members = node.components.membership.onLoop { $0.members }
        handle(
            .peers(
                members.map {
                    ViewAgreement.Peer(
                        id: $0.id, disk: $0.profile.disk, address: $0.profile.peer, isAlive: $0.state.isLiving,
                        hasLocalExitProof: $0.hasLocalExitProof || $0.state == .left)
                }))
        updateLinks(members)
        node.fence.handleMembershipChange()
        replan()
    }

    /// Maintains links to all live members, and to members of the view that gossip has not reported yet.
    func updateLinks(_ members: [MemberRecord]) {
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
        node.components.slots.onLoop { $0.handlePeersChange() }
    }

    /// Records evidence about the current view. Evidence is discarded when the view changes.
    func handleEvidence(_ new: ViewChangeRequest) {
        guard !evidence.contains(new), evidence.count < Limits.evidence else { return }
        evidence.append(new)
        replan()
    }

    /// Returns everything that this node has observed about the view, as input for the planner.
    func observations(_ view: View) -> Observations {
        let members = node.components.membership.onLoop { $0.members }
        var observed = Observations()
        observed.nodes = members.map { record in
            let condition: ObservedNode.Condition =
                switch record.state {
                case .alive: .alive
                case .suspect: .suspect
                case .dead: .gone
                case .left: .left
                }
            return ObservedNode(
                id: record.id, profile: record.profile, condition: condition, isDraining: record.load.isDraining,
                isExitProven: record.hasEnded, hasLocalExitProof: record.hasLocalExitProof || record.state == .left,
                isLinked: record.id == node.identity || node.links.isLinked(record.id))
        }
        if mayTreatAbsentAsGone {
            for member in view.members where !members.contains(where: { $0.id.name == member.id.name }) {
                observed.nodes.append(ObservedNode(id: member.id, profile: member.profile, condition: .gone))
            }
        }
        for item in evidence {
            switch item {
            case .promoteLearner(let request): observed.promotions.append(request)
            case .promotionFailed(let request): observed.failedPromotions.append(request)
            case .unreachable(let report): observed.unreachableBackups.append(report)
            case .drained(let ledger): observed.drainedLedgers.append(ledger)
            case .change(let change): observed.changes.append(change)
            case .shardsShipped(let shipped): observed.shippedShards.append(shipped)
            }
        }
        observed.positions = positions
        observed.tieMarker = tieBreaker.availableMarker(at: node.now)
        observed.isTieMarkerLost = tieBreaker.isMarkerLost
        observed.successions = successionSupport(in: view)
        observed.spareLedgers = node.configuration.spareLedgers
        return observed
    }

    /// Whether a member that gossip has never reported counts as gone. After a cold start, members get longer to
    /// appear.
    private var mayTreatAbsentAsGone: Bool {
        guard agreement.coldStartUntil == nil, node.now - installedAt > Limits.absentMemberTimeout else { return false }
        return !wasCold || node.now - startedAt > Limits.coldStartTimeout
    }

    /// Returns whether the member's draining flag has changed since the last plan.
    func hasDrainStateChanged(of name: NodeName) -> Bool {
        guard let known = lastPlan?.observed.nodes.first(where: { $0.id.name == name }),
            let record = node.components.membership.onLoop({ $0.members }).first(where: { $0.id.name == name })
        else { return false }
        return known.isDraining != record.load.isDraining
    }

    /// Runs the planner if its inputs have changed, once the log positions of the failover candidates are known or
    /// their requests have timed out.
    func replan() {
        guard !isStopped, let view = agreement.installed, agreement.isVoter else { return }
        let basis = planBasis(for: view)
        guard lastPlan?.basis != basis else { return }
        let observed = observations(view)
        if let lastPlan, lastPlan.observed == observed, lastPlan.basis.hasSameRole(as: basis) {
            self.lastPlan?.basis = basis
            return
        }
        // A draining node never forces a view. If the other nodes return after it leaves, they should continue from the
        // last shared view.
        let isForced =
            isConfirmed && !basis.isDraining && node.configuration.onPartition == .survive
            && ViewPlanner.mayForce(after: view, observed)
        let wanted =
            isForced
            ? ViewPlanner.replicasToQueryBeforeForcing(view, observed) : ViewPlanner.replicasToQuery(view, observed)
        guard
            ensurePositions(
                of: wanted, timeout: isConfirmed ? Limits.positionSurveyTimeout : Limits.coldPositionSurveyTimeout)
        else {
            // Withdraw the earlier plan, which was made with fewer nodes present and could pass over the replica with
            // the longest log.
            if lastPlan != nil {
                lastPlan = nil
                handle(.desired(nil))
            }
            return
        }
        lastPlan = PlanInputs(basis: basis, observed: observed)
        let isOverriding = agreement.numberToOutbid > view.number
        handle(
            .desired(
                isForced
                    ? ViewPlanner.forcedView(after: view, observed, salt: salt)
                    : isOverriding
                        ? ViewPlanner.outbiddingView(agreement.numberToOutbid, after: view, observed)
                        : ViewPlanner.next(after: view, observed)))
    }

    private func planBasis(for view: View) -> PlanInputs.Basis {
        PlanInputs.Basis(
            epoch: epoch, view: view.number, isConfirmed: agreement.isConfirmed,
            isDraining: node.components.queue.onLoop { $0.isDraining },
            members: node.components.membership.onLoop { $0.version }, links: node.links.changeCount,
            evidence: evidence.count, positions: positionUpdates, overriding: agreement.numberToOutbid,
            tieMark: tieBreaker.availableMarker(at: node.now),
            isTieMarkLost: tieBreaker.isMarkerLost, treatsAbsentAsGone: mayTreatAbsentAsGone,
            successions: successionSupport(in: view))
    }

    private func successionSupport(in view: View) -> SuccessionSupport {
        node.fence.successionSupport(in: view)
    }

    /// Requests any missing log positions. Returns true once all are known or the requests have timed out.
    func ensurePositions(of wanted: [(ledger: LedgerID, replica: StoreHolder)], timeout: Duration) -> Bool {
        let missing = wanted.map { PositionSurvey.Item(ledger: $0.ledger, replica: $0.replica) }.filter { item in
            !positions.contains { $0.ledger == item.ledger && $0.replica == item.replica }
        }
        requestPositions(
            positionSurvey.startRequests(missing, until: node.now + timeout + node.links.roundTripTimes.longest),
            within: timeout)
        let isKnown = missing.allSatisfy { item in
            positions.contains { $0.ledger == item.ledger && $0.replica == item.replica }
        }
        if isKnown || positionSurvey.isOver(at: node.now) { positionSurvey.end() }
        setTimer()
        return positionSurvey.due == nil
    }

    private func requestPositions(_ items: [PositionSurvey.Item], within timeout: Duration) {
        for name in Set(items.map(\.replica.name)).sorted() {
            let ledgers = items.filter { $0.replica.name == name }.map(\.ledger)
            if name == node.name {
                recordPositions(node.replicas.positions(of: ledgers))
            } else if let id = node.links.peers[name] {
                node.rpc.call(.replicaPositions, ledgers, at: id, within: timeout) { [self] result in
                    guard
                        let positions = node.valueOrLog(
                            result, at: .request,
                            "planning the next cluster configuration without knowing how up to date one node's replicas are"
                        )
                    else {
                        return
                    }
                    recordPositions(positions)
                    replan()
                    continueForcedRecovery()
                }
            }
        }
    }

    private func recordPositions(_ new: [ReplicaPosition]) {
        positionUpdates += 1
        for position in new {
            positions.removeAll { $0.ledger == position.ledger && $0.replica == position.replica }
            positions.append(position)
        }
    }
}

extension MemberRecord {
    /// Whether the member can no longer start tasks, because its exit is proven or it announced its departure.
    var hasEnded: Bool { isExitProven || state == .left }
}

extension Limits {
    /// How long a failover waits for the log positions of the replicas.
    static let positionSurveyTimeout = Duration.milliseconds(100)
    /// The timeout for log positions when nodes have just started and their disks are busy.
    static let coldPositionSurveyTimeout = Duration.seconds(2)
    /// How long a member of the view may stay unknown to gossip before it counts as gone.
    static let absentMemberTimeout = Duration.seconds(10)
}
