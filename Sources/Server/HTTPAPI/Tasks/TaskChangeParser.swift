import ApusPrimitives
import ApusTaskLedger

/// Parses the body of `PATCH /api/tasks/{id}`, which must set `priority`, `run_at` or both. A null `run_at` makes the
/// task due immediately.
struct TaskChangeParser {
    private var reader: FieldReader
    private var priority: Priority?
    private var delay: UInt64?

    static func parse(_ body: [UInt8], now: Timestamp) throws(Problem) -> TaskChange {
        var parser = TaskChangeParser(reader: FieldReader(JSONPullParser(body), limit: APILimits.reportedErrors))
        do {
            try parser.readRequestBody(now: now)
            try parser.reader.parser.requireEndOfInput()
        } catch {
            throw Problem.malformedJSON(error)
        }
        guard parser.reader.errors.isEmpty else { throw Problem.invalid(parser.reader.errors, in: "change") }
        return .change(priority: parser.priority, delay: parser.delay)
    }

    private mutating func readRequestBody(now: Timestamp) throws(JSONError) {
        guard try reader.validateRootIsObject(describedAs: "an object with \"priority\" or \"run_at\"") else { return }
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: ["priority", "run_at"])
        while let (key, fieldPointer) = try reader.nextMember(&members) {
            if key == "priority" {
                priority = try reader.readPriority(at: fieldPointer)
            } else {
                try readStartTime(at: fieldPointer, now: now)
            }
        }
        if priority == nil, delay == nil, reader.errors.isEmpty {
            reader.reportError(at: "", "must set \"priority\", \"run_at\" or both")
        }
    }

    private mutating func readStartTime(at fieldPointer: String, now: Timestamp) throws(JSONError) {
        if try reader.parser.peekValueKind() == .null {
            try reader.parser.skipValue()
            delay = 0
            return
        }
        guard let time = try reader.readTimestamp(at: fieldPointer) else { return }
        guard time.milliseconds <= now.milliseconds + Int64(Limits.horizonSeconds) * 1000 else {
            return reader.reportError(
                at: fieldPointer, "must be at most \(Limits.horizonSeconds) seconds in the future")
        }
        delay = UInt64(max(0, time.milliseconds - now.milliseconds))
    }
}

extension FieldReader {
    /// Returns whether the body is a JSON object. Any other value, including null, is skipped and reported as an error
    /// of the whole body.
    mutating func validateRootIsObject(describedAs expectedShape: String) throws(JSONError) -> Bool {
        let kind = try parser.peekValueKind()
        if kind == .object { return true }
        try parser.skipValue()
        reportError(at: "", "must be \(expectedShape), got \(kind.name)")
        return false
    }

    /// Reads a priority, which is an integer from 1 to 10 or a name such as `high`. Returns nil if the value is null or
    /// invalid.
    mutating func readPriority(at jsonPointer: String) throws(JSONError) -> Priority? {
        guard try parser.peekValueKind() == .string else {
            return try readInteger(at: jsonPointer, in: 1...10).flatMap { Priority($0) }
        }
        switch try readKeyword(at: jsonPointer, allowedValues: ["low", "normal", "high", "critical"]) {
        case "low": return .low
        case "normal": return .normal
        case "high": return .high
        case "critical": return .critical
        default: return nil
        }
    }
}
