import ApusAPIModel
import ApusPrimitives
import ApusViews

/// Parses the body of `PATCH /api/task-types/{type}`. The body must have at least one setting, and null resets a
/// setting.
enum TaskTypeChangeParser {
    private static let fieldNames = ["endpoint", "concurrency_per_node", "breaker"]
    private static let breakerNames = ["failures", "rest"]

    static func parse(_ body: [UInt8]) throws(Problem) -> [TypeField] {
        try FieldReader.parseSettingsChange(body, names: fieldNames, readField: readField)
    }

    private static func readField(from reader: inout FieldReader, named key: String, _ fieldPointer: String)
        throws(JSONError) -> TypeField?
    {
        // An invalid value also reads as nil, but the reported error then fails the request.
        switch key {
        case "endpoint": .endpoint(try reader.readURL(fieldPointer))
        case "concurrency_per_node":
            .concurrency(try reader.readInteger(fieldPointer, in: 1...Int(UInt32.max)).map { UInt32($0) })
        default: .breaker(try readBreaker(from: &reader, fieldPointer))
        }
    }

    private static func readBreaker(from reader: inout FieldReader, _ pointer: String) throws(JSONError) -> TypeSettings
        .Breaker?
    {
        guard try reader.expectValue(of: .object, pointer, "an object with \"failures\" and \"rest\"") else {
            return nil
        }
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: Self.breakerNames, at: pointer)
        var breaker = TypeSettings.Breaker(failures: 5, cooldown: 30_000)
        while let (key, fieldPointer) = try reader.nextMember(&members) {
            if key == "failures" {
                if let failures = try reader.readInteger(fieldPointer, in: 1...Int(Limits.breakerFailures)) {
                    breaker.failures = UInt32(failures)
                }
            } else if let cooldown = try reader.readDuration(
                fieldPointer, upTo: Int(Limits.breakerCooldown / 1000), allowsZero: false)
            {
                breaker.cooldown = UInt32(cooldown)
            }
        }
        return breaker
    }
}
