import ApusPrimitives
import ApusTaskExecution
import Foundation

/// The decoded and validated payload of an `email` task. `EmailHandler` documents its fields.
struct EmailPayload: Sendable {
    struct Attachment: Sendable {
        var filename: String
        /// The media type as lowercase `type/subtype`.
        var contentType: String
        var content: [UInt8]
    }

    struct Header: Sendable {
        var name: String
        var value: String
    }

    var from: Mailbox
    var to: [Mailbox]
    var cc: [Mailbox]
    var bcc: [Mailbox]
    var replyTo: [Mailbox]
    var subject: String
    var text: String?
    var html: String?
    var attachments: [Attachment]
    var headers: [Header]

    /// A function that returns the secret for a reference such as `{"secret": NAME}` in an email header. Its arguments
    /// are the reference and the reference's location in the payload.
    typealias SecretResolver = (OrderedJSON, String) throws(HandlerError) -> String

    /// Decodes and validates an email payload.
    ///
    /// - Parameter files: The contents of the cluster files whose IDs `attachedFileIDs(in:)` returns for this payload.
    init(_ payload: OrderedJSON, files: [TaskID: StoredFile], resolveSecret: SecretResolver) throws(HandlerError) {
        let fields = try Fields(
            payload, at: "payload",
            known: [
                "to", "cc", "bcc", "from", "reply_to", "subject", "text", "body", "html", "attachments", "headers",
            ])
        to = try Self.parseMailboxes(inField: "to", of: fields)
        cc = try Self.parseMailboxes(inField: "cc", of: fields)
        bcc = try Self.parseMailboxes(inField: "bcc", of: fields)
        let count = to.count + cc.count + bcc.count
        guard count > 0 else { throw fields.fieldError("to", "is required unless cc or bcc is set") }
        guard count <= HandlerLimits.recipients else {
            throw .invalidPayload("payload has \(count) recipients, but the limit is \(HandlerLimits.recipients)")
        }
        from = try Mailbox(try fields.string("from") ?? "apus@localhost", at: "payload.from")
        replyTo = try Self.parseMailboxes(inField: "reply_to", of: fields)
        subject = try fields.string("subject") ?? ""
        try Self.validateHeaderValue(subject, errorLocation: "payload.subject")
        guard fields.value("text") == nil || fields.value("body") == nil else {
            throw fields.fieldError("body", "is an alias for text; specify only one of them")
        }
        text = try fields.string(fields.value("body") == nil ? "text" : "body")
        html = try fields.string("html")
        attachments = []
        for (index, value) in try fields.array("attachments", upTo: HandlerLimits.attachments).enumerated() {
            attachments.append(
                try Self.parseAttachment(value, storedFiles: files, errorLocation: "payload.attachments[\(index)]"))
        }
        headers = try Self.parseHeaders(fields, resolveSecret)
    }

    private static func parseMailboxes(inField name: String, of fields: Fields) throws(HandlerError) -> [Mailbox] {
        if case .string(let text) = fields.value(name) {
            return try Mailbox.parseList(text, errorLocation: "\(fields.location).\(name)")
        }
        var mailboxes: [Mailbox] = []
        for (index, text) in try fields.strings(name, upTo: HandlerLimits.recipients).enumerated() {
            mailboxes += try Mailbox.parseList(text, errorLocation: "\(fields.location).\(name)[\(index)]")
        }
        return mailboxes
    }

    /// Throws if a header value is too long or contains control characters, which could inject another header.
    private static func validateHeaderValue(_ value: String, errorLocation location: String) throws(HandlerError) {
        guard value.utf8.count <= HandlerLimits.headerBytes else {
            throw .invalidPayload("\(location) is longer than \(HandlerLimits.headerBytes) bytes")
        }
        guard !value.unicodeScalars.contains(where: { $0.properties.generalCategory == .control }) else {
            throw .invalidPayload("\(location) contains a control character, such as a line break")
        }
    }

    /// Returns the IDs of the cluster files that a payload attaches. Ignores invalid fields, which `init` reports
    /// later.
    static func attachedFileIDs(in payload: OrderedJSON) -> [TaskID] {
        func member(_ name: String, of value: OrderedJSON) -> OrderedJSON? {
            guard case .object(let members) = value else { return nil }
            return members.first { $0.name == name }?.value
        }
        guard case .array(let attachments)? = member("attachments", of: payload) else { return [] }
        return attachments.prefix(HandlerLimits.attachments).compactMap { attachment in
            guard case .string(let text)? = member("file_id", of: attachment) else { return nil }
            return TaskID(text)
        }
    }

    private static func parseAttachment(
        _ value: OrderedJSON, storedFiles files: [TaskID: StoredFile], errorLocation location: String
    ) throws(HandlerError) -> Attachment {
        let fields = try Fields(value, at: location, known: ["filename", "content_type", "content_base64", "file_id"])
        let file = try fields.fileID().flatMap { files[$0] }
        let filename = try fields.requireValue("filename", try fields.string("filename") ?? file?.name)
        try validateHeaderValue(filename, errorLocation: "\(location).filename")
        guard (1...HandlerLimits.displayNameBytes).contains(filename.utf8.count), filename != ".", filename != "..",
            !filename.contains("/"), !filename.contains("\\")
        else {
            throw fields.fieldError(
                "filename", "must be 1 to \(HandlerLimits.displayNameBytes) bytes long and must not contain / or \\")
        }
        // Derive the default content type from the stored file. Strip parameters such as `; charset=utf-8`, and use
        // `application/octet-stream` if the type is not allowed for a single MIME part.
        let storedType = file.map { $0.contentType.prefix { $0 != ";" && $0 != " " }.lowercased() }
        let fallback = storedType.flatMap { isSinglePartType($0) ? $0 : nil } ?? "application/octet-stream"
        let contentType = try fields.string("content_type")?.lowercased() ?? fallback
        guard isSinglePartType(contentType) else {
            throw fields.fieldError(
                "content_type",
                "is \"\(contentType.prefix(100))\", expected a non-multipart media type such as image/png")
        }
        if let file {
            guard fields.value("content_base64") == nil else {
                throw fields.fieldError("file_id", "cannot be combined with \"content_base64\"")
            }
            return Attachment(filename: filename, contentType: contentType, content: file.bytes)
        }
        let base64 = try fields.requireValue("content_base64", try fields.string("content_base64"))
        guard let content = Data(base64Encoded: base64) else {
            throw fields.fieldError(
                "content_base64", "is not valid base64 (RFC 4648, with padding and without line breaks)")
        }
        return Attachment(filename: filename, contentType: contentType, content: Array(content))
    }

    private static func isSinglePartType(_ contentType: String) -> Bool {
        let parts = contentType.split(separator: "/", omittingEmptySubsequences: false)
        let isToken = { (part: Substring) in
            !part.isEmpty && part.utf8.count <= 63
                && part.utf8.allSatisfy { Mailbox.isAtomCharacter($0) || $0 == UInt8(ascii: ".") }
        }
        return parts.count == 2 && parts.allSatisfy(isToken) && parts[0] != "multipart" && parts[0] != "message"
    }

    private static func parseHeaders(_ fields: Fields, _ resolveSecret: SecretResolver) throws(HandlerError) -> [Header]
    {
        guard let value = fields.value("headers") else { return [] }
        guard case .object(let members) = value else {
            throw fields.fieldError("headers", "is \(value.kind), expected an object of strings")
        }
        guard members.count <= HandlerLimits.customHeaders else {
            throw fields.fieldError("headers", "has more than \(HandlerLimits.customHeaders) fields")
        }
        var headers: [Header] = []
        for member in members {
            let location = "payload.headers.\(member.name.prefix(100))"
            let letters = member.name.utf8.allSatisfy { (0x21...0x7E).contains($0) && $0 != UInt8(ascii: ":") }
            guard letters, (1...60).contains(member.name.utf8.count) else {
                throw .invalidPayload(
                    "\(location): a header name must be 1 to 60 printable ASCII characters without spaces or colons")
            }
            let name = member.name.lowercased()
            guard !reserved.contains(name), !name.hasPrefix("content-"), !name.hasPrefix("resent-") else {
                throw .invalidPayload("\(location) is a reserved header and cannot be set")
            }
            let text: String
            switch member.value {
            case .string(let literal): text = literal
            case .object: text = try resolveSecret(member.value, location)
            default: throw .invalidPayload("\(location) is \(member.value.kind), expected a string")
            }
            try validateHeaderValue(text, errorLocation: location)
            headers.append(Header(name: member.name, value: text))
        }
        return headers
    }

    /// The email headers that a payload cannot set as custom headers, because they have a structured format or affect
    /// delivery.
    private static let reserved: Set<String> = [
        "from", "sender", "to", "cc", "bcc", "reply-to", "subject", "date", "message-id", "mime-version", "received",
        "return-path",
    ]
}
