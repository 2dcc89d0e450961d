import ApusWebServer
import HTTPTypes

/// Writes the responses of the AWS query protocol, in which lists and maps are repeated elements with singular names.
struct XMLWriter {
    private let action: String
    private var bytes: [UInt8] = []

    static func response(for result: SQSValue?, action: String, requestID: String) -> Response {
        let metadata = SQSValue(["RequestId": .text(requestID)])
        let members =
            (result.map { [SQSValue.Member(name: action + "Result", value: $0)] } ?? []) + [
                SQSValue.Member(name: "ResponseMetadata", value: metadata)
            ]
        return response(.ok, root: action + "Response", .object(members), action: action)
    }

    static func response(for error: SQSError, requestID: String) -> Response {
        let details = SQSValue(["Type": .text(error.party), "Code": .text(error.code), "Message": .text(error.message)])
        return response(
            error.status, root: "ErrorResponse", SQSValue(["Error": details, "RequestId": .text(requestID)]), action: ""
        )
    }

    private static func response(_ status: HTTPResponse.Status, root: String, _ value: SQSValue, action: String)
        -> Response
    {
        var writer = XMLWriter(action: action)
        writer.append("<?xml version=\"1.0\"?><\(root) xmlns=\"http://queue.amazonaws.com/doc/2012-11-05/\">")
        writer.writeContent(of: value)
        writer.append("</\(root)>")
        return Response(status: status, headers: [.contentType: "text/xml"], body: writer.bytes)
    }

    private mutating func append(_ markup: String) { bytes.append(contentsOf: markup.utf8) }

    private mutating func writeElement(_ name: String, _ value: SQSValue) {
        append("<\(name)>")
        writeContent(of: value)
        append("</\(name)>")
    }

    private mutating func writeContent(of value: SQSValue) {
        switch value {
        case .text(let text): writeEscaped(text)
        case .flag(let flag): append(flag ? "true" : "false")
        case .number(let number): append(String(number))
        case .list: break
        case .object(let members): for member in members { writeMember(member) }
        }
    }

    private mutating func writeMember(_ member: SQSValue.Member) {
        switch (member.name, member.value) {
        case ("Attributes", .object(let entries)), ("MessageAttributes", .object(let entries)),
            ("Tags", .object(let entries)):
            for entry in entries {
                let key = SQSValue.Member(name: member.name == "Tags" ? "Key" : "Name", value: .text(entry.name))
                writeElement(
                    String(member.name.dropLast()), .object([key, SQSValue.Member(name: "Value", value: entry.value)]))
            }
        case (let name, .list(let elements)):
            let singular =
                switch name {
                case "Messages": "Message"
                case "Successful", "Results": action + "ResultEntry"
                case "Failed": "BatchResultErrorEntry"
                default: "QueueUrl"
                }
            for element in elements { writeElement(singular, element) }
        default: writeElement(member.name, member.value)
        }
    }

    private mutating func writeEscaped(_ text: String) {
        for scalar in text.unicodeScalars {
            switch scalar {
            case "&": append("&amp;")
            case "<": append("&lt;")
            case ">": append("&gt;")
            // XML parsers convert a literal carriage return to a line feed.
            case "\r": append("&#xD;")
            default: UTF8.encode(scalar.isAllowedInXML ? scalar : "\u{FFFD}") { bytes.append($0) }
            }
        }
    }
}

extension Unicode.Scalar {
    /// Whether XML 1.0 can represent the character. SQS allows only these characters in messages.
    var isAllowedInXML: Bool {
        value >= 0x20 ? value != 0xFFFE && value != 0xFFFF : self == "\t" || self == "\n" || self == "\r"
    }
}
