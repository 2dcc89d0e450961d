import ApusPrimitives
import ApusTaskExecution
import ApusTaskLedger
import ApusWebClient
import HTTPTypes

/// Delivers what is told of the end of a task (`TaskLedger/Callbacks`), as a message of Standard Webhooks.
///
/// POST of the message with the headers `webhook-id` (the delivery's id: the same at each repeat, and after a manual retry of
/// the delivery), `webhook-timestamp` and `webhook-signature`. As the specification advises:
///
/// - Any 2xx is a success. 410 says that nobody wants it any more: it fails for good. Everything else is tried again, also
///   what says that the request is wrong, since receivers are mended; `Retry-After` of 429, 502, 503 and 504 is kept to.
/// - Redirects are not followed: they are failures.
struct CallbackHandler: TaskHandler {
    let taskType = TaskSpec.deliveryType
    let client: OutboundHTTP
    /// Nil: this node has none, and leaves deliveries to others.
    let secrets: WebhookSecrets?

    func run(_ attempt: TaskAttempt) async throws -> [UInt8] {
        guard let secrets else {
            throw HandlerError(
                type: "no_callback_secret",
                message:
                    "\(attempt.node) has no secret for signing webhooks; start it with the same "
                    + "--webhook-secrets as the other nodes", isRetryable: true)
        }
        let members = try JSONParser.rawMembers(of: attempt.payload)
        guard let message = members["message"], let url = members["url"],
            // Dropped: the attempt fails with that.
            case .string(let text) = try JSONParser.parse(Array(url)), let address = try? WebAddress(text)
        else {
            throw HandlerError.invalidPayload(
                "the payload of a webhook task must have a \"message\" and a valid \"url\"")
        }
        let body = Array(message)
        let id = "\(attempt.id)"
        let seconds = RetryAfter.now.milliseconds / 1000
        let headers: HTTPFields = [
            .contentType: "application/json", .userAgent: "apus/1", .webhookID: id, .webhookTimestamp: "\(seconds)",
            .webhookSignature: secrets.signature(id: id, timestamp: seconds, body: body),
        ]
        let limit = Duration.milliseconds(Int64(TaskSpec.deliveryTimeout)) - .seconds(1)
        let response = try await client.send(.post, address, headers, body, within: limit)
        guard (200...299).contains(response.status) else {
            let text = String(decoding: response.body.prefix(HandlerLimits.quotedResponseBytes), as: UTF8.self)
            throw HandlerError(
                type: "http_status",
                message: "POST \(address.withoutQuery) returned HTTP \(response.status)"
                    + (text.isEmpty ? "" : ": \(text)"),
                isRetryable: response.status != 410,
                retryAfter: [429, 502, 503, 504].contains(response.status)
                    ? RetryAfter.parse(response.headers, now: RetryAfter.now) : nil)
        }
        return Array("{\"status\":\(response.status)}".utf8)
    }
}

extension HTTPField.Name {
    static let webhookID = validatedName("webhook-id")
    static let webhookTimestamp = validatedName("webhook-timestamp")
    static let webhookSignature = validatedName("webhook-signature")
    static let taskType = validatedName("Apus-Task-Type")
    static let taskLease = validatedName("Apus-Lease")
    static let awaited = validatedName("Apus-Awaited")
    static let idempotencyKey = validatedName("Idempotency-Key")
    static let fencingToken = validatedName("Apus-Fencing-Token")
    static let traceParent = validatedName("traceparent")

    /// A name that is a token, so that there always is one.
    private static func validatedName(_ name: String) -> HTTPField.Name {
        guard let field = HTTPField.Name(name) else { preconditionFailure("\(name) is not a valid header name") }
        return field
    }
}
