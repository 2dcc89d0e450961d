#if DEBUG
import ApusTaskExecution

/// `trap`, for tests: ends the process that runs it, as a fault in a handler does. Only a debug build has it, and only if it is asked for.
struct TrapHandler: TaskHandler {
    /// A variable of the environment.
    static let environmentVariable = "TEST_APUS_TRAP"

    let taskType = "trap"

    func run(_ attempt: TaskAttempt) async throws -> [UInt8] {
        fatalError("planted: \(String(decoding: attempt.payload, as: UTF8.self))")
    }
}
#endif
