import ApusPeers
import ApusPrimitives
import ApusService
import ApusWire
import Synchronization

/// A node that has just started tells probes that it is not ready while large results of the cluster lack copies. Whoever replaces
/// nodes one by one would else take the last copies away with the next one. It takes tasks all the same.
///
/// It does not wait if no other node is ready, since clients need one. It never waits again, nor for longer than `Limits.arrival`.
final class Arrival: Sendable {
    private let hasEnded = Atomic(false)

    func end() { hasEnded.store(true, ordering: .relaxed) }
    func isOver(after time: Duration) -> Bool { hasEnded.load(ordering: .relaxed) || time > Limits.arrival }
}

/// What a node tells one that arrives.
struct Mending: Hashable, Sendable {
    /// Large results of its tasks that have too few copies, though some.
    var short: UInt64
    /// It tells probes that it is ready.
    var isReady: Bool
}

extension Call {
    static var mending: Call<Void, Mending> {
        let mending = Codec<Mending>(
            { writer, mending in
                writer.varint(mending.short)
                writer.bool(mending.isReady)
            }, { Mending(short: try $0.varint(), isReady: try $0.bool()) })
        return .init(.mending, from: .members, .none, mending, by: \.queue) { queue, _, _ in queue.mending }
    }
}

extension OwnedQueue {
    fileprivate var mending: Mending {
        Mending(short: UInt64(node.results.countShort()), isReady: unreadiness == nil && node.hasArrived)
    }
}

extension NodeContext {
    fileprivate var hasArrived: Bool { arrival.isOver(after: now - began) }
}

extension NodeService {
    func arrival() async -> String? {
        guard !node.hasArrived else { return nil }
        let names = node.peers.keys.filter { node.isLinked($0) }.sorted() + [node.name]
        let answers = await together(names) { [self] name -> Mending? in
            switch await node.call(.mending, (), at: name, within: Limits.statusPatience) {
            case .success(let mending): return mending
            // Dropped: nodes of an earlier version do not know the question, and who is silent cannot be waited for.
            case .failure: return nil
            }
        }.compactMap(\.self)
        let short = answers.reduce(UInt64(0)) { $0 &+ $1.short }
        guard short > 0, answers.contains(where: \.isReady) else {
            node.arrival.end()
            return nil
        }
        return
            "the cluster is re-replicating \(MessageText.count(short, "large result")); \(node.name) accepts tasks, and reports ready "
            + "when replication finishes or \(Limits.arrival.components.seconds / 60) minutes after its start, whichever comes first"
    }
}

extension Limits {
    /// How long after its start a node may wait for copies of large results.
    fileprivate static let arrival = Duration.seconds(300)
}
