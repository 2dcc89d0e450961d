public import ApusPrimitives
public import ApusService

/// The last log lines of a failed attempt, which `TaskFailure.logs` stores as JSON.
public enum AttemptLogs: Hashable, FieldValue {
    /// The lines, oldest first.
    case lines([String])
    /// The Base64 text that the worker's codec made of the lines.
    case encoded(String)

    package static let encodedMember = "apus:encoded"

    public static var schema: JSONValue {
        let encoded = Schemas.object([encodedMember: Schemas.string]).settingMember("additionalProperties", to: false)
        return ["anyOf": [Schemas.array(Schemas.string), encoded]]
    }

    /// Returns nil if the JSON has another shape.
    package init?(json: [UInt8]) {
        var parser = JSONPullParser(json)
        var isFirst = true
        do {
            switch try parser.peekValueKind() {
            case .array:
                var lines: [String] = []
                try parser.beginArray()
                while try parser.advanceToNextElement(isFirst: &isFirst) {
                    guard try parser.peekValueKind() == .string else { return nil }
                    lines.append(try parser.readString())
                }
                self = .lines(lines)
            case .object:
                try parser.beginObject()
                guard try parser.readNextKey(isFirst: &isFirst) == Self.encodedMember,
                    try parser.peekValueKind() == .string
                else { return nil }
                self = .encoded(try parser.readString())
                guard try parser.readNextKey(isFirst: &isFirst) == nil else { return nil }
            default: return nil
            }
        } catch {
            return nil
        }
    }

    public init(from decoder: any Decoder) throws {
        guard let logs = Self(json: try VerbatimJSON(from: decoder).bytes) else {
            throw DecodingError.dataCorrupted(.init(codingPath: decoder.codingPath, debugDescription: "not log lines"))
        }
        self = logs
    }

    public func encode(to encoder: any Encoder) throws {
        switch self {
        case .lines(let lines): try lines.encode(to: encoder)
        case .encoded(let text): try [Self.encodedMember: text].encode(to: encoder)
        }
    }

    public func write(to json: inout JSONWriter) {
        switch self {
        case .lines(let lines): json.writeArray(lines)
        case .encoded(let text): [Self.encodedMember: text].write(to: &json)
        }
    }
}
