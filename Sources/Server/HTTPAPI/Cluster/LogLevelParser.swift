import ApusPrimitives
import Logging

/// Parses the body of `PUT /api/nodes/{node}/log-level`: the `level`, and an optional duration `for` in seconds.
enum LogLevelParser {
    static func parse(_ body: [UInt8]) throws(Problem) -> (level: Logger.Level, time: Duration?) {
        var reader = FieldReader(JSONPullParser(body), limit: APILimits.reportedErrors)
        var level: Logger.Level?
        var durationMilliseconds: UInt64?
        do {
            try readFields(from: &reader, level: &level, durationMilliseconds: &durationMilliseconds)
            try reader.parser.requireEndOfInput()
        } catch {
            throw Problem.malformedJSON(error)
        }
        if level == nil, reader.errors.isEmpty { reader.reportError(at: "/level", "is required") }
        guard let level, reader.errors.isEmpty else { throw Problem.invalid(reader.errors, in: "log level") }
        return (level, durationMilliseconds.map { .milliseconds(Int64($0)) })
    }

    private static func readFields(
        from reader: inout FieldReader, level: inout Logger.Level?, durationMilliseconds: inout UInt64?
    ) throws(JSONError) {
        guard try reader.validateRootIsObject(describedAs: "an object with \"level\"") else { return }
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: ["level", "for"])
        while let (key, fieldPointer) = try reader.nextMember(&members) {
            if key == "level" {
                level = try reader.readEnumCase(at: fieldPointer) { $0.rawValue }
            } else {
                durationMilliseconds = try reader.readSecondsAsMilliseconds(
                    at: fieldPointer, maxSeconds: Limits.logLevelOverrideSeconds, allowsZero: false)
            }
        }
    }
}

extension Limits {
    /// The maximum duration of a temporary log level, in seconds (one week).
    static let logLevelOverrideSeconds = 7 * 86_400
}
