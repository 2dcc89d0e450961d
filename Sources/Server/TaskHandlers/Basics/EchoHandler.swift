import ApusTaskExecution
import ApusTaskLedger

/// The `echo` task type, which returns its payload unchanged. If the payload has `count_file`, the run is recorded (see
/// `RunRecord`).
struct EchoHandler: TaskHandler {
    let taskType = "echo"

    func run(_ attempt: TaskAttempt) async throws -> [UInt8] {
        try await RunRecord.appendIfRequested(for: attempt)
        return attempt.payload
    }

    func runsInline(_ spec: TaskSpec) -> Bool { spec.payloadByteCount <= HandlerLimits.inlinePayloadBytes }
}
