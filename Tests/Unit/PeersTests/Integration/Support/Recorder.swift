import ApusPeers
import ApusPrimitives
import Synchronization

/// A recorded call of a `PeerDelegate` method.
enum DelegateCall: Hashable, Sendable {
    case request(Frame, NodeID)
    case message(Frame, NodeID)
    case linkUp(NodeID, UInt16)
    case linkDown(NodeID, LinkEnd)
    case processGone(NodeID)
    case event(PeerEvent)
}

/// A peer delegate that records every call in order. It responds to requests with the given closure, by default with an
/// echo.
final class Recorder: PeerDelegate {
    private struct Waiter {
        let id: Int
        let condition: @Sendable ([DelegateCall]) -> Bool
        let continuation: CheckedContinuation<Bool, Never>
    }
    private struct State {
        var calls: [DelegateCall] = []
        var waiters: [Waiter] = []
        var lastWaiter = 0
    }

    private let state = Mutex(State())
    private let respond: @Sendable (Frame, NodeID, @escaping PeerReply) -> Void

    init(
        _ respond: @escaping @Sendable (Frame, NodeID, @escaping PeerReply) -> Void = { frame, _, reply in reply(frame)
        }
    ) {
        self.respond = respond
    }

    var calls: [DelegateCall] { state.withLock { $0.calls } }

    private func record(_ call: DelegateCall) {
        let ready = state.withLock { state in
            state.calls.append(call)
            let all = state.calls
            let ready = state.waiters.filter { $0.condition(all) }
            state.waiters.removeAll { waiter in ready.contains { $0.id == waiter.id } }
            return ready
        }
        for waiter in ready { waiter.continuation.resume(returning: true) }
    }

    /// Waits until the recorded calls satisfy `condition`.
    /// - Returns: False if `timeout` passes first.
    func waitFor(
        within timeout: Duration = .seconds(30), _ condition: @escaping @Sendable ([DelegateCall]) -> Bool
    ) async -> Bool {
        await withCheckedContinuation { continuation in
            let id = state.withLock { state -> Int? in
                if condition(state.calls) { return nil }
                state.lastWaiter += 1
                state.waiters.append(Waiter(id: state.lastWaiter, condition: condition, continuation: continuation))
                return state.lastWaiter
            }
            guard let id else { return continuation.resume(returning: true) }
            Task {
                try await Task.sleep(for: timeout)
                let timedOut = self.state.withLock { state in
                    let timedOut = state.waiters.filter { $0.id == id }
                    state.waiters.removeAll { $0.id == id }
                    return timedOut
                }
                for waiter in timedOut { waiter.continuation.resume(returning: false) }
            }
        }
    }

    func waitFor(_ call: DelegateCall, within timeout: Duration = .seconds(30)) async -> Bool {
        await waitFor(within: timeout) { $0.contains(call) }
    }

    func received(request: Frame, from peer: NodeID, reply: @escaping PeerReply) {
        record(.request(request, peer))
        respond(request, peer, reply)
    }
    func received(message: Frame, from peer: NodeID) { record(.message(message, peer)) }
    func linkDidOpen(to peer: NodeID, protocolVersion: UInt16) { record(.linkUp(peer, protocolVersion)) }
    func linkDidClose(to peer: NodeID, reason: LinkEnd) { record(.linkDown(peer, reason)) }
    func peerProcessExited(_ peer: NodeID) { record(.processGone(peer)) }
    func handlePeerEvent(_ event: PeerEvent) { record(.event(event)) }
}
