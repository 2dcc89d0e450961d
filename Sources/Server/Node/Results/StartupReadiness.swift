import ApusPrimitives
import ApusWire
import Synchronization

/// Makes a newly started node fail its readiness probes until the cluster's large results are fully replicated again.
/// Otherwise, a rolling replacement could go on to remove the next node, which might hold the last replica of a result.
/// The new node still accepts tasks during this wait.
///
/// The node does not wait if no other node is ready, because clients need at least one ready node. The wait happens
/// only once, and lasts at most `Limits.startupRepairWait`.
final class StartupReadiness: Sendable {
    private let hasEnded = Atomic(false)

    func endRepairWait() { hasEnded.store(true, ordering: .relaxed) }
    func isRepairWaitOver(afterUptime uptime: Duration) -> Bool {
        hasEnded.load(ordering: .relaxed) || uptime > Limits.startupRepairWait
    }
}

/// The repair state that a node reports to a newly started peer.
struct RepairStatus: Hashable, Sendable {
    /// The number of the node's large results that have some, but too few, replicas.
    var underReplicated: UInt64
    /// Whether the node reports ready to probes.
    var isReady: Bool
}

extension Call {
    static var repairStatus: Call<Void, RepairStatus> {
        let repairStatus = Codec<RepairStatus>(
            { writer, repairStatus in
                writer.writeVarint(repairStatus.underReplicated)
                writer.writeBool(repairStatus.isReady)
            }, { RepairStatus(underReplicated: try $0.readVarint(), isReady: try $0.readBool()) })
        return .init(.underReplicatedResults, from: .members, .none, repairStatus, by: \.queue) { queue, _, _ in
            queue.repairStatus
        }
    }
}

extension NodeContext {
    var isStartupWaitOver: Bool { startupReadiness.isRepairWaitOver(afterUptime: now - startedAt) }
}

extension Limits {
    /// How long after its start a node may wait for large results to be re-replicated.
    static let startupRepairWait = Duration.seconds(300)
}
