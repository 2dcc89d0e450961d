import ApusDigests
import ApusPrimitives

/// A typed name and value that a sender attaches to a message.
struct MessageAttribute: Sendable {
    let name: String
    /// `String`, `Number` or `Binary`, optionally followed by a period and a label.
    let type: String
    /// The value, in base64 if the type is binary.
    let text: String
    private let bytes: [UInt8]

    private var isBinary: Bool { type.hasPrefix("Binary") }

    /// The bytes that count toward the message's size.
    var size: Int { name.utf8.count + type.utf8.count + bytes.count }

    /// Reads and validates the attributes in the member `name` of `parameters`, and sorts them by name.
    static func list(_ name: String, in parameters: SQSValue) throws(SQSError) -> [MessageAttribute] {
        let members = try parameters.members(name)
        guard members.count <= Limits.sqsMessageAttributes else {
            throw .invalid(
                "Number of message attributes [\(members.count)] exceeds the allowed maximum [\(Limits.sqsMessageAttributes)]."
            )
        }
        var attributes: [MessageAttribute] = []
        for member in members {
            let attribute = try MessageAttribute(member)
            attributes.insert(attribute, at: attributes.firstIndex { $0.name > attribute.name } ?? attributes.count)
        }
        return attributes
    }

    private init(_ member: SQSValue.Member) throws(SQSError) {
        name = member.name
        let subject = quoted(name)
        guard (1...256).contains(name.utf8.count),
            name.utf8.allSatisfy({ $0.isIdentifierCharacter || $0 == UInt8(ascii: ".") })
        else {
            throw .invalid(
                "The message attribute name '\(subject)' is invalid. Attribute name can contain A-Z, a-z, 0-9, underscore (_), hyphen (-), and period (.) characters."
            )
        }
        type = try member.value.text("DataType") ?? ""
        let kind = type.prefix { $0 != "." }
        guard ["String", "Number", "Binary"].contains(kind), type.utf8.count <= 256, type.isAllowedInMessage else {
            throw .invalid(
                "The message attribute '\(subject)' has an invalid message attribute type, the set of supported type prefixes is Binary, Number, and String."
            )
        }
        let field = kind == "Binary" ? "BinaryValue" : "StringValue"
        text = try member.value.text(field) ?? ""
        guard !text.isEmpty, text.isAllowedInMessage,
            let bytes = kind == "Binary" ? Self.decodeBase64(text) : Array(text.utf8)
        else {
            throw .invalid("The message attribute '\(subject)' must have a non-empty, valid \(field).")
        }
        guard kind != "Number" || Double(text) != nil else {
            throw .invalid("The message attribute '\(subject)' has the type Number, but its value is not a number.")
        }
        self.bytes = bytes
    }

    private static func decodeBase64(_ text: String) -> [UInt8]? {
        let digits = text.utf8.prefix { $0 != UInt8(ascii: "=") }
        guard text.utf8.count % 4 == 0, text.utf8.count - digits.count <= 2,
            text.utf8.dropFirst(digits.count).allSatisfy({ $0 == UInt8(ascii: "=") })
        else { return nil }
        var (bytes, buffer, bits) = ([UInt8](), UInt32(0), 0)
        for digit in digits {
            let value: UInt8
            switch digit {
            case 65...90: value = digit - 65
            case 97...122: value = digit - 71
            case 48...57: value = digit + 4
            case UInt8(ascii: "+"): value = 62
            case UInt8(ascii: "/"): value = 63
            default: return nil
            }
            (buffer, bits) = (buffer << 6 | UInt32(value), bits + 6)
            guard bits >= 8 else { continue }
            bits -= 8
            bytes.append(UInt8(truncatingIfNeeded: buffer >> bits))
        }
        return bytes
    }

    /// Returns the attributes in the form in which clients send them, or nil if there are none.
    static func value(of attributes: [MessageAttribute]) -> SQSValue? {
        let members = attributes.map {
            SQSValue.Member(
                name: $0.name,
                value: SQSValue([
                    "DataType": .text($0.type), $0.isBinary ? "BinaryValue" : "StringValue": .text($0.text),
                ]))
        }
        return members.isEmpty ? nil : .object(members)
    }

    /// Returns the checksum that SDKs verify, or nil if there are no attributes. Each attribute contributes its name,
    /// its type, a byte for its kind and its value. All but that byte are prefixed with a 32-bit big-endian length.
    static func checksum(of attributes: [MessageAttribute]) -> SQSValue? {
        guard !attributes.isEmpty else { return nil }
        var input: [UInt8] = []
        func append(_ field: [UInt8]) {
            input += [24, 16, 8, 0].map { UInt8(truncatingIfNeeded: field.count >> $0) } + field
        }
        for attribute in attributes {
            append(Array(attribute.name.utf8))
            append(Array(attribute.type.utf8))
            input.append(attribute.isBinary ? 2 : 1)
            append(attribute.bytes)
        }
        return .md5(of: input)
    }
}

extension SQSValue {
    static func md5(of bytes: [UInt8]) -> SQSValue { .text(Hex.encode(MD5.digest(of: bytes)[...])) }
}

extension String {
    var isAllowedInMessage: Bool { unicodeScalars.allSatisfy(\.isAllowedInXML) }
}

extension Limits {
    static let sqsMessageAttributes = 10
}
