import ApusPrimitives
import ApusTaskExecution
import ApusWebClient
import HTTPTypes

/// Sends a backup to a web server, by PUT, under the rules of the type `http` for addresses, headers and secrets.
///
/// A request's body is held in memory. So a large backup needs `{part}` in its address, and goes in parts of whole pages.
struct BackupUpload: BackupShelf {
    static let partBytes = 16 << 20
    static let wholeBytes = 256 << 20

    private let url: String
    private let headers: JSONValue
    private let attempt: TaskAttempt
    private let client: OutboundHTTP
    private let secrets: SecretFolder?
    private var body: [UInt8] = []
    private var parts = 0

    init(
        _ name: BackupName, _ fields: Fields, _ attempt: TaskAttempt, _ client: OutboundHTTP, _ secrets: SecretFolder?
    ) throws(HandlerError) {
        url = try fields.required("url", try fields.string("url")).replacing("{name}", with: name.text)
        headers = fields.value("headers") ?? .null
        self.attempt = attempt
        self.client = client
        self.secrets = secrets
        // A wrong payload is told before the cluster is gone through.
        _ = try request()
    }

    private func request() throws(HandlerError) -> (HTTPRequest, SecretMask) {
        // With zeros before them the numbers sort as texts do.
        let part = String(String(1_000_001 + parts).dropFirst())
        let payload = JSONValue.object([
            .init("url", .string(url.replacing("{part}", with: part))), .init("method", .string("PUT")),
            .init("headers", headers),
        ])
        var named = AttemptSecrets(secrets, for: attempt)
        return (try HTTPRequest(attempt, payload.bytes, &named), named.mask)
    }

    mutating func add(_ lines: [UInt8]) async throws {
        if url.contains("{part}"), body.count >= Self.partBytes { try await send() }
        guard body.count + lines.count <= Self.wholeBytes else {
            throw HandlerError(
                type: "too_large",
                message:
                    """
                    the backup is larger than \(Self.wholeBytes) bytes; add {part} to payload.url to upload it in \
                    parts
                    """,
                isRetryable: false)
        }
        body += lines
    }

    mutating func finish() async throws -> JSONValue.Member {
        try await send()
        return .init("parts", .integer(Int64(parts)))
    }

    private mutating func send() async throws {
        let (request, mask) = try request()
        var headers = request.headers
        if !headers.contains(.contentType) { headers[.contentType] = "application/x-ndjson" }
        // It would name the task, and a server could take the second part for the first one again.
        headers[.idempotencyKey] = nil
        let limit = Duration.milliseconds(Int64(attempt.spec.timeout))
        let answer = try await client.exchange(.put, request.address, headers, body, within: limit)
        guard (200...299).contains(answer.status) else {
            let said = mask.applied(to: answer.body, isCut: answer.isCut).prefix(HandlerLimits.quotedResponseBytes)
            throw HandlerError(
                type: "http_status",
                message:
                    """
                    PUT \(request.address.withoutQuery) returned HTTP \(answer.status): \
                    \(String(decoding: said, as: UTF8.self))
                    """,
                isRetryable: [408, 409, 425, 429].contains(answer.status) || answer.status >= 500)
        }
        parts += 1
        body = []
    }
}
