#if DEBUG
import ApusTaskExecution

/// The `trap` task type, which crashes its process to simulate a faulty handler in tests. It exists only in debug
/// builds, and only if enabled.
struct TrapHandler: TaskHandler {
    /// The environment variable that enables this handler.
    static let environmentVariable = "TEST_APUS_TRAP"

    let taskType = "trap"

    func run(_ attempt: TaskAttempt) async throws -> [UInt8] {
        fatalError("planted: \(String(decoding: attempt.payload, as: UTF8.self))")
    }
}
#endif
