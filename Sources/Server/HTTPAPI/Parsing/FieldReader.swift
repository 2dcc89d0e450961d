import ApusAPIModel
import ApusPrimitives
import ApusTaskLedger

/// Reads the values of fields and collects what is wrong with them, so that a client learns all of it at once. A field
/// whose value is wrong, or null, reads as nil.
struct FieldReader {
    var parser: JSONPullParser
    /// At most `limit`.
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

    /// Past the limit the nearest name, which is costly, is not searched for.
    mutating func reportUnknownField(_ key: String, _ pointer: String, among names: @autoclosure () -> [String]) {
        reportError(
            pointer,
            "is not a known field"
                + (nearestName(to: key, among: names()).map { "; did you mean \"\($0)\"?" } ?? ""))
    }

    /// The members of one object, as far as they were met.
    struct Members {
        fileprivate let names: [String]
        /// Of the object.
        fileprivate let pointer: String
        fileprivate var isFirst = true
        fileprivate(set) var seen: [String] = []

        init(of names: [String], at pointer: String = "") {
            self.names = names
            self.pointer = pointer
        }
    }

    /// The next member of an object that was begun, and where it stands; its value is to be read. Nil at the end. What has
    /// another name, or was met before, is reported and skipped.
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

    /// Whether a value of `kind` comes next. If not, skips it, and reports it unless it is null and may be.
    mutating func expectValue(
        of kind: JSONPullParser.Kind, _ pointer: String, _ expected: @autoclosure () -> String? = nil,
        orNull: Bool = true
    ) throws(JSONError) -> Bool {
        let found = try parser.peek()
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

    /// A string of `words`.
    mutating func readKeyword(_ pointer: String, of words: [String]) throws(JSONError) -> String? {
        let list = words.map { "\"\($0)\"" }.joined(separator: ", ")
        guard let text = try readString(pointer, "one of \(list)") else { return nil }
        guard words.contains(text) else {
            reportError(pointer, "must be one of \(list), got \(quoted(text))")
            return nil
        }
        return text
    }

    /// The case that has this name.
    mutating func readEnumCase<Case: CaseIterable>(_ pointer: String, _ name: (Case) -> String) throws(JSONError)
        -> Case?
    {
        let word = try readKeyword(pointer, of: Case.allCases.map(name))
        return Case.allCases.first { name($0) == word }
    }

    /// A string of 1 to `limit` bytes.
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

    /// A number in `range`.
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

    /// Seconds, as milliseconds rounded to the nearest.
    /// - Parameter allowsZero: false: at least a millisecond.
    mutating func readDuration(_ pointer: String, upTo limit: Int, allowsZero: Bool = true) throws(JSONError) -> UInt64?
    {
        guard try expectValue(of: .number, pointer, "a number of seconds") else { return nil }
        let value = try parser.readNumber()
        // Compared as a double before it is converted: a number may be too large for any integer.
        guard value >= (allowsZero ? 0 : 0.001), value <= Double(limit) else {
            reportError(
                pointer, "must be from \(allowsZero ? "0" : "0.001") to \(limit) seconds, got \(formatNumber(value))")
            return nil
        }
        return UInt64((value * 1000).rounded())  // Holds: it is in the range above.
    }

    /// An idempotency or ordering key.
    mutating func readTaskKey(_ pointer: String) throws(JSONError) -> String? {
        guard let key = try readBoundedString(pointer, upTo: Limits.keyBytes) else { return nil }
        guard !TaskSpec.isReserved(key: key) else {
            reportError(pointer, "must not start with U+0000, which is reserved for internal keys")
            return nil
        }
        return key
    }

    /// A URL that can be asked, as it was sent.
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

/// `value` without a needless fraction.
private func formatNumber(_ value: Double) -> String {
    if value.isInfinite { return "a number that is too large" }
    return Int(exactly: value).map(String.init) ?? String(value)
}

/// A step of a JSON pointer (RFC 6901), cut to what a message may repeat.
func pointerSegment(for key: String) -> String {
    // Every field of every task passes here, and hardly one needs more.
    let isPlain = key.utf8.allSatisfy { $0 != UInt8(ascii: "~") && $0 != UInt8(ascii: "/") }
    if isPlain, key.utf8.count <= APILimits.quotedBytes { return "/" + key }
    var segment = "/"
    for character in String(decoding: key.utf8.prefix(APILimits.quotedBytes), as: UTF8.self) {
        switch character {
        case "~": segment += "~0"
        case "/": segment += "~1"
        default: segment.append(character)
        }
    }
    return segment
}
