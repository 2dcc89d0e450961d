import ApusPrimitives

/// Log lines that arrive after their attempt's failure was recorded. That is the normal order for a timeout, which the
/// owner records before it tells the worker to stop.
extension TaskRecord {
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
