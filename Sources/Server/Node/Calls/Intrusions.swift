import ApusPrimitives
import Synchronization

/// What strangers have tried at the port for links in the last minute: for people. Nothing is decided by it.
///
/// Nodes that join are strangers for a moment, and may speak or come too early. So only orders count, and crowds.
final class Intrusions: Sendable {
    private struct State {
        var order: (from: NodeName, at: Instant)?
        var crowd: (count: Int, at: Instant)?
    }

    private let state = Mutex(State())

    func refusedOrder(of stranger: NodeName, at now: Instant) { state.withLock { $0.order = (stranger, now) } }

    /// A connection was closed since too many others are open.
    func turnedAway(at now: Instant) {
        state.withLock { state in
            let before = state.crowd.flatMap { now - $0.at < Limits.intrusionMemory ? $0.count : nil } ?? 0
            state.crowd = (before + 1, now)
        }
    }

    /// Nil: nothing.
    func deed(at now: Instant) -> String? {
        let state = state.withLock { $0 }
        if let order = state.order, now - order.at < Limits.intrusionMemory {
            return "rejected an administrative command from \(order.from), which is not a cluster member"
        }
        guard let crowd = state.crowd, now - crowd.at < Limits.intrusionMemory, crowd.count > Limits.members else {
            return nil
        }
        return "rejected \(crowd.count) connections from unknown peers"
    }
}

extension OwnedQueue {
    var intrusionComplaint: String? {
        node.intrusions.deed(at: node.now).map {
            "\(node.name) \($0); restrict its peer port (--peer) to the nodes of this cluster"
        }
    }
}

extension Limits {
    fileprivate static let intrusionMemory = Duration.seconds(60)
}
