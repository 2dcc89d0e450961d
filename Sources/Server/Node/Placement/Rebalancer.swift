import ApusPrimitives
import ApusViews
import ApusWire

/// Starts the moves that `RebalancePlan` chooses, if this node is the first voter.
///
/// A move starts only when all members in service report the same view and no move in progress. That keeps moves one
/// at a time without any stored state, also when the first voter changes. A balanced cluster exchanges no messages.
final class Rebalancer {
    private let node: NodeContext
    private var plan = RebalancePlan()
    /// `distantFuture` while a round is in progress.
    private var nextRound = Instant.zero

    init(_ node: NodeContext) { self.node = node }

    func install(_ view: View) { plan.install(view, at: node.now) }

    func startRoundIfDue(on queue: isolated OwnedQueue) {
        guard plan.isDue(at: node.now), node.now >= nextRound, let view = queue.view,
            view.voters.first?.name == node.name, queue.isAuthoritative
        else { return }
        nextRound = .distantFuture
        queue.startTask { queue in await queue.rebalancer.runRound(in: view, on: queue) }
    }

    private func runRound(in view: View, on queue: isolated OwnedQueue) async {
        let members = view.members.filter(\.isInService).map(\.id)
        let reports = await node.placementReports(of: members)
        var pause = Limits.moveCheckInterval
        defer { nextRound = node.now + pause }
        guard !queue.isStopped, queue.view?.number == view.number, reports.count == members.count,
            reports.values.allSatisfy({
                $0.view == view.number && !$0.isMoving && $0.disk != .late && $0.disk != .stalled
            })
        else { return }
        guard let move = plan.nextMove(in: placement(of: view, given: reports)), let ledger = view.ledger(move.ledger)
        else { return pause = Limits.blockedMoveCheckInterval }
        let request = MoveRequest(view: view.number, move: move)
        let result = await node.rpc.call(.moveLedger, request, at: ledger.primary.name, within: .seconds(2))
        _ = node.valueOrLogError(result, at: .request, effect: "rebalancing is delayed")
    }

    private func placement(of view: View, given reports: [NodeName: PlacementReport]) -> Placement {
        var placement = Placement(view) { node.zone(of: $0.name) }
        let full = Set(reports.filter { $0.value.disk == .full }.keys)
        let slow = reports.filter { $0.value.disk == .slow }.keys
        for (index, ledger) in placement.ledgers.enumerated() {
            guard let owner = reports[ledger.replicas[0]],
                let report = owner.ledgers.first(where: { $0.id == ledger.id })
            else {
                placement.ledgers[index].excluded = Set(reports.keys)
                continue
            }
            placement.ledgers[index].backlog = report.backlog
            placement.ledgers[index].excluded = full.union(report.excluded)
            // A copy of which most does not fit would use up the room for a failover. Only fault tolerance justifies that.
            for (name, other) in reports where other.freeMemoryBytes < report.memoryBytes / 2 {
                guard !ledger.replicas.contains(name), !placement.wouldSeparateReplicas(of: ledger, ifMovedTo: name)
                else { continue }
                placement.ledgers[index].excluded.insert(name)
            }
            // A slow replica does not delay an owner whose own disk is slow.
            if owner.disk != .slow { placement.ledgers[index].excluded.formUnion(slow) }
        }
        return placement
    }
}

extension Limits {
    /// How often the first voter checks whether the current move has ended.
    static let moveCheckInterval = Duration.milliseconds(200)
    /// How often it checks whether an impossible move has become possible.
    static let blockedMoveCheckInterval = Duration.seconds(2)
}
