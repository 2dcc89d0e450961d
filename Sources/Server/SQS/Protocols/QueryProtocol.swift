import ApusPrimitives

/// The requests of the AWS query protocol, which older SDKs use. `XMLWriter` writes its responses.
///
/// A request is a URL-encoded form whose names are paths, such as `Attribute.1.Name`. Lists and maps have singular
/// names and numbered elements, and are converted to their form in the JSON protocol.
enum QueryProtocol {
    private struct Field {
        var path: ArraySlice<String>
        let value: String
    }

    /// Returns the JSON name of a list or map, and for a map the name of the field that holds each element's key.
    private static func collection(named name: String) -> (name: String, key: String?)? {
        switch name {
        case "AttributeName", "MessageAttributeName", "MessageSystemAttributeName", "TagKey": (name + "s", nil)
        case "Attribute", "MessageAttribute", "MessageSystemAttribute": (name + "s", "Name")
        case "Tag", "Tags": ("Tags", "Key")
        case "SendMessageBatchRequestEntry", "DeleteMessageBatchRequestEntry",
            "ChangeMessageVisibilityBatchRequestEntry":
            ("Entries", nil)
        default: nil
        }
    }

    static func decode(_ body: [UInt8]) throws(SQSError) -> (action: String, parameters: SQSValue) {
        let pairs = body.split(separator: UInt8(ascii: "&"), maxSplits: Limits.sqsRequestValues)
        guard pairs.count <= Limits.sqsRequestValues else {
            throw malformed("it has more than \(Limits.sqsRequestValues) parameters")
        }
        var fields: [Field] = []
        for pair in pairs {
            let end = pair.firstIndex(of: UInt8(ascii: "=")) ?? pair.endIndex
            let name = try unescape(pair[..<end])
            let path = name.utf8.split(separator: UInt8(ascii: "."), maxSplits: Limits.sqsRequestDepth).map {
                String(Substring($0))
            }
            guard (1...Limits.sqsRequestDepth).contains(path.count) else {
                throw malformed("the parameter name \"\(quoted(name))\" is invalid")
            }
            fields.append(Field(path: path[...], value: try unescape(pair[end...].dropFirst())))
        }
        let parameters = try value(of: fields, named: "")
        guard let action = try parameters.text("Action") else {
            throw SQSError("MissingAction", "The request must have the parameter Action or the header X-Amz-Target.")
        }
        return (action, parameters)
    }

    /// Builds the value that `fields` describe. Their paths are relative to that value.
    private static func value(of fields: [Field], named name: String) throws(SQSError) -> SQSValue {
        if let leaf = fields.first(where: \.path.isEmpty) {
            guard fields.count == 1 else { throw malformed("the parameter \(quoted(name)) appears twice") }
            return .text(leaf.value)
        }
        var members: [SQSValue.Member] = []
        for (name, children) in groupedByFirstComponent(fields) {
            guard let (plural, key) = collection(named: name) else {
                members.append(SQSValue.Member(name: name, value: try value(of: children, named: name)))
                continue
            }
            let elements = try elements(of: children, named: name)
            members.append(
                SQSValue.Member(
                    name: plural,
                    value: try key.map { key throws(SQSError) in try map(of: elements, keyedBy: key, named: name) }
                        ?? .list(elements)))
        }
        return .object(members)
    }

    private static func elements(of fields: [Field], named name: String) throws(SQSError) -> [SQSValue] {
        guard fields.allSatisfy({ $0.path.first.flatMap { Int($0) } != nil }) else {
            // A single element may omit its number, and an empty list is sent as an empty value.
            let element = try value(of: fields, named: name)
            return element == .text("") ? [] : [element]
        }
        var elements: [SQSValue] = []
        for group in groupedByFirstComponent(fields).indexSorted(by: { Int($0.name) ?? 0 < Int($1.name) ?? 0 }) {
            elements.append(try value(of: group.fields, named: "\(name).\(group.name)"))
        }
        return elements
    }

    private static func map(of elements: [SQSValue], keyedBy keyField: String, named name: String) throws(SQSError)
        -> SQSValue
    {
        var members: [SQSValue.Member] = []
        for element in elements {
            guard let key = try element.text(keyField) else { throw .missingParameter("\(name).N.\(keyField)") }
            guard !members.contains(where: { $0.name == key }) else {
                throw malformed("the \(name) \(quoted(key)) appears twice")
            }
            members.append(SQSValue.Member(name: key, value: element["Value"] ?? .text("")))
        }
        return .object(members)
    }

    /// Groups fields by the first component of their paths, in order of appearance, and removes that component.
    private static func groupedByFirstComponent(_ fields: [Field]) -> [(name: String, fields: [Field])] {
        var groups: [(name: String, fields: [Field])] = []
        var positions: [String: Int] = [:]  // Bound: `Limits.sqsRequestValues`.
        for var field in fields {
            let name = field.path.popFirst() ?? ""
            let position = positions[name] ?? groups.count
            if position == groups.count { groups.append((name, [])) }
            positions[name] = position
            groups[position].fields.append(field)
        }
        return groups
    }

    private static func unescape(_ escaped: ArraySlice<UInt8>) throws(SQSError) -> String {
        var (rest, bytes) = (escaped, [UInt8]())
        bytes.reserveCapacity(escaped.count)
        while let byte = rest.popFirst() {
            guard byte == UInt8(ascii: "%") else {
                bytes.append(byte == UInt8(ascii: "+") ? UInt8(ascii: " ") : byte)
                continue
            }
            guard let high = rest.popFirst().flatMap(hexDigit), let low = rest.popFirst().flatMap(hexDigit) else {
                throw malformed("% must be followed by two hexadecimal digits")
            }
            bytes.append(high << 4 | low)
        }
        guard let text = String(validating: bytes, as: UTF8.self) else { throw malformed("it is not UTF-8") }
        return text
    }

    private static func hexDigit(_ byte: UInt8) -> UInt8? {
        byte &- 48 < 10 ? byte - 48 : (byte | 32) &- 97 < 6 ? (byte | 32) - 87 : nil
    }

    private static func malformed(_ reason: String) -> SQSError {
        SQSError("MalformedQueryString", "The form is invalid: \(reason).")
    }
}
