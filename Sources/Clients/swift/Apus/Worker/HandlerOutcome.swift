import Foundation

/// The outcome of running a handler for one attempt.
enum HandlerOutcome: Sendable {
    /// The handler returned this result, encoded as JSON.
    case completed(Data)
    case failed(type: String, message: String, isRetryable: Bool, after: Duration?)
    /// The attempt was cancelled, or gave up its lease so that the task can start again.
    case released
    case suspended(Later)

    /// The size limit of a result: the 16 MiB request limit, minus space for the enclosing JSON.
    private static let maxResultBytes = (16 << 20) - 1024
    /// The maximum length of an error's type name, in bytes.
    private static let maxErrorTypeBytes = 60
    /// The maximum length of an error message, in bytes. The limit is below the 4096 bytes that a node stores. Older
    /// nodes cut off the start of a longer message, which is the part that states the cause.
    private static let maxMessageBytes = 4000
    /// The longest retry delay that a node accepts.
    private static let maxRetryDelaySeconds = 86_400.0

    /// Runs a task's handler, and converts its result or error to an outcome.
    init(running task: LeasedTask, _ context: TaskContext) async {
        do {
            let output = try await task.invocation.get()(context)
            self = .outcome(
                encodingResult: output, hasTextDates: task.hasTextDates || task.registration?.hasTextDates == true)
        } catch is CancellationError where Task.isCancelled || context.isStopping {
            self = .interruption(isAtMostOnce: task.isAtMostOnce)
        } catch let later as Later {
            self = .suspended(later)
        } catch let error as PermanentError {
            self = .failed(type: "permanent", message: error.description, isRetryable: false, after: nil)
        } catch let error as RetryAfter {
            self = .failed(type: "retry_after", message: error.description, isRetryable: true, after: error.delay)
        } catch {
            var (type, message) = ("\(Swift.type(of: error))", "\(error)")
            // Report `WaitTimedOut` under its former name, so that users' existing filters on the error type still
            // match.
            if error is WaitTimedOut { type = "StillOpen" }
            if !task.isDecodable, let error = error as? DecodingError {
                type = "invalid_payload"
                message =
                    "cannot decode the payload of task type \"\(task.taskType)\": \(error.payloadErrorDescription)"
            }
            // A payload that cannot be decoded is retryable, because a newer worker may be able to decode it.
            self = .failed(
                type: type, message: message, isRetryable: task.registration?.isFinal(error) != true, after: nil)
        }
    }

    /// The outcome of an attempt that was stopped after its handler had started.
    static func interruption(isAtMostOnce: Bool) -> HandlerOutcome {
        guard isAtMostOnce else { return .released }
        let message = "the worker interrupted this at-most-once task, so the task is not retried"
        return .failed(type: "interrupted", message: message, isRetryable: false, after: nil)
    }

    private static func outcome(encodingResult output: any Encodable & Sendable, hasTextDates: Bool) -> HandlerOutcome {
        do {
            let result = try JSON.encoder(hasTextDates: hasTextDates).encode(EncodableValue(value: output))
            guard result.count > maxResultBytes else { return .completed(result) }
            let message = "the result is \(result.count) bytes, which exceeds the limit of \(maxResultBytes)"
            return .failed(type: "result_too_large", message: message, isRetryable: false, after: nil)
        } catch EncodingError.invalidValue(let value, let context) {
            let message =
                "\(context.codingPath.pathDescription(root: "result")) is \(value), which cannot be encoded as JSON"
            return .failed(type: "result_not_json", message: message, isRetryable: false, after: nil)
        } catch {
            return .failed(type: "\(Swift.type(of: error))", message: "\(error)", isRetryable: true, after: nil)
        }
    }

    /// Encodes the outcome as the JSON that a worker reports. An error's type, message and retry delay are clamped to
    /// limits that every node accepts, so that an oversized error never makes the node reject the outcome.
    func encodedJSON(lease: String) -> Data {
        let start = Data("{\"lease\":\"\(lease)\",".utf8)
        switch self {
        case .completed(let result): return start + Data("\"result\":".utf8) + result + Data("}".utf8)
        case .released: return start + Data("\"release\":true}".utf8)
        case .suspended(let later):
            // Dropped: the encoding error, which cannot occur for strings and numbers.
            let text = (try? JSONEncoder().encode(SuspensionBody(later))) ?? Data("{}".utf8)
            return start + Data("\"wait\":".utf8) + text + Data("}".utf8)
        case .failed(let type, let message, let isRetryable, let retryAfter):
            let type = String(decoding: type.utf8.prefix(Self.maxErrorTypeBytes), as: UTF8.self)
            let error = Failure(
                type: type, message: Self.truncatedMessage(message), retryable: isRetryable,
                retryAfter: retryAfter.map { min(max($0.seconds, 0), Self.maxRetryDelaySeconds) })
            // Dropped: the encoding error, which cannot occur for strings and numbers.
            let text = (try? JSONEncoder().encode(error)) ?? Data("{}".utf8)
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

    private struct Failure: Encodable {
        var type: String
        var message: String
        var retryable: Bool
        var retryAfter: Double?

        enum CodingKeys: String, CodingKey {
            case type, message, retryable
            case retryAfter = "retry_after"
        }
    }

    /// Wraps any encodable value, including one that is not a JSON object.
    private struct EncodableValue: Encodable {
        let value: any Encodable & Sendable

        func encode(to encoder: any Encoder) throws {
            // Encode through a container, because calling the value's `encode(to:)` directly would bypass the encoder's
            // date strategy.
            var container = encoder.singleValueContainer()
            try container.encode(value)
        }
    }
}
