import ApusAPIModel
import ApusPrimitives
import ApusViews

/// Parses the body of `PATCH /api/task-types/{type}`. The body must have at least one setting, and null resets a
/// setting.
struct TaskTypeChangeParser {
    private static let fieldNames = ["endpoint", "concurrency_per_node", "breaker"]
    private static let breakerNames = ["failures", "rest"]

    private var reader: FieldReader
    private var fields: [TypeField] = []

    static func parse(_ body: [UInt8]) throws(Problem) -> [TypeField] {
        var parser = TaskTypeChangeParser(reader: FieldReader(JSONPullParser(body), limit: APILimits.reportedErrors))
        do {
            try parser.readBody()
            try parser.reader.parser.finish()
        } catch {
            throw Problem.malformed(error)
        }
        guard parser.reader.errors.isEmpty else { throw Problem.invalid(parser.reader.errors, in: "settings") }
        return parser.fields
    }

    private mutating func readBody() throws(JSONError) {
        let list = Self.fieldNames.joined(separator: ", ")
        guard try reader.expectRootObject(describedAs: "an object with any of \(list)") else { return }
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: Self.fieldNames)
        while let (key, fieldPointer) = try reader.nextMember(&members) {
            // An invalid value also reads as nil, but the reported error then fails the request.
            switch key {
            case "endpoint": fields.append(.endpoint(try reader.readURL(fieldPointer)))
            case "concurrency_per_node":
                fields.append(
                    .concurrency(try reader.readInteger(fieldPointer, in: 1...Int(UInt32.max)).map { UInt32($0) }))
            default: fields.append(.breaker(try readBreaker(fieldPointer)))
            }
        }
        if members.seen.isEmpty, reader.errors.isEmpty { reader.reportError("", "must set at least one of \(list)") }
    }

    private mutating func readBreaker(_ pointer: String) throws(JSONError) -> TypeSettings.Breaker? {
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
