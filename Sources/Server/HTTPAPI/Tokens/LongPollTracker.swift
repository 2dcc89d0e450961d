import ApusPrimitives
import Synchronization

/// Tracks the open long polls of each API token, limits their number, and ends them when the token expires or is
/// revoked.
final class LongPollTracker: Sendable {
    private struct Polls {
        let caller: Caller
        /// The function that ends each poll.
        var clients: [ObjectIdentifier: @Sendable () -> Void] = [:]  // Bound: `Limits.longPollsPerToken` entries.
    }

    private struct State {
        var byToken: [[UInt8]: Polls] = [:]  // Bound: at most one entry per connection.
        var isCheckRunning = false
    }

    private let state = Mutex(State())

    /// Registers a long poll, or throws if the caller's token has reached its limit.
    ///
    /// - Parameter isTokenInvalid: Returns whether a caller's token has expired or was revoked. Called periodically
    ///   while any poll is open.
    func registerPoll(
        _ id: ObjectIdentifier, of caller: Caller, end: @escaping @Sendable () -> Void,
        isTokenInvalid: @escaping @Sendable (Caller) -> Bool
    ) throws(Problem) {
        let digest = caller.token.digest
        let (hasCapacity, isFirst) = state.withLock { state -> (Bool, Bool) in
            guard state.byToken[digest]?.clients.count ?? 0 < Limits.longPollsPerToken else { return (false, false) }
            state.byToken[digest, default: Polls(caller: caller)].clients[id] = end
            defer { state.isCheckRunning = true }
            return (true, !state.isCheckRunning)
        }
        guard hasCapacity else {
            throw .rateLimited(
                "token \(caller.token.name) already has \(Limits.longPollsPerToken) long polls open on this node; try another node"
            )
        }
        if isFirst { Task.detached { await self.endPollsOfInvalidTokens(isTokenInvalid: isTokenInvalid) } }
    }

    func unregisterPoll(_ id: ObjectIdentifier, of caller: Caller) {
        let digest = caller.token.digest
        state.withLock { state in
            state.byToken[digest]?.clients[id] = nil
            if state.byToken[digest]?.clients.isEmpty == true { state.byToken[digest] = nil }
        }
    }

    /// Periodically ends the long polls whose token has expired or was revoked, so that the tasks of a worker with such
    /// a token soon go to other workers. Security does not depend on this loop, because the token is checked again
    /// before every response.
    private func endPollsOfInvalidTokens(isTokenInvalid: @Sendable (Caller) -> Bool) async {
        while true {
            // Dropped: `CancellationError`, which cannot occur here.
            try? await Task.sleep(for: Limits.longPollTokenCheckInterval)
            let callers = state.withLock { state in
                state.isCheckRunning = !state.byToken.isEmpty
                return state.byToken.values.map(\.caller)
            }
            guard !callers.isEmpty else { return }
            for caller in callers where isTokenInvalid(caller) {
                let clients = state.withLock { $0.byToken[caller.token.digest]?.clients ?? [:] }
                for end in clients.values { end() }
            }
        }
    }
}

extension Limits {
    /// The maximum number of open long polls per token on one node.
    static let longPollsPerToken = 1000
    fileprivate static let longPollTokenCheckInterval = Duration.milliseconds(250)
}
