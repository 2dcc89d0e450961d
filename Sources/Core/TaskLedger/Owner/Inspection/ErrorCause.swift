public import ApusPrimitives

/// The cause and source location of a failure, parsed from its message. Ledgers store only the message.
///
/// | Message format | Cause | Location |
/// | --- | --- | --- |
/// | Apus client libraries | the first line | the second line: `  at shop/pay.py:88 in charge, shop 42` |
/// | Python traceback | the line after the last frame | the last frame outside any library |
/// | JavaScript `stack` | the first line | the first frame outside any library |
/// | any other | the first line | none |
public struct ErrorCause: Hashable, Sendable {
    public struct Location: Hashable, Sendable {
        /// The file name with only its parent directory, because the full path may differ between machines.
        public var file: String
        public var line: Int
        public var function: String

        public var text: String { "\(file):\(line) in \(function)" }
        /// The location without the line number, which changes between deployments.
        public var stableText: String { "\(file) in \(function)" }
    }

    public let type: String
    /// A one-line description of the error, without the error type and at most `Limits.causeBytes` long. May be empty.
    public private(set) var cause = ""
    public private(set) var location: Location?
    /// The version of the code that failed, if the worker reported it.
    public private(set) var version: String?
    /// The part of the error message that contains details such as a stack trace. Nil if the message has no such part.
    public private(set) var trace: String?

    public init(of failure: TaskFailure) {
        type = failure.type
        var lines = failure.message.utf8.split(separator: 10, omittingEmptySubsequences: false).map {
            Substring($0.last == 13 ? $0.dropLast() : $0)
        }
        if lines[0].hasPrefix("  + Exception Group Traceback") {
            lines = ["Traceback ("] + lines.compactMap(Self.strippingExceptionGroupBorder)
        }
        guard let start = lines.firstIndex(where: { !$0.isEmpty }) else { return }
        var line = lines[start]
        // The location is normally on the second line, but is on the first line if the exception has no message.
        if let locationLine = lines.prefix(2).firstIndex(where: { $0.hasPrefix("  at ") }),
            tryParseClientLibraryLocation(lines[locationLine].dropFirst(5))
        {
            line = locationLine == 0 ? "" : lines[0]
            trace = Self.stackTrace(joining: lines[(locationLine + 1)...])
        } else if line.hasPrefix("Traceback (") || line.hasPrefix("... ") || line.hasPrefix("  "),
            let last = lines.lastIndex(where: { $0.hasPrefix(Self.pythonFramePrefix) })
        {
            line = lines[last...].first { !$0.isEmpty && !$0.hasPrefix(" ") } ?? ""
            let frames = lines.reversed().lazy.filter { $0.hasPrefix(Self.pythonFramePrefix) }
            location =
                frames.filter { !Self.isLibraryFrame($0) }.compactMap(Self.parsePythonFrame).first
                ?? frames.first.flatMap(Self.parsePythonFrame)
            trace = failure.message
        } else {
            let frames = lines[start...].dropFirst().lazy.filter { $0.hasPrefix("    at ") }
            location = frames.first { !Self.isLibraryFrame($0) }.flatMap(Self.parseJavaScriptFrame)
            trace = Self.stackTrace(joining: lines[(start + 1)...])
        }
        cause = String(removingErrorTypePrefix(from: line)).truncatedPrefix(maxBytes: Limits.causeBytes)
    }

    /// The cause with its variable parts replaced by `*` (see `ErrorPattern`). Uses the source location instead if the
    /// cause is empty.
    public var pattern: String { ErrorPattern(of: cause.isEmpty ? location?.stableText ?? "" : cause).text }

    /// Returns the ID of this error's group. Failures of one task type get the same ID if they have the same error
    /// type, message pattern and source location.
    public func errorGroupID(forTaskType taskType: String) -> ErrorGroupID {
        ErrorGroupID(of: [taskType, type, ErrorPattern(of: cause).text, location?.stableText ?? ""])
    }

    private static let pythonFramePrefix = "  File \""

    /// Removes the border that Python draws around the members of an exception group. Returns nil for a line that has
    /// only the border.
    private static func strippingExceptionGroupBorder(from line: Substring) -> Substring? {
        let text = line.drop { $0 == " " }
        return text.hasPrefix("| ") ? text.dropFirst(2) : nil
    }

    /// Removes a leading error type: `shop.errors.PaymentError: card expired` becomes `card expired`.
    private func removingErrorTypePrefix(from line: Substring) -> Substring {
        let head = line.prefix { $0 != ":" && $0 != " " }
        guard head == type || head.hasSuffix("." + type) else { return line }
        let remainder = line[head.endIndex...]
        return remainder.isEmpty || remainder.hasPrefix(": ") ? remainder.dropFirst(2) : line
    }

    private mutating func tryParseClientLibraryLocation(_ text: Substring) -> Bool {
        // Search for the " in " separator only after the first colon, because a directory name in the path may also
        // contain " in ".
        guard let first = text.firstIndex(of: ":"), let (end, remainder) = text[first...].splitOnce(at: " in "),
            let colon = end.lastIndex(of: ":")
        else { return false }
        let (function, app) = remainder.splitOnce(at: ", ") ?? (remainder, "")
        location = Self.makeLocation(path: text[..<colon], lineNumber: end[colon...].dropFirst(), function: function)
        if location != nil, !app.isEmpty { version = String(app).truncatedPrefix(maxBytes: Limits.errorLocationBytes) }
        return location != nil
    }

    private static func parsePythonFrame(_ line: Substring) -> Location? {
        guard let (path, remainder) = line.dropFirst(pythonFramePrefix.count).splitOnce(at: "\", line "),
            let (number, function) = remainder.splitOnce(at: ", in ")
        else { return nil }
        return makeLocation(path: path, lineNumber: number, function: function)
    }

    /// Parses a frame such as `at charge (/app/shop/pay.js:88:11)`, with or without the function name.
    private static func parseJavaScriptFrame(_ line: Substring) -> Location? {
        let (function, spot) = line.dropFirst(7).splitOnce(at: " (") ?? ("<anonymous>", line.dropFirst(7))
        let parts = spot.split(separator: ":")
        guard parts.count >= 3 else { return nil }
        return makeLocation(path: parts[parts.count - 3], lineNumber: parts[parts.count - 2], function: function)
    }

    private static func makeLocation(path: Substring, lineNumber line: Substring, function: Substring) -> Location? {
        guard let line = UInt32(line), !function.isEmpty else { return nil }
        let file = path.split { $0 == "/" || $0 == "\\" }.suffix(2).joined(separator: "/")
        return Location(
            file: file.truncatedSuffix(maxBytes: Limits.errorLocationBytes), line: Int(line),
            function: String(function).truncatedPrefix(maxBytes: Limits.errorLocationBytes))
    }

    private static func isLibraryFrame(_ frame: Substring) -> Bool {
        ["-packages/", "/lib/python", "/apus.py", "<frozen ", "/node_modules/", "node:"].contains {
            frame.splitOnce(at: $0) != nil
        }
    }

    private static func stackTrace(joining lines: ArraySlice<Substring>) -> String? {
        let remainder = lines.drop(while: \.isEmpty)
        return remainder.isEmpty ? nil : remainder.joined(separator: "\n")
    }
}

/// Identifies an error group with eight hexadecimal digits, which are the same on every node.
public struct ErrorGroupID: Hashable, Comparable, Sendable, CustomStringConvertible {
    public let rawValue: UInt32

    public init(rawValue: UInt32) { self.rawValue = rawValue }

    public init?(_ text: String) {
        guard text.utf8.count == 8, text.allSatisfy(\.isHexDigit), let value = UInt32(text, radix: 16) else {
            return nil
        }
        rawValue = value
    }

    /// Hashes the parts with FNV-1a, because Swift's hash values differ between processes.
    init(of parts: [String]) {
        var hash: UInt32 = 0x811C_9DC5
        for part in parts {
            for byte in part.utf8 { hash = (hash ^ UInt32(byte)) &* 0x0100_0193 }
            hash = (hash ^ 0xFF) &* 0x0100_0193
        }
        rawValue = hash
    }

    public var description: String { String(String(UInt64(rawValue) | 1 << 32, radix: 16).dropFirst()) }

    public static func < (a: Self, b: Self) -> Bool { a.rawValue < b.rawValue }
}

extension Substring {
    /// Returns the text before and after the first occurrence of an ASCII separator, or nil if the separator does not
    /// occur. Compares bytes, which is much faster than comparing characters.
    fileprivate func splitOnce(at separator: String) -> (Substring, Substring)? {
        var start = utf8.startIndex
        while let first = separator.utf8.first, let found = utf8[start...].firstIndex(of: first) {
            if utf8[found...].starts(with: separator.utf8) {
                return (Substring(utf8[..<found]), Substring(utf8[found...].dropFirst(separator.utf8.count)))
            }
            start = utf8.index(after: found)
        }
        return nil
    }
}

extension Limits {
    public static let causeBytes = 256
    /// The maximum length in bytes of the file name, function name or code version that is parsed from an error
    /// message.
    public static let errorLocationBytes = 128
}
