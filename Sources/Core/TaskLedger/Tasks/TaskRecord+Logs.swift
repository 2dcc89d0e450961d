import ApusPrimitives

/// The log lines of failed attempts. They can arrive after the failure, which is the normal order for a timeout that the
/// owner records before it tells the worker to stop.
extension TaskRecord {
    /// A copy without any log lines.
    public var withoutLogs: TaskRecord {
        var copy = self
        if failure?.logs.isEmpty == false { copy.failure?.logs = [] }
        for index in history.entries.indices where history.entries[index].failure?.logs.isEmpty == false {
            copy.history.setLogs([], ofEntryAt: index)
        }
        return copy
    }

    /// Returns nil if the attempt has not failed, or is no longer in the history.
    func failure(ofAttempt token: FencingToken) -> TaskFailure? {
        isFinalFailure(token) ? failure : history.entries.first { $0.isFailedAttempt && $0.token == token }?.failure
    }

    /// Returns whether the attempt has failed on `executor`, and has no logs yet.
    func lacksLogs(ofAttempt token: FencingToken, on executor: NodeName) -> Bool {
        if isFinalFailure(token) { return worker == executor && failure?.logs.isEmpty == true }
        return history.entries.contains {
            $0.isFailedAttempt && $0.token == token && $0.node == executor && $0.failure?.logs.isEmpty == true
        }
    }

    mutating func attachLogs(_ logs: [UInt8], toAttempt token: FencingToken) {
        if isFinalFailure(token) {
            failure?.logs = logs
        } else if let index = history.entries.firstIndex(where: { $0.isFailedAttempt && $0.token == token }) {
            history.setLogs(logs, ofEntryAt: index)
            // The record repeats the run's latest error.
            if status != .failed, token.run == run, index == history.entries.lastIndex(where: \.isFailedAttempt) {
                failure?.logs = logs
            }
        }
    }

    private func isFinalFailure(_ token: FencingToken) -> Bool { status == .failed && finalToken == token }
}
