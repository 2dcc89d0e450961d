import ApusPrimitives
import ApusWebServer
import HTTPTypes

/// The AWS JSON 1.0 protocol, which SDKs have used since 2023. The header `X-Amz-Target` names the action.
enum JSONProtocol {
    private static let targetPrefix = "AmazonSQS."
    private static let contentType = "application/x-amz-json-1.0"

    static func decode(_ body: [UInt8], target: String) throws(SQSError) -> (action: String, parameters: SQSValue) {
        guard target.utf8.starts(with: targetPrefix.utf8) else {
            throw SQSError("InvalidAction", "The action \(quoted(target)) is not valid for this endpoint.")
        }
        let action = String(Substring(target.utf8.dropFirst(targetPrefix.utf8.count)))
        do { return (action, body.isEmpty ? .object([]) : try SQSValue(jsonObject: body)) } catch {
            throw SQSError(
                "SerializationException", "The request body is invalid at byte \(error.offset): \(error.reason).")
        }
    }

    static func response(for result: SQSValue?) -> Response {
        Response(status: .ok, headers: [.contentType: contentType], body: (result ?? .object([])).json)
    }

    static func response(for error: SQSError) -> Response {
        Response(
            status: error.status, headers: [.contentType: contentType, .amzQueryError: "\(error.code);\(error.party)"],
            body: SQSValue(["__type": .text("com.amazonaws.sqs#" + error.name), "message": .text(error.message)]).json)
    }
}

extension SQSValue {
    /// Parses a JSON object. Null members count as absent.
    init(jsonObject bytes: [UInt8]) throws(JSONError) {
        var parser = JSONPullParser(bytes, maximumDepth: Limits.sqsRequestDepth)
        var remaining = Limits.sqsRequestValues
        guard try parser.peekValueKind() == .object else { throw parser.syntaxError("expected an object") }
        self = try Self.read(from: &parser, remaining: &remaining) ?? .object([])
        try parser.requireEndOfInput()
    }

    private static func read(from parser: inout JSONPullParser, remaining: inout Int) throws(JSONError) -> SQSValue? {
        guard remaining > 0 else { throw parser.syntaxError("more than \(Limits.sqsRequestValues) values") }
        remaining -= 1
        var isFirst = true
        switch try parser.peekValueKind() {
        case .string: return .text(try parser.readString())
        case .number, .boolean:
            let range = try parser.skipValue()
            return .text(String(decoding: parser.bytes[range], as: UTF8.self))
        case .null:
            try parser.skipValue()
            return nil
        case .array:
            var elements: [SQSValue] = []
            try parser.beginArray()
            while try parser.advanceToNextElement(isFirst: &isFirst) {
                if let element = try read(from: &parser, remaining: &remaining) { elements.append(element) }
            }
            return .list(elements)
        case .object:
            var members: [Member] = []
            try parser.beginObject()
            while let name = try parser.readNextKey(isFirst: &isFirst) {
                guard !members.contains(where: { $0.name == name }) else {
                    throw parser.syntaxError("\(quoted(name)) appears twice")
                }
                if let value = try read(from: &parser, remaining: &remaining) {
                    members.append(Member(name: name, value: value))
                }
            }
            return .object(members)
        }
    }

    var json: [UInt8] {
        var writer = JSONWriter()
        write(to: &writer)
        return writer.bytes
    }

    private func write(to json: inout JSONWriter) {
        switch self {
        case .text(let text): json.writeString(text)
        case .flag(let flag): flag.write(to: &json)
        case .number(let number): number.write(to: &json)
        case .list(let elements):
            json.writeRaw("[".utf8)
            for (index, element) in elements.enumerated() {
                if index > 0 { json.writeRaw(",".utf8) }
                element.write(to: &json)
            }
            json.writeRaw("]".utf8)
        case .object(let members):
            json.writeRaw("{".utf8)
            for (index, member) in members.enumerated() {
                if index > 0 { json.writeRaw(",".utf8) }
                json.writeString(member.name)
                json.writeRaw(":".utf8)
                member.value.write(to: &json)
            }
            json.writeRaw("}".utf8)
        }
    }
}
