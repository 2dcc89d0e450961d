import ApusTaskExecution

/// Completes at once with the number of the task's run, so that a result from an earlier run can be recognized.
struct RunNumberHandler: TaskHandler {
    static let type = "run_number"
    let taskType = Self.type

    func run(_ attempt: TaskAttempt) async throws -> [UInt8] { Array("\(attempt.token.run)".utf8) }
}
