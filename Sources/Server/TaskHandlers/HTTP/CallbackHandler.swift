import ApusPrimitives
import ApusTaskExecution
import ApusTaskLedger
import ApusWebClient
import HTTPTypes

/// Delivers the callback for a finished task as a Standard Webhooks message.
///
/// The message is sent with POST and the headers `webhook-id`, `webhook-timestamp` and `webhook-signature`.
/// `webhook-id` is the delivery's ID, which stays the same across automatic and manual retries. As the specification
/// recommends:
///
/// - Any 2xx status is a success, and 410 is a permanent failure. Every other status is retried, including client
///   errors, because the receiver may be fixed. `Retry-After` is honored for 429, 502, 503 and 504.
/// - Redirects are not followed, and count as failures.
struct CallbackHandler: TaskHandler {
    let taskType = TaskSpec.deliveryType
    let client: OutboundHTTP
    /// The signing secrets. If nil, attempts on this node fail and are retried, possibly on another node.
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
            // Dropped: a URL parsing error; the attempt fails with an invalid-payload error instead.
            case .string(let text) = try JSONParser.parse(Array(url)), let address = try? WebAddress(text)
        else {
            throw HandlerError.invalidPayload(
                "the payload of a webhook task must have a \"message\" and a valid \"url\"")
        }
        let body = Array(message)
        let id = "\(attempt.id)"
        let seconds = RetryAfterHeader.now.milliseconds / 1000
        let headers: HTTPFields = [
            .contentType: "application/json", .userAgent: "apus/1", .webhookID: id, .webhookTimestamp: "\(seconds)",
            .webhookSignature: secrets.signatureHeader(messageID: id, unixSeconds: seconds, body: body),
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
                    ? RetryAfterHeader.parseDelay(from: response.headers, now: RetryAfterHeader.now) : nil)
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

    /// Creates a header name from a constant, and traps if the name is invalid.
    private static func validatedName(_ name: String) -> HTTPField.Name {
        guard let field = HTTPField.Name(name) else { preconditionFailure("\(name) is not a valid header name") }
        return field
    }
}
