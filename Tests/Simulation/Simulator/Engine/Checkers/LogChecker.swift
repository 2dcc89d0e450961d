import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Checks that the log lines of a failed attempt stay with that attempt, and reach no other task.
enum LogChecker {
    private static let message = "the worker says so"

    /// Returns a failure whose only log line names the attempt.
    static func failure(of attempt: AttemptID, type: String, isRetryable: Bool) -> TaskFailure {
        TaskFailure(
            type: type, message: message, isRetryable: isRetryable, logs: logs(of: attempt.id, token: attempt.token))
    }

    private static func logs(of id: TaskID, token: FencingToken) -> [UInt8] {
        Array("[\"\(id) \(token.attempt)\"]".utf8)
    }

    /// A workflow that is adopted from an orphaned replica leaves its logs behind.
    private static func mustHaveLogs(_ failure: TaskFailure, of task: TaskSnapshot) -> Bool {
        failure.message == message && task.spec.workflow == nil
    }

    static func problem(in task: TaskSnapshot) -> String? {
        if let failure = task.failure {
            if failure.logs.isEmpty, mustHaveLogs(failure, of: task) { return "the logs of the last error are missing" }
            if !failure.logs.isEmpty, !failure.logs.dropFirst(2).starts(with: task.id.description.utf8) {
                return "it has the logs of another task"
            }
        }
        let outcomes = task.parents + task.awaited.map(\.outcome)
        return outcomes.contains { $0?.failure?.logs.isEmpty == false } ? "it has the logs of a dependency" : nil
    }

    static func problem(in diagnosis: TaskDiagnosis) -> String? {
        let failures = diagnosis.transitions.filter { $0.failure != nil }
        if failures.count(where: { $0.failure?.logs.isEmpty == false }) > Limits.historyLogs + 1 {
            return "too many attempts have logs"
        }
        for transition in failures.suffix(Limits.historyLogs) {
            guard let failure = transition.failure, let token = transition.token,
                mustHaveLogs(failure, of: diagnosis.task) || !failure.logs.isEmpty
            else { continue }
            if failure.logs != logs(of: diagnosis.task.id, token: token) { return "\(token) lacks its own logs" }
        }
        return problem(in: diagnosis.task)
    }
}
