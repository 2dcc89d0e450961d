import Synchronization

/// Limits the tasks that a worker runs while it holds a *suspect*, a task that may crash workers (`max_running`). All
/// sessions of the worker share it, because a crash ends them all.
final class RunLimit: Sendable {
    private struct Suspect {
        let maxRunning: Int
        /// Whether a node knows that the task has not started, so that another task's crash is not counted against it.
        var isReported = false
    }

    private let state = Mutex<(suspects: [String: Suspect], attemptsBySession: [ObjectIdentifier: Int])>(([:], [:]))

    /// Whether the worker holds a suspect. It then takes no further tasks.
    var isActive: Bool { state.withLock { !$0.suspects.isEmpty } }

    var hasRoom: Bool {
        state.withLock { state in
            let attempts = state.attemptsBySession.values.reduce(0, +)
            return state.suspects.values.allSatisfy { $0.isReported && attempts < $0.maxRunning }
        }
    }

    func add(_ lease: String, maxRunning: Int) {
        state.withLock { $0.suspects[lease] = Suspect(maxRunning: maxRunning) }
    }
    func remove(_ lease: String) { state.withLock { $0.suspects[lease] = nil } }
    func markReported(_ lease: String) { state.withLock { $0.suspects[lease]?.isReported = true } }
    func isReported(_ lease: String) -> Bool { state.withLock { $0.suspects[lease]?.isReported != false } }

    /// Records how many attempts a session has whose outcomes a crash would lose.
    func setAttemptCount(_ count: Int, of session: ObjectIdentifier) {
        state.withLock { $0.attemptsBySession[session] = count }
    }
}
