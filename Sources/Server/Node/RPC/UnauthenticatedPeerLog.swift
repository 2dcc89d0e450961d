import ApusPrimitives
import Synchronization

/// Records suspicious activity of unknown nodes on the peer port in the last minute. The record is used only for
/// warnings.
///
/// A joining node is briefly unknown, and may connect or send messages too early. Only administrative requests and
/// large numbers of connections are therefore reported.
final class UnauthenticatedPeerLog: Sendable {
    private struct State {
        var rejectedCommand: (from: NodeName, at: Instant)?
        var rejectedConnections: (count: Int, at: Instant)?
    }

    private let state = Mutex(State())

    func recordRejectedCommand(from peer: NodeName, at now: Instant) {
        state.withLock { $0.rejectedCommand = (peer, now) }
    }

    /// Records that a connection was closed because too many connections are open.
    func recordRejectedConnection(at now: Instant) {
        state.withLock { state in
            let before =
                state.rejectedConnections.flatMap { now - $0.at < Limits.unauthenticatedPeerWindow ? $0.count : nil }
                ?? 0
            state.rejectedConnections = (before + 1, now)
        }
    }

    /// Describes the suspicious activity in the last minute, or returns nil if there was none.
    func recentActivityDescription(at now: Instant) -> String? {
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

extension Limits {
    fileprivate static let unauthenticatedPeerWindow = Duration.seconds(60)
}
