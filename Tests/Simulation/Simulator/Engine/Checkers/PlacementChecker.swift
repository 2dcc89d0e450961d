import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Checks that a recovered cluster would survive the loss of any one zone or machine, and has stopped moving ledgers.
///
/// The checker compares consecutive views with the simulator's own `Topology`, and uses none of the placement code.
final class PlacementChecker {
    /// How long an owner avoids a node that was slow or failed, even if no other node can take the replica.
    static let longestAvoidance = Duration.seconds(610)
    /// How long no ledger must have moved for the cluster to count as settled.
    private static let quietPeriod = Duration.seconds(35)

    private let groundTruth: GroundTruth
    private var lastMove: (at: Instant, description: String)?
    private var lastConcurrentMoves: (at: Instant, description: String)?
    /// The number of ledgers that got another owner while the members stayed the same.
    private(set) var ownerMoveCount = 0
    /// The number of replicas that were added to a ledger that had enough, while the members stayed the same.
    private(set) var replicaMoveCount = 0

    init(_ groundTruth: GroundTruth) {
        self.groundTruth = groundTruth
        groundTruth.viewObserver = { [weak self] old, new in self?.recordChange(from: old, to: new) }
    }

    private func recordChange(from old: View, to new: View) {
        let (now, copies) = (groundTruth.world.now, Int(new.settings.copies))
        var moving: [LedgerID] = []
        for ledger in new.ledgers {
            guard let before = old.ledger(ledger.id) else { continue }
            if before.replicas != ledger.replicas {
                lastMove = (
                    now,
                    "view \(new.number) moved \(ledger.id) from \(before.replicas.map(\.name)) to \(ledger.replicas.map(\.name))"
                )
            }
            // A new member that takes over a ledger as its own is not a move for balance.
            guard old.members == new.members, before.founder == ledger.founder else { continue }
            if before.primary != ledger.primary { ownerMoveCount += 1 }
            if ledger.replicas.count > max(copies, before.replicas.count) { replicaMoveCount += 1 }
            if before.primary != ledger.primary || ledger.replicas.count > copies { moving.append(ledger.id) }
        }
        if old.voters != new.voters { lastMove = (now, "view \(new.number) changed the voters") }
        if moving.count > 1 { lastConcurrentMoves = (now, "\(moving) move at once in view \(new.number)") }
    }

    func describeMove(since time: Instant) -> String? { lastMove.flatMap { $0.at > time ? $0.description : nil } }

    func describeConcurrentMoves(since time: Instant) -> String? {
        lastConcurrentMoves.flatMap { $0.at > time ? $0.description : nil }
    }

    /// The ledgers that hold tasks or belong to their founder. The others are about to be deleted.
    var ledgersInUse: [LedgerAssignment] {
        let served = groundTruth.world.nodes.flatMap { $0.inspect(\.servedLedgers) ?? [] }
        return (groundTruth.view?.ledgers ?? []).filter { ledger in
            served.contains {
                $0.copy.id == ledger.id && (ledger.primary == ledger.founder || !$0.copy.state.tasks.isEmpty)
            }
        }
    }

    /// Names a ledger that lacks a replica, or a member that has no home ledger.
    var serviceProblem: String? {
        guard let view = groundTruth.view else { return "there is no view" }
        let wanted = min(Int(view.settings.copies), view.members.count)
        return ledgersInUse.first { $0.replicas.count < wanted }.map { "\($0.id) lacks a replica" }
            ?? view.members.first { view.homeLedgers[$0.replica] == nil }.map { "\($0.id) has no home ledger" }
    }

    /// Names what the loss of one failure domain would make unavailable, although another placement would survive it.
    var spreadProblem: String? {
        guard let view = groundTruth.view else { return nil }
        let domainCount = Set(groundTruth.domains(of: view.members.map(\.replica))).count
        let voters = groundTruth.domains(of: view.voters)
        if domainCount >= 3,
            let domain = voters.first(where: { lost in 2 * voters.count { $0 != lost } <= voters.count })
        {
            return
                "the voters \(view.voters.map(\.name)) are in the domains \(voters), and have no majority without \(domain)"
        }
        guard domainCount >= 2, view.settings.copies >= 2 else { return nil }
        return ledgersInUse.first { Set(groundTruth.domains(of: $0.replicas)).count < 2 }.map {
            "all replicas of \($0.id) are in one domain: \($0.replicas.map(\.name))"
        }
    }

    func finalViolation() -> Violation? {
        let now = groundTruth.world.now
        return spreadProblem.map { Violation(.zoneLossFatal, $0, at: now) }
            ?? describeMove(since: now - Self.quietPeriod).map { Violation(.needlessMove, $0, at: now) }
    }
}

extension GroundTruth {
    func domains(of holders: [StoreHolder]) -> [Int] {
        holders.compactMap { nodeIndex(named: $0.name) }.map { world.nodes[$0].failureDomain }
    }
}
