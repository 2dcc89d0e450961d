import ApusPrimitives
import Synchronization

/// What strangers have tried at the port for links in the last minute: for people. Nothing is decided by it.
///
/// Nodes that join are strangers for a moment, and may speak or come too early. So only orders count, and crowds.
final class UnauthenticatedPeerLog: Sendable {
    private struct State {
        var rejectedCommand: (from: NodeName, at: Instant)?
        var rejectedConnections: (count: Int, at: Instant)?
    }

    private let state = Mutex(State())

    func recordRejectedCommand(from peer: NodeName, at now: Instant) {
        state.withLock { $0.rejectedCommand = (peer, now) }
    }

    /// A connection was closed since too many others are open.
    func recordRejectedConnection(at now: Instant) {
        state.withLock { state in
            let before =
                state.rejectedConnections.flatMap { now - $0.at < Limits.unauthenticatedPeerWindow ? $0.count : nil }
                ?? 0
            state.rejectedConnections = (before + 1, now)
        }
    }

    /// Nil: nothing.
    func recentActivity(at now: Instant) -> String? {
        let state = state.withLock { $0 }
        if let rejectedCommand = state.rejectedCommand, now - rejectedCommand.at < Limits.unauthenticatedPeerWindow {
            return "rejected an administrative command from \(rejectedCommand.from), which is not a cluster member"
        }
        guard let rejectedConnections = state.rejectedConnections,
            now - rejectedConnections.at < Limits.unauthenticatedPeerWindow, rejectedConnections.count > Limits.members
        else {
            return nil
        }
        return "rejected \(rejectedConnections.count) connections from unknown peers"
    }
}

extension OwnedQueue {
    var unauthenticatedPeerWarning: String? {
        node.unauthenticatedPeers.recentActivity(at: node.now).map {
            "\(node.name) \($0); restrict its peer port (--peer) to the nodes of this cluster"
        }
    }
}

extension Limits {
    fileprivate static let unauthenticatedPeerWindow = Duration.seconds(60)
}
