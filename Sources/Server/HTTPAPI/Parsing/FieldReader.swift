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

    mutating func reportError(_ pointer: String, _ detail: @autoclosure () -> String) {
        guard errors.count < limit else { return }
        errors.append(ProblemDocument.Item(pointer: pointer, detail: detail()))
    }

    /// Reports an unknown field and suggests the closest known name. The costly search for that name is skipped once
    /// the error limit is reached.
    mutating func reportUnknownField(_ key: String, _ pointer: String, among names: @autoclosure () -> [String]) {
        reportError(
            pointer,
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
        }
    }

    /// Advances to the next member of an open object, and returns the member's name and JSON pointer. The caller must
    /// then read the value. Unknown and duplicate members are reported and skipped.
    ///
    /// - Returns: Nil at the end of the object.
    mutating func nextMember(_ members: inout Members) throws(JSONError) -> (name: String, pointer: String)? {
        while let name = try parser.nextKey(isFirst: &members.isFirst) {
            let pointer = members.pointer + ApusHTTPAPI.pointerSegment(for: name)
            if members.seen.contains(name) {
                try parser.skipValue()
                reportError(pointer, "must not appear more than once")
            } else if members.names.contains(name) {
                members.seen.append(name)
                return (name, pointer)
            } else {
                try parser.skipValue()
                reportUnknownField(name, pointer, among: members.names)
            }
        }
        return nil
    }

    /// Returns whether the next value is of `kind`. Any other value is skipped and reported, except that null is not
    /// reported if `orNull` is true.
    mutating func expectValue(
        of kind: JSONPullParser.Kind, _ pointer: String, _ expected: @autoclosure () -> String? = nil,
        orNull: Bool = true
    ) throws(JSONError) -> Bool {
        let found = try parser.peekValueKind()
        guard found != kind else { return true }
        try parser.skipValue()
        if found != .null || !orNull { reportError(pointer, "must be \(expected() ?? kind.name), got \(found.name)") }
        return false
    }

    mutating func readString(_ pointer: String, _ expected: String? = nil, orNull: Bool = true) throws(JSONError)
        -> String?
    {
        guard try expectValue(of: .string, pointer, expected, orNull: orNull) else { return nil }
        return try parser.readString()
    }

    /// Reads a string that must be one of `words`.
    mutating func readKeyword(_ pointer: String, of words: [String]) throws(JSONError) -> String? {
        let list = words.map { "\"\($0)\"" }.joined(separator: ", ")
        guard let text = try readString(pointer, "one of \(list)") else { return nil }
        guard words.contains(text) else {
            reportError(pointer, "must be one of \(list), got \(quoted(text))")
            return nil
        }
        return text
    }

    /// Reads a string, and returns the enum case that has this name.
    mutating func readEnumCase<Case: CaseIterable>(_ pointer: String, _ name: (Case) -> String) throws(JSONError)
        -> Case?
    {
        let word = try readKeyword(pointer, of: Case.allCases.map(name))
        return Case.allCases.first { name($0) == word }
    }

    /// Reads a string of 1 to `limit` bytes.
    mutating func readBoundedString(_ pointer: String, upTo limit: Int) throws(JSONError) -> String? {
        guard let text = try readString(pointer) else { return nil }
        guard (1...limit).contains(text.utf8.count) else {
            reportError(pointer, "must be 1 to \(limit) bytes long, got \(text.utf8.count)")
            return nil
        }
        return text
    }

    mutating func readInteger(_ pointer: String, in range: ClosedRange<Int>) throws(JSONError) -> Int? {
        let expected = { "an integer from \(range.lowerBound) to \(range.upperBound)" }
        guard try expectValue(of: .number, pointer, expected()) else { return nil }
        let value = try parser.readNumber()
        guard let integer = Int(exactly: value), range.contains(integer) else {
            reportError(pointer, "must be \(expected()), got \(formatNumber(value))")
            return nil
        }
        return integer
    }

    /// Reads a number in `range`.
    mutating func readNumber(_ pointer: String, in range: ClosedRange<Double>) throws(JSONError) -> Double? {
        guard try expectValue(of: .number, pointer) else { return nil }
        let value = try parser.readNumber()
        guard range.contains(value) else {
            reportError(
                pointer,
                "must be a number from \(formatNumber(range.lowerBound)) to \(formatNumber(range.upperBound)), got \(formatNumber(value))"
            )
            return nil
        }
        return value
    }

    /// Reads a number of seconds, and returns it rounded to whole milliseconds.
    ///
    /// - Parameter allowsZero: If false, the duration must be at least one millisecond.
    mutating func readDuration(_ pointer: String, upTo limit: Int, allowsZero: Bool = true) throws(JSONError) -> UInt64?
    {
        guard try expectValue(of: .number, pointer, "a number of seconds") else { return nil }
        let value = try parser.readNumber()
        // The range is checked before the conversion, because the number may be too large for any integer type.
        guard value >= (allowsZero ? 0 : 0.001), value <= Double(limit) else {
            reportError(
                pointer, "must be from \(allowsZero ? "0" : "0.001") to \(limit) seconds, got \(formatNumber(value))")
            return nil
        }
        return UInt64((value * 1000).rounded())  // Holds: the range was checked above.
    }

    /// Reads an idempotency key or an ordering key.
    mutating func readTaskKey(_ pointer: String) throws(JSONError) -> String? {
        guard let key = try readBoundedString(pointer, upTo: Limits.keyBytes) else { return nil }
        guard !TaskSpec.isReserved(key: key) else {
            reportError(pointer, "must not start with U+0000, which is reserved for internal keys")
            return nil
        }
        return key
    }

    /// Reads a valid HTTP or HTTPS URL, and returns it as the client sent it.
    mutating func readURL(_ pointer: String) throws(JSONError) -> String? {
        guard let text = try readString(pointer, "a URL such as \"https://example.com/done\"") else { return nil }
        do throws(WebAddress.Invalid) {
            _ = try WebAddress(text)
            return text
        } catch {
            reportError(pointer, "\(error), got \(quoted(text))")
            return nil
        }
    }

    mutating func readTimestamp(_ pointer: String) throws(JSONError) -> Timestamp? {
        let expected = "an RFC 3339 timestamp such as \"2030-01-31T23:59:59Z\""
        guard let text = try readString(pointer, expected) else { return nil }
        guard let timestamp = Timestamp(rfc3339: text) else {
            reportError(pointer, "must be \(expected), got \(quoted(text))")
            return nil
        }
        return timestamp
    }
}

/// The field error for an invalid name of a queue, schedule, subscription, app, token, worker or node.
let nameRule =
    "must be 1 to 63 lowercase letters, digits, dots, underscores or hyphens, starting with a letter or digit"

/// Formats a number for an error message, without a fractional part if the number is an integer.
private func formatNumber(_ value: Double) -> String {
    if value.isInfinite { return "a number that is too large" }
    return Int(exactly: value).map(String.init) ?? String(value)
}

/// Returns the JSON pointer segment (RFC 6901) for a key, truncated to `APILimits.quotedBytes`.
func pointerSegment(for key: String) -> String {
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
