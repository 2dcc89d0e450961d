package import Foundation

/// Encodes and decodes all JSON of the library.
///
/// Object members are written in sorted order, because nodes treat two requests with one idempotency key as the same
/// only if their field values are byte-identical.
///
/// Up to version 1.1, a `Date` was encoded as seconds since 2001, which only Swift reads. Other languages use RFC 3339.
/// This version decodes both. The encoding depends on whether the reader may run an older version:
///
/// | Value | Writer | Reader | Date encoding |
/// | --- | --- | --- | --- |
/// | payload | the submitter | any worker, possibly older | numbers, unless the type sets `hasTextDates` |
/// | result | a worker | the submitter | as in the payload, since older programs never send strings |
/// | checkpoint | an attempt | the next attempt, possibly on an older worker | numbers |
/// | step | an attempt | the next attempt, on version 1.4 or later | RFC 3339 |
package enum JSON {
    package static func encode(_ value: some Encodable, hasTextDates: Bool = false) throws -> Data {
        let (encoder, placeholders) = (JSONEncoder(), RawJSONPlaceholders())
        encoder.userInfo[RawJSONPlaceholders.key] = placeholders
        encoder.outputFormatting = .sortedKeys
        if hasTextDates {
            encoder.dateEncodingStrategy = .custom { date, encoder in
                var container = encoder.singleValueContainer()
                try container.encode(date.rfc3339)
            }
        }
        return placeholders.replace(in: try encoder.encode(value))
    }

    /// - Parameter textDateFlag: Set if a date was encoded as a string.
    package static func decode<Value: Decodable>(_ type: Value.Type, from data: Data, textDateFlag: AtomicFlag? = nil)
        throws -> Value
    {
        let decoder = JSONDecoder()
        decoder.userInfo[RawJSONSource.key] = RawJSONSource(data)
        decoder.dateDecodingStrategy = .custom { decoder in
            let value = try decoder.singleValueContainer()
            if let seconds = value.decodeIfTypeMatches(Double.self) {
                return Date(timeIntervalSinceReferenceDate: seconds)
            }
            let text = try value.decode(String.self)
            guard let date = Date(rfc3339: text) else {
                throw DecodingError.dataCorruptedError(
                    in: value,
                    debugDescription: "must be a date and time such as \"2030-01-31T23:59:59Z\", got \"\(text)\"")
            }
            textDateFlag?.set()
            return date
        }
        return try decoder.decode(type, from: data)
    }

    static func userInfoKey(named name: String) -> CodingUserInfoKey {
        guard let key = CodingUserInfoKey(rawValue: name) else {
            preconditionFailure("every string is a valid CodingUserInfoKey")
        }
        return key
    }
}

extension Data {
    /// Joins encoded JSON values into a JSON array.
    static func jsonArray(of elements: [Data]) -> Data {
        var array = Data(capacity: 2 + elements.reduce(0) { $0 + $1.count + 1 })
        array.append(UInt8(ascii: "["))
        for (position, element) in elements.enumerated() {
            if position > 0 { array.append(UInt8(ascii: ",")) }
            array.append(element)
        }
        array.append(UInt8(ascii: "]"))
        return array
    }

    /// Returns this encoded JSON object with one more member.
    ///
    /// - Parameters:
    ///   - name: The member's name, which must not need escaping.
    ///   - value: The member's value, encoded as JSON.
    func addingJSONMember(_ name: String, encodedValue value: Data) -> Data {
        var object = Data(dropLast())
        object.append(contentsOf: "\(count > 2 ? "," : "")\"\(name)\":".utf8)
        object.append(value)
        object.append(UInt8(ascii: "}"))
        return object
    }
}

extension Date {
    /// The date in RFC 3339 format, with microsecond precision as in Python.
    package var rfc3339: String {
        let microseconds = (timeIntervalSinceReferenceDate * 1e6).rounded()
        let seconds = (microseconds / 1e6).rounded(.down)
        let fraction = Int(microseconds - seconds * 1e6)
        let text = Date(timeIntervalSinceReferenceDate: seconds).formatted(.iso8601)
        return fraction == 0 ? text : text.dropLast() + "." + "\(1_000_000 + fraction)".dropFirst() + "Z"
    }

    package init?(rfc3339 text: String) {
        let form = /(\d{4}-\d\d-\d\d)[Tt ]((?:[01]\d|2[0-3]):[0-5]\d:[0-5]\d)(\.\d+)?([Zz]|[+-]\d\d:\d\d)/
        guard let match = text.wholeMatch(of: form) else { return nil }
        let (_, day, time, fraction, zone) = match.output
        // Dropped: the parse error, because a nil result makes the initializer fail.
        func parseISO8601(_ text: String) -> Date? { try? Date(text, strategy: .iso8601) }
        // Format the parsed day and compare it with the input, because the parser would accept February 30 as a day in
        // March.
        guard let midnight = parseISO8601("\(day)T00:00:00Z"), midnight.rfc3339.hasPrefix(day),
            let date = parseISO8601("\(day)T\(time)\(zone.uppercased())")
        else { return nil }
        self = date + (fraction.flatMap { Double("0\($0)") } ?? 0)
    }
}

extension [any CodingKey] {
    /// Formats the coding path below a named root, such as `result.prices[3]`.
    func pathDescription(root name: String) -> String {
        reduce(name) { position, key in key.intValue.map { "\(position)[\($0)]" } ?? "\(position).\(key.stringValue)" }
    }
}

extension DecodingError {
    /// A description of the error and its location below a named root, such as `payload.price: is missing`.
    func description(root: String) -> String {
        let (path, problem): ([any CodingKey], String) =
            switch self {
            case .keyNotFound(let key, let context): (context.codingPath + [key], "is missing")
            // Foundation gives no reason if the value for a `Decimal` is not a number.
            case .typeMismatch(let type, let context) where context.debugDescription.isEmpty:
                (
                    context.codingPath,
                    "expected \(type)" + (type == Decimal.self ? " as a JSON number, not a string" : "")
                )
            case .typeMismatch(_, let context), .valueNotFound(_, let context), .dataCorrupted(let context):
                (context.codingPath, context.debugDescription + (context.underlyingError.map { " (\($0))" } ?? ""))
            @unknown default: ([], "\(self)")
            }
        return "\(path.pathDescription(root: root)): \(problem)"
    }
}
