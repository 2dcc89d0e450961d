import ApusNodeCore
import ApusPrimitives
import ApusViews

/// Simulates the operator who runs `apus recover` when the cluster cannot recover by itself.
///
/// `@unchecked`: used only on the simulation thread.
final class SimulatedOperator: @unchecked Sendable {
    /// How long after healing the operator waits before recovering a two-voter cluster in which one voter has lost its
    /// disk.
    private static let stuckPairTimeout = Duration.seconds(60)

    private let allowsDataLoss: Bool
    private let world: World
    private let groundTruth: GroundTruth
    private let eventLog: EventLog
    /// The number of times that the operator ran `apus recover`.
    private(set) var recoveryCount = 0
    /// The number of times that `apus recover --give-up` forced the cluster into a new view.
    private(set) var giveUpCount = 0

    init(_ plan: SimulationPlan, world: World, groundTruth: GroundTruth, eventLog: EventLog) {
        allowsDataLoss = plan.allowsDataLoss
        self.world = world
        self.groundTruth = groundTruth
        self.eventLog = eventLog
    }

    /// Simulates `apus recover`, which is the only remedy when a majority of the voters have lost their disks.
    func recoverLostQuorum(healedAt: Instant?) {
        // Also recover a stuck cluster with two voters, even if the plan allows no data loss. A node may lose its disk
        // just as it becomes the second voter, which the fault injector cannot foresee.
        let isStuckPair =
            groundTruth.view?.voters.count == 2 && healedAt.map { world.now - $0 > Self.stuckPairTimeout } ?? false
        guard groundTruth.hasLostQuorum, allowsDataLoss || isStuckPair else { return }
        let newest = world.nodes.compactMap { node -> (view: View, node: SimulatedNode)? in
            guard node.state == .up, let view = node.inspect({ $0.view }) ?? nil, view.member(node.name) != nil else {
                return nil
            }
            return (view, node)
        }.max { $0.view.number < $1.view.number }
        guard let (view, node) = newest else { return }
        recoveryCount += 1
        groundTruth.recordForcedRecovery(from: view)
        node.callService {
            "\(await $0.admin.forceRecovery(abandoningLedgers: false))"
        } _: { [eventLog, world] outcome in
            eventLog.record(world.now, "apus recover at node \(node.index): \(outcome ?? "no response")")
        }
    }

    /// Simulates `apus recover --give-up`, which abandons the ledgers whose replicas are all on stopped nodes. The
    /// stopped nodes return later.
    func giveUpUnavailableLedgers() {
        guard allowsDataLoss, let view = groundTruth.view else { return }
        func isRunning(_ replica: StoreHolder) -> Bool {
            groundTruth.nodeIndex(named: replica.name).map { world.nodes[$0].isUp } ?? false
        }
        guard !view.ledgers.allSatisfy({ $0.replicas.contains(where: isRunning) }),
            view.voters.count(where: isRunning) >= view.majority,
            let node = world.nodes.first(where: { $0.isUp && $0.inspect { $0.view } == view })
        else { return }
        // Assume that the node abandons every ledger of which it has no replica, because the node may not know yet
        // which of its peers are running.
        let disk = view.member(node.name)?.replica
        groundTruth.recordAbandonedLedgers(view.ledgers.filter { !$0.replicas.contains { $0 == disk } }.map(\.id))
        giveUp(at: node)
    }

    /// Simulates `apus recover --give-up` for the ledgers that wait forever, because all their replicas were damaged.
    func giveUpDestroyedLedgers() {
        guard let view = groundTruth.view, !groundTruth.hasLostQuorum,
            view.ledgers.contains(where: { groundTruth.exemptLedgers[$0.id] != nil && !view.isAvailable($0) }),
            let node = world.nodes.first(where: { $0.state == .up && $0.inspect { $0.view } == view }),
            world.now - groundTruth.viewSince > .seconds(20)
        else { return }
        groundTruth.recordAbandonedLedgers([])
        giveUp(at: node)
    }

    private func giveUp(at node: SimulatedNode) {
        node.callService {
            await $0.admin.forceRecovery(abandoningLedgers: true)
        } _: { [self] outcome in
            if case .forced? = outcome { giveUpCount += 1 }
            eventLog.record(world.now, "apus recover --give-up at node \(node.index): \(String(describing: outcome))")
        }
    }
}
