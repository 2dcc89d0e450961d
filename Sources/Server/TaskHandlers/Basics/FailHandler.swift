import ApusPrimitives
import ApusTaskExecution

/// The `fail` task type, which fails on purpose to test retries and dead letters. The payload's optional fields are
/// `message`, `retryable`, `times`, `retry_after` (in seconds) and `count_file` (see `RunRecord`).
///
/// With `times`, only that many attempts fail, and later ones return `{"attempt": n}`. The attempt number counts the
/// attempts of the task's current run that its owner knows of, including interrupted ones, and restarts after a manual
/// retry. It may also restart after a failover, so more attempts than requested can fail.
struct FailHandler: TaskHandler {
    let taskType = "fail"

    func run(_ attempt: TaskAttempt) async throws -> [UInt8] {
        let payload = try JSONParser.parse(attempt.payload)
        let fields = try Fields(
            payload == .null ? .object([]) : payload, at: "payload",
            known: ["message", "retryable", "times", "retry_after", RunRecord.fieldName])
        let message = try fields.string("message") ?? "failed on purpose"
        guard message.utf8.count <= Limits.errorBytes else {
            throw fields.fieldError("message", "is longer than \(Limits.errorBytes) bytes")
        }
        let isRetryable = try fields.boolean("retryable") ?? true
        let times = try fields.integer("times", in: 0...HandlerLimits.failures)
        let retryAfterSeconds = try fields.number("retry_after", in: 0...Double(Limits.retryAfterMilliseconds) / 1000)
        try await RunRecord.append(for: attempt, toFile: try fields.string(RunRecord.fieldName))
        if let times, Int(attempt.number) > times {
            return OrderedJSON.object([.init("attempt", .integer(Int64(attempt.number)))]).bytes
        }
        throw HandlerError(
            type: "asked_to_fail", message: message, isRetryable: isRetryable,
            retryAfter: retryAfterSeconds.map { .milliseconds(Int64(($0 * 1000).rounded())) })
    }
}
