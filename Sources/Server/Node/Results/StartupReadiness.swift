import ApusPrimitives
import ApusWire
import Synchronization

/// Keeps a newly started node unready for probes while the cluster has under-replicated large results. Otherwise, a
/// rolling replacement could remove the last replicas along with the next node. The node accepts tasks in the meantime.
///
/// The node does not wait if no other node is ready, because clients need one. It waits only once, for at most
/// `Limits.startupRepairWait`.
final class StartupReadiness: Sendable {
    private let hasEnded = Atomic(false)

    func endRepairWait() { hasEnded.store(true, ordering: .relaxed) }
    func isRepairWaitOver(after time: Duration) -> Bool {
        hasEnded.load(ordering: .relaxed) || time > Limits.startupRepairWait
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
    var isStartupWaitOver: Bool { startupReadiness.isRepairWaitOver(after: now - startedAt) }
}

extension Limits {
    /// How long after its start a node may wait for large results to be re-replicated.
    static let startupRepairWait = Duration.seconds(300)
}
