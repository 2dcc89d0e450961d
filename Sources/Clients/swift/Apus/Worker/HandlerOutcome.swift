import Foundation

/// A failure that the library itself causes, with the error type that the task shows.
struct AttemptFailure: Error, Codable, CustomStringConvertible {
    let type: String
    let message: String
    var isRetryable = true
    /// The name of the step, if the failure is that the name was used twice.
    var reusedName: String?

    var description: String { message }
}

/// The outcome of running a handler for one attempt.
enum HandlerOutcome: Sendable {
    /// The handler returned this result, encoded as JSON.
    case completed(Data)
    case failed(type: String, message: String, isRetryable: Bool, after: Duration?, logs: RawJSON? = nil)
    /// The attempt was cancelled, or gave up its lease so that the task can start again.
    case released
    /// Like `released`, for a prefetched task whose handler was called. A node would otherwise assume that the task had
    /// not started, and give its next attempt the same number.
    case releasedAfterStart
    case suspended(SuspensionBody)

    /// The size limit of a result: the 16 MiB request limit, minus space for the enclosing JSON.
    private static let maxResultBytes = (16 << 20) - 1024
    /// The maximum length of an error's type name, in bytes.
    private static let maxErrorTypeBytes = 60
    /// The maximum length of an error message, in bytes. The limit is below the 4096 bytes that a node stores. Older
    /// nodes cut off the start of a longer message, which is the part that states the cause.
    private static let maxMessageBytes = 4000
    /// The longest retry delay that a node accepts.
    private static let maxRetryDelaySeconds = 86_400.0

    /// The name of the outcome in metrics.
    var kind: String {
        switch self {
        case .completed: "result"
        case .failed: "error"
        case .released, .releasedAfterStart: "release"
        case .suspended: "wait"
        }
    }

    /// Converts the error that ended an attempt.
    ///
    /// - Parameter isFinal: The task type's rule for errors that are not retried.
    init(_ error: any Error, isFinal: ((any Error) -> Bool)?) {
        var (type, message, isRetryable) = ("\(Swift.type(of: error))", "\(error)", true)
        var delay: Duration?
        switch error {
        case let suspension as SuspensionBody:
            self = .suspended(suspension)
            return
        case is PermanentError: (type, isRetryable) = ("permanent", false)
        case let error as RetryAfter: (type, delay) = ("retry_after", error.delay)
        case let error as AttemptFailure: (type, isRetryable) = (error.type, error.isRetryable)
        case let error as StepFailed: (type, isRetryable) = (error.type, !error.isFinal && isFinal?(error) != true)
        case is Undecodable: type = "undecodable"
        default:
            // Report `WaitTimedOut` under its former name, so that users' existing filters on the error type still match.
            if error is WaitTimedOut { type = "StillOpen" }
            isRetryable = isFinal?(error) != true
        }
        self = .failed(type: type, message: message, isRetryable: isRetryable, after: delay)
    }

    var isFinalFailure: Bool { if case .failed(_, _, isRetryable: false, _, _) = self { true } else { false } }

    /// The outcome of an attempt that was stopped after its handler had started.
    static func interruption(of leased: GrantedLease) -> HandlerOutcome {
        guard leased.task.isAtMostOnce else {
            // A node that runs version 1.3 sends no delivery mode, and rejects the field `started`.
            return leased.isPrefetched && leased.task.delivery != nil ? .releasedAfterStart : .released
        }
        let message = "the worker interrupted this at-most-once task, so the task is not retried"
        return .failed(type: "interrupted", message: message, isRetryable: false, after: nil)
    }

    /// Converts the result of a handler.
    ///
    /// - Parameter applyCodec: Converts the result's JSON to the JSON that is stored.
    static func completion(with output: some Encodable, hasTextDates: Bool, applyCodec: (Data) throws -> Data) throws
        -> HandlerOutcome
    {
        do {
            let result = try applyCodec(JSON.encode(output, hasTextDates: hasTextDates))
            guard result.count > maxResultBytes else { return .completed(result) }
            let message = "the result is \(result.count) bytes, which exceeds the limit of \(maxResultBytes)"
            return .failed(type: "result_too_large", message: message, isRetryable: false, after: nil)
        } catch EncodingError.invalidValue(let value, let context) {
            let message =
                "\(context.codingPath.pathDescription(root: "result")) is \(value), which cannot be encoded as JSON"
            return .failed(type: "result_not_json", message: message, isRetryable: false, after: nil)
        }
    }

    /// Encodes the outcome as the JSON that a worker reports. An error's type, message and retry delay are clamped to
    /// limits that every node accepts, so that an oversized error never makes the node reject the outcome.
    func encodedJSON(lease: String) -> Data {
        let start = Data("{\"lease\":\"\(lease)\",".utf8)
        switch self {
        case .completed(let result): return start + Data("\"result\":".utf8) + result + Data("}".utf8)
        case .released: return start + Data("\"release\":true}".utf8)
        case .releasedAfterStart: return start + Data("\"release\":true,\"started\":true}".utf8)
        case .suspended(let suspension):
            // Dropped: the encoding error, which cannot occur for strings and numbers.
            let text = (try? JSON.encode(suspension)) ?? Data("{}".utf8)
            return start + Data("\"wait\":".utf8) + text + Data("}".utf8)
        case .failed(let type, let message, let isRetryable, let retryAfter, let logs):
            let type = String(decoding: type.utf8.prefix(Self.maxErrorTypeBytes), as: UTF8.self)
            let error = OutcomeBody.Failure(
                type: type, message: Self.truncatedMessage(message), retryable: isRetryable,
                retryAfter: retryAfter.map { min(max($0.seconds, 0), Self.maxRetryDelaySeconds) }, logs: logs)
            // Dropped: the encoding error, which cannot occur for strings and numbers.
            let text = (try? JSON.encode(error)) ?? Data("{}".utf8)
            return start + Data("\"error\":".utf8) + text + Data("}".utf8)
        }
    }

    /// Shortens a long message by removing its middle, without splitting a UTF-8 sequence.
    private static func truncatedMessage(_ message: String) -> String {
        guard message.utf8.count > maxMessageBytes else { return message }
        var start = message.utf8.prefix(maxMessageBytes / 2)
        while String(start) == nil { start = start.dropLast() }
        let end = message.utf8.suffix(maxMessageBytes / 2).drop(while: UTF8.isContinuation)
        return String(decoding: start, as: UTF8.self) + " ...\n... " + String(decoding: end, as: UTF8.self)
    }
}
