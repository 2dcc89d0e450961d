import ApusAPIModel
import ApusPrimitives
import ApusTaskLedger

/// Reads JSON field values and collects their validation errors, so that a client sees all errors in one response. An
/// invalid or null value is read as nil.
struct FieldReader {
    var parser: JSONPullParser
    /// The validation errors so far, up to `limit`.
    private(set) var errors: [ProblemDocument.Item] = []
    private let limit: Int

    init(_ parser: JSONPullParser, limit: Int) {
        self.parser = parser
        self.limit = limit
    }

    mutating func reportError(at jsonPointer: String, _ detail: @autoclosure () -> String) {
        guard errors.count < limit else { return }
        errors.append(ProblemDocument.Item(pointer: jsonPointer, detail: detail()))
    }

    /// Reports an unknown field and suggests the closest known name. The costly search for that name is skipped once
    /// the error limit is reached.
    mutating func reportUnknownField(
        _ key: String, at jsonPointer: String, knownNames names: @autoclosure () -> [String]
    ) {
        reportError(
            at: jsonPointer,
            "is not a known field"
                + (nearestName(to: key, among: names()).map { "; did you mean \"\($0)\"?" } ?? ""))
    }

    /// The iteration state for one JSON object: the allowed member names, and the names seen so far.
    struct Members {
        fileprivate let names: [String]
        /// The JSON pointer of the object.
        fileprivate let pointer: String
        fileprivate var isFirst = true
        fileprivate(set) var seen: [String] = []

        init(of names: [String], at pointer: String = "") {
            self.names = names
            self.pointer = pointer
            seen.reserveCapacity(names.count)
        }
    }

    /// Advances to the next member of an open object, and returns the member's name and JSON pointer. The caller must
    /// then read the value. Unknown and duplicate members are reported and skipped.
    ///
    /// - Returns: Nil at the end of the object.
    mutating func nextMember(_ members: inout Members) throws(JSONError) -> (name: String, pointer: String)? {
        while let name = try parser.readNextKey(isFirst: &members.isFirst) {
            let jsonPointer = members.pointer + ApusHTTPAPI.jsonPointerSegment(for: name)
            if members.seen.contains(name) {
                try parser.skipValue()
                reportError(at: jsonPointer, "must not appear more than once")
            } else if members.names.contains(name) {
                members.seen.append(name)
                return (name, jsonPointer)
            } else {
                try parser.skipValue()
                reportUnknownField(name, at: jsonPointer, knownNames: members.names)
            }
        }
        return nil
    }

    /// Returns whether the next JSON value is of `kind`, without consuming a matching value. Any other value is skipped
    /// and reported as an error. If `allowsNull` is true, null is skipped without an error.
    mutating func validateNextValueKind(
        _ kind: JSONPullParser.Kind, at jsonPointer: String,
        describedAs expectedValue: @autoclosure () -> String? = nil,
        allowsNull: Bool = true
    ) throws(JSONError) -> Bool {
        let found = try parser.peekValueKind()
        guard found != kind else { return true }
        try parser.skipValue()
        if found != .null || !allowsNull {
            reportError(at: jsonPointer, "must be \(expectedValue() ?? kind.name), got \(found.name)")
        }
        return false
    }

    mutating func readString(at jsonPointer: String, describedAs expectedValue: String? = nil, allowsNull: Bool = true)
        throws(JSONError)
        -> String?
    {
        guard try validateNextValueKind(.string, at: jsonPointer, describedAs: expectedValue, allowsNull: allowsNull)
        else { return nil }
        return try parser.readString()
    }

    /// Reads a string that must be one of `allowedValues`. Returns nil for null, or after reporting an invalid value.
    mutating func readKeyword(at jsonPointer: String, allowedValues: [String]) throws(JSONError) -> String? {
        let list = allowedValues.map { "\"\($0)\"" }.joined(separator: ", ")
        guard let text = try readString(at: jsonPointer, describedAs: "one of \(list)") else { return nil }
        guard allowedValues.contains(text) else {
            reportError(at: jsonPointer, "must be one of \(list), got \(quoted(text))")
            return nil
        }
        return text
    }

    /// Reads a string, and returns the enum case that has this name. Returns nil for null, or after reporting an
    /// invalid value.
    mutating func readEnumCase<Case: CaseIterable>(at jsonPointer: String, nameOfCase name: (Case) -> String)
        throws(JSONError)
        -> Case?
    {
        let word = try readKeyword(at: jsonPointer, allowedValues: Case.allCases.map(name))
        return Case.allCases.first { name($0) == word }
    }

    /// Reads a string of 1 to `maxBytes` bytes. Returns nil for null, or after reporting an invalid value.
    mutating func readBoundedString(at jsonPointer: String, maxBytes limit: Int) throws(JSONError) -> String? {
        guard let text = try readString(at: jsonPointer) else { return nil }
        guard (1...limit).contains(text.utf8.count) else {
            reportError(at: jsonPointer, "must be 1 to \(limit) bytes long, got \(text.utf8.count)")
            return nil
        }
        return text
    }

    mutating func readInteger(at jsonPointer: String, in range: ClosedRange<Int>) throws(JSONError) -> Int? {
        let expectedValue = { "an integer from \(range.lowerBound) to \(range.upperBound)" }
        guard try validateNextValueKind(.number, at: jsonPointer, describedAs: expectedValue()) else { return nil }
        let value = try parser.readNumber()
        guard let integer = Int(exactly: value), range.contains(integer) else {
            reportError(at: jsonPointer, "must be \(expectedValue()), got \(formatNumber(value))")
            return nil
        }
        return integer
    }

    /// Reads a number in `range`. Returns nil for null, or after reporting an invalid value.
    mutating func readNumber(at jsonPointer: String, in range: ClosedRange<Double>) throws(JSONError) -> Double? {
        guard try validateNextValueKind(.number, at: jsonPointer) else { return nil }
        let value = try parser.readNumber()
        guard range.contains(value) else {
            reportError(
                at: jsonPointer,
                "must be a number from \(formatNumber(range.lowerBound)) to \(formatNumber(range.upperBound)), got \(formatNumber(value))"
            )
            return nil
        }
        return value
    }

    /// Reads a number of seconds, and returns it rounded to whole milliseconds. Returns nil for null, or after
    /// reporting an invalid value.
    ///
    /// - Parameter allowsZero: If false, the duration must be at least one millisecond.
    mutating func readSecondsAsMilliseconds(at jsonPointer: String, maxSeconds limit: Int, allowsZero: Bool = true)
        throws(JSONError) -> UInt64?
    {
        guard try validateNextValueKind(.number, at: jsonPointer, describedAs: "a number of seconds") else {
            return nil
        }
        let value = try parser.readNumber()
        // The range is checked before the conversion, because the number may be too large for any integer type.
        guard value >= (allowsZero ? 0 : 0.001), value <= Double(limit) else {
            reportError(
                at: jsonPointer,
                "must be from \(allowsZero ? "0" : "0.001") to \(limit) seconds, got \(formatNumber(value))")
            return nil
        }
        return UInt64((value * 1000).rounded())  // Holds: `value` is in range, so it fits into `UInt64`.
    }

    /// Reads an idempotency key or an ordering key. Returns nil for null, or after reporting an invalid value.
    mutating func readIdempotencyOrOrderingKey(at jsonPointer: String) throws(JSONError) -> String? {
        guard let key = try readBoundedString(at: jsonPointer, maxBytes: Limits.keyBytes) else { return nil }
        guard !TaskSpec.isReserved(key: key) else {
            reportError(at: jsonPointer, "must not start with U+0000, which is reserved for internal keys")
            return nil
        }
        return key
    }

    /// Reads an HTTP or HTTPS URL, and returns it as the client sent it. Returns nil for null, or after reporting an
    /// invalid value.
    mutating func readURL(at jsonPointer: String) throws(JSONError) -> String? {
        guard let text = try readString(at: jsonPointer, describedAs: "a URL such as \"https://example.com/done\"")
        else { return nil }
        do throws(WebAddress.Invalid) {
            _ = try WebAddress(text)
            return text
        } catch {
            reportError(at: jsonPointer, "\(error), got \(quoted(text))")
            return nil
        }
    }

    mutating func readTimestamp(at jsonPointer: String) throws(JSONError) -> Timestamp? {
        let expectedValue = "an RFC 3339 timestamp such as \"2030-01-31T23:59:59Z\""
        guard let text = try readString(at: jsonPointer, describedAs: expectedValue) else { return nil }
        guard let timestamp = Timestamp(rfc3339: text) else {
            reportError(at: jsonPointer, "must be \(expectedValue), got \(quoted(text))")
            return nil
        }
        return timestamp
    }
}

/// The validation message for an invalid name of a queue, schedule, subscription, app, token, worker or node.
let nameRule =
    "must be 1 to 63 lowercase letters, digits, dots, underscores or hyphens, starting with a letter or digit"

/// Formats a number for an error message, without a fractional part if the number is an integer.
private func formatNumber(_ value: Double) -> String {
    if value.isInfinite { return "a number that is too large" }
    return Int(exactly: value).map(String.init) ?? String(value)
}

/// Returns the JSON pointer segment (RFC 6901) for a key, truncated to `APILimits.quotedBytes`.
func jsonPointerSegment(for key: String) -> String {
    // This fast path runs for every field of every submitted task, and few keys need escaping.
    let isPlain = key.utf8.allSatisfy { $0 != UInt8(ascii: "~") && $0 != UInt8(ascii: "/") }
    if isPlain, key.utf8.count <= APILimits.quotedBytes { return "/" + key }
    var segment = "/"
    for character in String(decoding: key.utf8.prefix(APILimits.quotedBytes), as: UTF8.self) {
        switch character {
        case "~": segment.append("~0")
        case "/": segment.append("~1")
        default: segment.append(character)
        }
    }
    return segment
}
