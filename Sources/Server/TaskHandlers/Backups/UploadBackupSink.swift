import ApusTaskExecution
import ApusWebClient
import HTTPTypes

/// Uploads a backup to a web server with PUT, under the same rules for addresses, headers and secrets as the `http`
/// task type.
///
/// A request body is held in memory, so a large backup needs `{part}` in its URL. It is then uploaded in parts that
/// consist of whole pages.
struct UploadBackupSink: BackupSink {
    static let partBytes = 16 << 20
    static let maxBodyBytes = 256 << 20

    private let url: String
    private let headers: OrderedJSON
    private let attempt: TaskAttempt
    private let client: OutboundHTTP
    private let secrets: SecretDirectory?
    private var body: [UInt8] = []
    private var parts = 0

    init(
        _ name: BackupName, _ fields: Fields, _ attempt: TaskAttempt, _ client: OutboundHTTP,
        _ secrets: SecretDirectory?
    ) throws(HandlerError) {
        url = try fields.requireValue("url", try fields.string("url")).replacing("{name}", with: name.text)
        headers = fields.value("headers") ?? .null
        self.attempt = attempt
        self.client = client
        self.secrets = secrets
        // Build a request now to validate the payload before the rest of the backup is exported.
        _ = try makeRequest()
    }

    private func makeRequest() throws(HandlerError) -> (HTTPRequest, SecretMask) {
        // Pad the part number with zeros, so that the names sort in numeric order.
        let part = String(String(1_000_001 + parts).dropFirst())
        let payload = OrderedJSON.object([
            .init("url", .string(url.replacing("{part}", with: part))), .init("method", .string("PUT")),
            .init("headers", headers),
        ])
        var attemptSecrets = AttemptSecrets(secrets, for: attempt)
        return (try HTTPRequest(attempt, payload.bytes, &attemptSecrets), attemptSecrets.mask)
    }

    mutating func appendLines(_ lines: [UInt8]) async throws {
        if url.contains("{part}"), body.count >= Self.partBytes { try await uploadPart() }
        guard body.count + lines.count <= Self.maxBodyBytes else {
            throw HandlerError(
                type: "too_large",
                message:
                    """
                    the backup is larger than \(Self.maxBodyBytes) bytes; add {part} to payload.url to upload it in \
                    parts
                    """,
                isRetryable: false)
        }
        body += lines
    }

    mutating func finishAndDescribeLocation() async throws -> OrderedJSON.Member {
        try await uploadPart()
        return .init("parts", .integer(Int64(parts)))
    }

    private mutating func uploadPart() async throws {
        let (request, mask) = try makeRequest()
        var headers = request.headers
        if !headers.contains(.contentType) { headers[.contentType] = "application/x-ndjson" }
        // Remove the idempotency key header. Its value is the task's ID, which is the same for every part, so a server
        // could mistake the second part for a retry of the first.
        headers[.idempotencyKey] = nil
        let response = try await client.send(.put, request.address, headers, body, withinTimeoutOf: attempt.spec)
        guard (200...299).contains(response.status) else {
            let excerpt = mask.applied(to: response.body, isTruncated: response.isTruncated).prefix(
                HandlerLimits.quotedResponseBytes)
            throw HandlerError(
                type: "http_status",
                message:
                    """
                    PUT \(request.address.withoutQuery) returned HTTP \(response.status): \
                    \(String(decoding: excerpt, as: UTF8.self))
                    """,
                isRetryable: [408, 409, 425, 429].contains(response.status) || response.status >= 500)
        }
        parts += 1
        body = []
    }
}
