import ApusAPIModel
import ApusPrimitives
import ApusTaskLedger

extension FieldReader {
    /// Reads the log lines of a failed attempt, and returns them in the format of `TaskFailure.logs`. The oldest lines are
    /// dropped if there are too many, because rejecting the report would also lose the error.
    mutating func readAttemptLogs(at jsonPointer: String) throws(JSONError) -> [UInt8] {
        let isNull = try parser.peekValueKind() == .null
        let range = try parser.skipValue()
        guard !isNull else { return [] }
        guard range.count <= Limits.reportedLogBytes else {
            reportError(
                at: jsonPointer,
                "must be at most \(Limits.reportedLogBytes) bytes, got \(range.count); send fewer lines")
            return []
        }
        switch AttemptLogs(json: Array(parser.bytes[range])) {
        case .lines(let lines):
            return Self.json(ofLast: lines)
        case let logs?:
            let json = JSONWriter.encodedBytes(of: logs)
            if json.count <= Limits.attemptLogBytes { return json }
            reportError(
                at: jsonPointer,
                "must be at most \(Limits.attemptLogBytes) bytes when encoded, got \(json.count); send fewer lines")
        case nil:
            reportError(at: jsonPointer, "must be an array of strings, or {\"\(AttemptLogs.encodedMember)\": BASE64}")
        }
        return []
    }

    /// Encodes the last lines that fit. If even the last one does not, its start is kept.
    private static func json(ofLast lines: [String]) -> [UInt8] {
        guard let last = lines.last else { return [] }
        var size = 1
        let fitting = lines.reversed().prefix { line in
            size += JSONWriter.encodedBytes(of: line).count + 1
            return size <= Limits.attemptLogBytes
        }
        // JSON needs up to six bytes for one.
        let kept =
            fitting.isEmpty
            ? [last.truncatedPrefix(maxBytes: Limits.attemptLogBytes / 8)] : Array(lines.suffix(fitting.count))
        return JSONWriter.encodedBytes(of: AttemptLogs.lines(kept))
    }
}

extension Limits {
    /// The maximum size of the log lines in a report, which bounds the memory for parsing them.
    static let reportedLogBytes = 1 << 20
}
