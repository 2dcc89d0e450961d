import ApusPrimitives
import ApusViews

/// Parses the body of `PATCH /api/task-types/{type}`. The body must have at least one setting, and null resets a
/// setting.
enum TaskTypeChangeParser {
    private static let fieldNames = ["endpoint", "concurrency_per_node", "breaker"]
    private static let breakerNames = ["failures", "rest"]

    static func parse(_ body: [UInt8]) throws(Problem) -> [TypeField] {
        try FieldReader.parseSettingsChange(body, allowedFieldNames: fieldNames, readField: readField)
    }

    private static func readField(from reader: inout FieldReader, named key: String, at fieldPointer: String)
        throws(JSONError) -> TypeField?
    {
        // The reader returns nil both for null, which resets a setting, and for an invalid value. An invalid value
        // still resets nothing, because the reader also reports an error that fails the whole request.
        switch key {
        case "endpoint": .endpoint(try reader.readURL(at: fieldPointer))
        case "concurrency_per_node":
            .concurrency(try reader.readInteger(at: fieldPointer, in: 1...Int(UInt32.max)).map { UInt32($0) })
        default: .breaker(try readCircuitBreaker(from: &reader, at: fieldPointer))
        }
    }

    private static func readCircuitBreaker(from reader: inout FieldReader, at jsonPointer: String) throws(JSONError)
        -> TypeSettings
        .Breaker?
    {
        guard
            try reader.validateNextValueKind(
                .object, at: jsonPointer, describedAs: "an object with \"failures\" and \"rest\"")
        else {
            return nil
        }
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: Self.breakerNames, at: jsonPointer)
        var breaker = TypeSettings.Breaker(failures: 5, cooldown: 30_000)
        while let (key, fieldPointer) = try reader.nextMember(&members) {
            if key == "failures" {
                if let failures = try reader.readInteger(at: fieldPointer, in: 1...Int(Limits.breakerFailures)) {
                    breaker.failures = UInt32(failures)
                }
            } else if let cooldown = try reader.readSecondsAsMilliseconds(
                at: fieldPointer, maxSeconds: Int(Limits.breakerCooldown / 1000), allowsZero: false)
            {
                breaker.cooldown = UInt32(cooldown)
            }
        }
        return breaker
    }
}
