import ApusPrimitives

/// The log lines of failed attempts. They can arrive after the failure, which is the normal order for a timeout that the
/// owner records before it tells the worker to stop.
extension TaskRecord {
    /// A copy without any log lines.
    public var withoutLogs: TaskRecord {
        var copy = self
        if failure?.logs.isEmpty == false { copy.failure?.logs = [] }
        for index in history.steps.indices where history.steps[index].failure?.logs.isEmpty == false {
            copy.history.setLogs([], ofStepAt: index)
        }
        return copy
    }

    /// Returns nil if the attempt has not failed, or is no longer in the history.
    func failure(ofAttempt token: FencingToken) -> TaskFailure? {
        isFinalFailure(token) ? failure : history.steps.first { $0.isFailedAttempt && $0.token == token }?.failure
    }

    /// Returns whether the attempt has failed on `executor`, and has no logs yet.
    func lacksLogs(ofAttempt token: FencingToken, on executor: NodeName) -> Bool {
        if isFinalFailure(token) { return worker == executor && failure?.logs.isEmpty == true }
        return history.steps.contains {
            $0.isFailedAttempt && $0.token == token && $0.node == executor && $0.failure?.logs.isEmpty == true
        }
    }

    mutating func attachLogs(_ logs: [UInt8], toAttempt token: FencingToken) {
        if isFinalFailure(token) {
            failure?.logs = logs
        } else if let index = history.steps.firstIndex(where: { $0.isFailedAttempt && $0.token == token }) {
            history.setLogs(logs, ofStepAt: index)
            // The record repeats the run's latest error.
            if status != .failed, token.run == run, index == history.steps.lastIndex(where: \.isFailedAttempt) {
                failure?.logs = logs
            }
        }
    }

    private func isFinalFailure(_ token: FencingToken) -> Bool { status == .failed && finalToken == token }
}
