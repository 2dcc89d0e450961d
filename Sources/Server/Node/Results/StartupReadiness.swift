import ApusPeers
import ApusPrimitives
import ApusService
import ApusWire
import Synchronization

/// A node that has just started tells probes that it is not ready while large results of the cluster lack copies. Whoever replaces
/// nodes one by one would else take the last copies away with the next one. It takes tasks all the same.
///
/// It does not wait if no other node is ready, since clients need one. It never waits again, nor for longer than `Limits.arrival`.
final class StartupReadiness: Sendable {
    private let hasEnded = Atomic(false)

    func endWait() { hasEnded.store(true, ordering: .relaxed) }
    func isOver(after time: Duration) -> Bool { hasEnded.load(ordering: .relaxed) || time > Limits.startupRepairWait }
}

/// What a node tells one that arrives.
struct RepairStatus: Hashable, Sendable {
    /// Large results of its tasks that have too few copies, though some.
    var underReplicated: UInt64
    /// It tells probes that it is ready.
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

extension OwnedQueue {
    fileprivate var repairStatus: RepairStatus {
        RepairStatus(
            underReplicated: UInt64(node.results.countUnderReplicated()),
            isReady: notReadyReason == nil && node.isStartupWaitOver)
    }
}

extension NodeContext {
    fileprivate var isStartupWaitOver: Bool { startupReadiness.isOver(after: now - startedAt) }
}

extension NodeService {
    func rollingRestartBlocker() async -> String? {
        guard !node.isStartupWaitOver else { return nil }
        let names = node.peers.keys.filter { node.isLinked($0) }.sorted() + [node.name]
        let responses = await concurrentMap(names) { [self] name -> RepairStatus? in
            switch await node.call(.repairStatus, (), at: name, within: Limits.statusTimeout) {
            case .success(let repairStatus): return repairStatus
            // Dropped: nodes of an earlier version do not know the question, and who is silent cannot be waited for.
            case .failure: return nil
            }
        }.compactMap(\.self)
        let underReplicated = responses.reduce(UInt64(0)) { $0 &+ $1.underReplicated }
        guard underReplicated > 0, responses.contains(where: \.isReady) else {
            node.startupReadiness.endWait()
            return nil
        }
        return
            "the cluster is re-replicating \(MessageText.count(underReplicated, "large result")); \(node.name) accepts tasks, and reports ready "
            + "when replication finishes or \(Limits.startupRepairWait.components.seconds / 60) minutes after its start, whichever comes first"
    }
}

extension Limits {
    /// How long after its start a node may wait for copies of large results.
    fileprivate static let startupRepairWait = Duration.seconds(300)
}
