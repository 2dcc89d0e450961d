import ApusPrimitives
import Logging

/// Parses the body of `PUT /api/nodes/{node}/log-level`: the `level`, and an optional duration `for` in seconds.
enum LogLevelParser {
    static func parse(_ body: [UInt8]) throws(Problem) -> (level: Logger.Level, time: Duration?) {
        var reader = FieldReader(JSONPullParser(body), limit: APILimits.reportedErrors)
        var level: Logger.Level?
        var time: UInt64?
        do {
            try readBody(&reader, &level, &time)
            try reader.parser.expectEndOfInput()
        } catch {
            throw Problem.malformed(error)
        }
        if level == nil, reader.errors.isEmpty { reader.reportError("/level", "is required") }
        guard let level, reader.errors.isEmpty else { throw Problem.invalid(reader.errors, in: "log level") }
        return (level, time.map { .milliseconds(Int64($0)) })
    }

    private static func readBody(
        _ reader: inout FieldReader, _ level: inout Logger.Level?, _ time: inout UInt64?
    ) throws(JSONError) {
        guard try reader.expectRootObject(describedAs: "an object with \"level\"") else { return }
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: ["level", "for"])
        while let (key, fieldPointer) = try reader.nextMember(&members) {
            if key == "level" {
                level = try reader.readEnumCase(fieldPointer) { $0.rawValue }
            } else {
                time = try reader.readDuration(fieldPointer, upTo: Limits.logLevelOverrideSeconds, allowsZero: false)
            }
        }
    }
}

extension Limits {
    /// The maximum duration of a temporary log level, in seconds (one week).
    static let logLevelOverrideSeconds = 7 * 86_400
}
