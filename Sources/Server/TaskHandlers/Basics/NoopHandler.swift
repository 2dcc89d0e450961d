import ApusTaskExecution
import ApusTaskLedger

/// The `noop` task type, which does nothing and returns null. If the payload has `count_file`, the run is recorded (see
/// `RunRecord`).
struct NoopHandler: TaskHandler {
    let taskType = "noop"

    func run(_ attempt: TaskAttempt) async throws -> [UInt8] {
        try await RunRecord.appendIfRequested(for: attempt)
        return OrderedJSON.null.bytes
    }

    func runsInline(_ spec: TaskSpec) -> Bool { spec.payloadByteCount <= HandlerLimits.inlinePayloadBytes }
}
