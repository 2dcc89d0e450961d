import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

/// Moves the secondaries of this node's ledgers away from full disks. Such a replica keeps responding, so no
/// timeout removes it, but its primary has to reject submissions (`CapacityMonitor`).
///
/// This is a repair, which does not wait for `Rebalancer`.
final class FullReplicaReplacer {
    private let node: NodeContext
    /// `distantFuture` while the members are being surveyed.
    private var nextSurvey = Instant.zero

    init(_ node: NodeContext) { self.node = node }

    func check(on queue: isolated OwnedQueue) {
        guard queue.capacity.hasFullSecondary, node.now >= nextSurvey, queue.mover.move == nil,
            !node.isDiskFull,
            let view = queue.view
        else { return }
        nextSurvey = .distantFuture
        queue.startTask { queue in await queue.fullReplicas.replaceOne(in: view, on: queue) }
    }

    private func replaceOne(in view: View, on queue: isolated OwnedQueue) async {
        let reports = await node.placementReports(of: view.members.filter(\.isInService).map(\.id))
        nextSurvey = node.now + Limits.blockedMoveCheckInterval
        for owned in reports[node.name]?.ledgers ?? [] {
            guard let ledger = view.ledger(owned.id),
                let full = ledger.secondaries.first(where: { reports[$0.name]?.disk == .full })
            else { continue }
            let candidates = view.members.map(\.replica).filter { candidate in
                guard let report = reports[candidate.name] else { return false }
                return report.disk == .working && report.freeMemoryBytes > owned.memoryBytes
                    && !ledger.hasReplica(on: candidate.name) && !owned.excluded.contains(candidate.name)
            }
            var placement = Placement(view) { node.zone(of: $0.name) }
            placement.locations[full.name] = nil
            guard let added = placement.rank(candidates, forReplicaOf: ledger.id).first else { continue }
            // Deleting the replica frees space, which must not attract the ledger straight back.
            queue.mover.avoid(full.name, for: ledger.id)
            let move = LedgerMove(ledger: ledger.id, owner: node.name, added: added.name, removed: full.name)
            return queue.mover.start(MoveRequest(view: view.number, move: move), on: queue)
        }
    }
}
