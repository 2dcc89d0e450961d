import ApusPrimitives
import ApusTaskExecution

/// The `email` task type, also named `send_email`, which sends a message through the node's mail server. Without a mail
/// server, it writes the message to `outbox/<task id>.eml` in the work directory.
///
///     {"to": ["Ann <ann@example.com>"], "from": "shop@example.com", "subject": "Your order",
///      "text": "...", "html": "...",
///      "attachments": [{"filename": "bill.pdf", "content_type": "application/pdf", "content_base64": "..."}]}
///
/// - `to`, `cc`, `bcc`, `reply_to`: An address or an array of addresses (see `Mailbox`). At least one recipient is
///   required.
/// - `from`: The sender, which defaults to `apus@localhost`.
/// - `subject`, `text` (or `body`), `html`: Optional strings.
/// - `attachments`: An attachment can use the `file_id` of a file stored in the cluster, whose name and content type
///   are then the defaults.
/// - `headers`: An object of additional headers, such as `X-Campaign`. With a mail server, a value may be `{"secret":
///   NAME}`.
///
/// An outbox file is suitable for a mail server's pickup directory: the delivering program reads the recipients from
/// the headers and removes `Bcc`, as `sendmail -t` does. The file is written atomically, and another attempt replaces
/// it with identical bytes. The result is `{"message_id", "path", "bytes"}` for the outbox, and `{"message_id",
/// "server", "recipients", "bytes"}` for a sent message.
///
/// A message sent to a server has no `Bcc` header. If a message is sent twice because the confirmation was lost, both
/// copies have the same `Message-ID`.
struct EmailHandler: TaskHandler {
    var taskType = "email"
    /// The SMTP server. If nil, messages are written to the outbox directory.
    var server: MailServer?
    var secrets: SecretDirectory?

    func run(_ attempt: TaskAttempt) async throws -> [UInt8] {
        let json = try await OffloadPool.shared.run { _ in try JSONParser.parse(attempt.payload) }
        let files = try await fetchAttachments(of: json, attempt: attempt)
        guard let server else { return try await writeToOutbox(payload: json, attachedFiles: files, attempt: attempt) }
        let (payload, id, message, mask) = try await OffloadPool.shared.run { [secrets] _ in
            var attemptSecrets = AttemptSecrets(secrets, for: attempt)
            let payload = try EmailPayload(json, files: files) { value, location throws(HandlerError) in
                try attemptSecrets.resolveSecret(value, atPayloadPath: location, for: .email)
            }
            var withoutBcc = payload
            withoutBcc.bcc = []
            let writer = MessageWriter(payload: withoutBcc, task: attempt.id)
            return (
                payload, writer.messageID, try Self.requireWithinSizeLimit(writer.encodeMessage()), attemptSecrets.mask
            )
        }
        try await mask.maskingErrors { try await server.send(message, toRecipientsOf: payload) }
        let recipients = payload.to.count + payload.cc.count + payload.bcc.count
        return OrderedJSON.object([
            .init("message_id", .string(id)), .init("server", .string(server.description)),
            .init("recipients", .integer(Int64(recipients))), .init("bytes", .integer(Int64(message.count))),
        ]).bytes
    }

    /// Fetches the attached cluster files. Throws as soon as their total size exceeds the message size limit.
    private func fetchAttachments(of payload: OrderedJSON, attempt: TaskAttempt) async throws -> [TaskID: StoredFile] {
        var files: [TaskID: StoredFile] = [:]
        var bytes = 0
        for id in EmailPayload.attachedFileIDs(in: payload) {
            if files[id] == nil { files[id] = try await attempt.requireCluster().fetchFile(id) }
            bytes += files[id]?.bytes.count ?? 0
            guard bytes <= HandlerLimits.messageBytes else {
                throw HandlerError(
                    type: "too_large",
                    message: "the attachments exceed the message size limit of \(HandlerLimits.messageBytes) bytes",
                    isRetryable: false)
            }
        }
        return files
    }

    private static func requireWithinSizeLimit(_ message: [UInt8]) throws(HandlerError) -> [UInt8] {
        guard message.count <= HandlerLimits.messageBytes else {
            throw HandlerError(
                type: "too_large",
                message:
                    "the message is \(message.count) bytes, which exceeds the limit of \(HandlerLimits.messageBytes)",
                isRetryable: false)
        }
        return message
    }

    private func writeToOutbox(
        payload json: OrderedJSON, attachedFiles files: [TaskID: StoredFile], attempt: TaskAttempt
    ) async throws
        -> [UInt8]
    {
        try await OffloadPool.shared.run { flag in
            let payload = try EmailPayload(json, files: files) { _, location throws(HandlerError) in
                throw HandlerError(
                    type: "no_mail_server",
                    message:
                        """
                        \(location): secrets cannot be used in email on \(attempt.node), because without --smtp it \
                        writes messages to an unencrypted outbox directory
                        """,
                    isRetryable: true)
            }
            let writer = MessageWriter(payload: payload, task: attempt.id)
            let message = try Self.requireWithinSizeLimit(writer.encodeMessage())
            try flag.throwIfCancelled()
            let path = "outbox/\(attempt.id).eml"
            try WorkDirectory(attempt.workDirectory).write(message, to: path, for: attempt)
            return OrderedJSON.object([
                .init("message_id", .string(writer.messageID)),
                .init("path", .string(path)),
                .init("bytes", .integer(Int64(message.count))),
            ]).bytes
        }
    }
}
