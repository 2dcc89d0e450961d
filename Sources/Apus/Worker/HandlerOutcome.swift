import Foundation

/// How an attempt has ended.
enum HandlerOutcome: Sendable {
    /// JSON.
    case completed(Data)
    case failed(type: String, message: String, isRetryable: Bool, after: Duration?)
    /// Nobody wanted it any more, or it is to begin anew.
    case released
    case suspended(Later)

    /// A request has room for so much, and for what stands around it.
    private static let maxResultBytes = (16 << 20) - 1024
    /// Of the name of an error.
    private static let maxErrorTypeBytes = 60
    /// Nodes keep 4096 bytes of a message, and earlier versions its end, where the cause is not.
    private static let maxMessageBytes = 4000
    /// Seconds that a node lets a failed task rest at most.
    private static let maxRetryDelaySeconds = 86_400.0

    /// Calls the handler of a task, and sees what comes of it.
    init(running task: LeasedTask, _ context: TaskContext) async {
        do {
            let output = try await task.invocation.get()(context)
            self = .encodeResult(output, hasTextDates: task.hasTextDates || task.registration?.hasTextDates == true)
        } catch is CancellationError where Task.isCancelled || context.isStopping {
            self = .released
        } catch let later as Later {
            self = .suspended(later)
        } catch let error as PermanentError {
            self = .failed(type: "permanent", message: error.description, isRetryable: false, after: nil)
        } catch let error as RetryAfter {
            self = .failed(type: "retry_after", message: error.description, isRetryable: true, after: error.delay)
        } catch {
            var (type, message) = ("\(Swift.type(of: error))", "\(error)")
            // Filters on the error type must keep matching, so this error is reported under its released name.
            if error is WaitTimedOut { type = "StillOpen" }
            if !task.isDecodable, let error = error as? DecodingError {
                type = "invalid_payload"
                message =
                    "cannot decode the payload of task type \"\(task.taskType)\": \(error.payloadErrorDescription)"
            }
            // What cannot be read may be readable for a newer worker.
            self = .failed(
                type: type, message: message, isRetryable: task.registration?.isFinal(error) != true, after: nil)
        }
    }

    private static func encodeResult(_ output: any Encodable & Sendable, hasTextDates: Bool) -> HandlerOutcome {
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

    /// As the cluster is told. The form of a failure never decides what becomes of its task: each node takes it.
    func encoded(lease: String) -> Data {
        let start = Data("{\"lease\":\"\(lease)\",".utf8)
        switch self {
        case .completed(let result): return start + Data("\"result\":".utf8) + result + Data("}".utf8)
        case .released: return start + Data("\"release\":true}".utf8)
        case .suspended(let later):
            // Dropped: strings and numbers can always be written.
            let text = (try? JSONEncoder().encode(SuspensionBody(later))) ?? Data("{}".utf8)
            return start + Data("\"wait\":".utf8) + text + Data("}".utf8)
        case .failed(let type, let message, let isRetryable, let retryAfter):
            let type = String(decoding: type.utf8.prefix(Self.maxErrorTypeBytes), as: UTF8.self)
            let error = Failure(
                type: type, message: Self.truncatedMessage(message), retryable: isRetryable,
                retryAfter: retryAfter.map { min(max($0.seconds, 0), Self.maxRetryDelaySeconds) })
            // Dropped: strings and numbers can always be written.
            let text = (try? JSONEncoder().encode(error)) ?? Data("{}".utf8)
            return start + Data("\"error\":".utf8) + text + Data("}".utf8)
        }
    }

    /// A long message loses its middle. No character is cut in two.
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

    /// Any value, also one that is no object.
    private struct EncodableValue: Encodable {
        let value: any Encodable & Sendable

        func encode(to encoder: any Encoder) throws {
            // Through a container, since a date has the form that the encoder says only there.
            var container = encoder.singleValueContainer()
            try container.encode(value)
        }
    }
}
