import ApusPrimitives
import ApusWebServer
import Synchronization

/// The requests of each token that wait for news: how many there are, and that they end when their token does.
final class LongPollTracker: Sendable {
    private struct Polls {
        let caller: Caller
        var clients: [ObjectIdentifier: ClientPresence] = [:]  // Bound: `Limits.longPollsOfToken`.
    }

    private struct State {
        var byToken: [[UInt8]: Polls] = [:]  // Bound: connections.
        var isCheckRunning = false
    }

    private let state = Mutex(State())

    /// - Parameter hasEnded: whether a token holds no more; asked now and then while anybody waits.
    func registerPoll(
        _ client: ClientPresence, of caller: Caller, isTokenInvalid: @escaping @Sendable (Caller) -> Bool
    ) throws(Problem) {
        let digest = caller.token.digest
        let (hasCapacity, isFirst) = state.withLock { state -> (Bool, Bool) in
            guard state.byToken[digest]?.clients.count ?? 0 < Limits.longPollsPerToken else { return (false, false) }
            state.byToken[digest, default: Polls(caller: caller)].clients[ObjectIdentifier(client)] = client
            defer { state.isCheckRunning = true }
            return (true, !state.isCheckRunning)
        }
        guard hasCapacity else {
            throw .rateLimited(
                "token \(caller.token.name) already has \(Limits.longPollsPerToken) long polls open on this node; try another node"
            )
        }
        if isFirst { Task.detached { await self.dismissPollsOfInvalidTokens(isTokenInvalid) } }
    }

    func unregisterPoll(_ client: ClientPresence, of caller: Caller) {
        let digest = caller.token.digest
        state.withLock { state in
            state.byToken[digest]?.clients[ObjectIdentifier(client)] = nil
            if state.byToken[digest]?.clients.isEmpty == true { state.byToken[digest] = nil }
        }
    }

    /// Safety does not rest on this, since each answer is checked. It lets a worker's tasks go to others soon.
    private func dismissPollsOfInvalidTokens(_ isTokenInvalid: @Sendable (Caller) -> Bool) async {
        while true {
            try? await Task.sleep(for: Limits.longPollTokenCheckInterval)  // Dropped: nobody cancels it.
            let callers = state.withLock { state in
                state.isCheckRunning = !state.byToken.isEmpty
                return state.byToken.values.map(\.caller)
            }
            guard !callers.isEmpty else { return }
            for caller in callers where isTokenInvalid(caller) {
                let clients = state.withLock { $0.byToken[caller.token.digest]?.clients ?? [:] }
                for client in clients.values { client.stopWaiting() }
            }
        }
    }
}

extension Limits {
    /// Requests of one token that wait at one node.
    static let longPollsPerToken = 1000
    fileprivate static let longPollTokenCheckInterval = Duration.milliseconds(250)
}
