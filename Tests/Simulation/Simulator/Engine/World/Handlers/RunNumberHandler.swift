import ApusTaskExecution

/// A handler that immediately returns the task's run number, so that tests can recognize a result from an earlier run.
struct RunNumberHandler: TaskHandler {
    static let type = "run_number"
    var taskType = Self.type

    func run(_ attempt: TaskAttempt) async throws -> [UInt8] { Array("\(attempt.token.run)".utf8) }
}
