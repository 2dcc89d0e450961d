import ApusPrimitives
import Foundation

/// Encodes one email message (RFC 5322 with MIME).
///
/// The output depends only on the payload and the task ID, so every attempt produces the same bytes: the date, the
/// message ID and the boundaries are all derived from the task ID. Boundaries contain `=_`, which cannot occur in
/// base64 or quoted-printable. Plain text that contains it is encoded, so no content line can match a boundary.
struct MessageWriter {
    let payload: EmailPayload
    let task: TaskID

    var messageID: String { "<\(task)@\(payload.from.domain)>" }

    func encodeMessage() -> [UInt8] {
        var headers = "Date: \(Self.formatDate(task.createdAt))\r\n"
        headers += HeaderEncoding.mailboxListHeader("From", [payload.from])
        for (name, list) in [
            ("Reply-To", payload.replyTo), ("To", payload.to), ("Cc", payload.cc), ("Bcc", payload.bcc),
        ] where !list.isEmpty {
            headers += HeaderEncoding.mailboxListHeader(name, list)
        }
        // Fold the header if a long domain does not fit on the first line.
        headers += "Message-ID:\(messageID.utf8.count > 65 ? "\r\n" : "") \(messageID)\r\n"
        if !payload.subject.isEmpty { headers += HeaderEncoding.unstructuredHeader("Subject", payload.subject) }
        for header in payload.headers { headers += HeaderEncoding.unstructuredHeader(header.name, header.value) }
        headers += "MIME-Version: 1.0\r\n"

        var content = body
        if !payload.attachments.isEmpty {
            content = encodeMultipart(
                mimeSubtype: "mixed", parts: [content] + payload.attachments.map(encodeAttachmentPart))
        }
        return Array((headers + content).utf8)
    }

    /// The MIME body: a single text or HTML part, or both as alternatives with the preferred HTML part last.
    private var body: String {
        switch (payload.text, payload.html) {
        case (let text?, let html?):
            encodeMultipart(
                mimeSubtype: "alternative",
                parts: [
                    encodeTextPart(mimeSubtype: "plain", text: text), encodeTextPart(mimeSubtype: "html", text: html),
                ])
        case (nil, let html?): encodeTextPart(mimeSubtype: "html", text: html)
        case (let text, nil): encodeTextPart(mimeSubtype: "plain", text: text ?? "")
        }
    }

    private func encodeTextPart(mimeSubtype subtype: String, text: String) -> String {
        var (encoding, lines) = BodyEncoding.encodeText(text)
        if encoding == "7bit", lines.contains("=_") {
            (encoding, lines) = ("base64", BodyEncoding.base64Lines(of: Array(lines.utf8)))
        }
        return "Content-Type: text/\(subtype); charset=utf-8\r\nContent-Transfer-Encoding: \(encoding)\r\n\r\n\(lines)"
    }

    private func encodeAttachmentPart(_ attachment: EmailPayload.Attachment) -> String {
        "Content-Type: \(attachment.contentType)\(HeaderEncoding.encodedParameter("name", attachment.filename))\r\n"
            + "Content-Disposition: attachment\(HeaderEncoding.encodedParameter("filename", attachment.filename))\r\n"
            + "Content-Transfer-Encoding: base64\r\n\r\n"
            + BodyEncoding.base64Lines(of: attachment.content)
    }

    private func encodeMultipart(mimeSubtype subtype: String, parts: [String]) -> String {
        let boundary = "=_\(subtype)_\(task)"
        let delimited = parts.map { "--\(boundary)\r\n\($0)\r\n" }.joined()
        return "Content-Type: multipart/\(subtype);\r\n boundary=\"\(boundary)\"\r\n\r\n\(delimited)--\(boundary)--\r\n"
    }

    /// Formats a timestamp as an RFC 5322 date, such as `Thu, 01 Jan 1970 00:00:00 +0000`.
    static func formatDate(_ timestamp: Timestamp) -> String {
        var seconds = time_t(timestamp.milliseconds / 1000)
        var parts = tm()
        gmtime_r(&seconds, &parts)
        let days = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"]
        let months = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"]
        func twoDigits(_ value: Int32) -> String { (value < 10 ? "0" : "") + String(value) }
        return
            "\(days[Int(parts.tm_wday)]), \(twoDigits(parts.tm_mday)) \(months[Int(parts.tm_mon)]) \(1900 + parts.tm_year) "
            + "\(twoDigits(parts.tm_hour)):\(twoDigits(parts.tm_min)):\(twoDigits(parts.tm_sec)) +0000"
    }
}
