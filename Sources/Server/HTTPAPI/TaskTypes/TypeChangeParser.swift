import ApusAPIModel
import ApusPrimitives
import ApusViews

/// Reads the body of a PATCH of a task type: the settings to change, at least one; null takes a setting back.
struct TypeChangeParser {
    private static let names = ["endpoint", "concurrency_per_node", "breaker"]
    private static let breakerNames = ["failures", "rest"]

    private var reader: FieldReader
    private var fields: [TypeField] = []

    static func parse(_ body: [UInt8]) throws(Problem) -> [TypeField] {
        var parser = TypeChangeParser(reader: FieldReader(JSONPullParser(body), limit: APILimits.reportedErrors))
        do {
            try parser.read()
            try parser.reader.parser.finish()
        } catch {
            throw Problem.malformed(error)
        }
        guard parser.reader.errors.isEmpty else { throw Problem.invalid(parser.reader.errors, in: "settings") }
        return parser.fields
    }

    private mutating func read() throws(JSONError) {
        let list = Self.names.joined(separator: ", ")
        guard try reader.next(isObjectNamed: "an object with any of \(list)") else { return }
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: Self.names)
        while let (key, place) = try reader.next(&members) {
            // What is wrong reads as nil as well, and was reported.
            switch key {
            case "endpoint": fields.append(.endpoint(try reader.webAddress(place)))
            case "concurrency_per_node":
                fields.append(.concurrency(try reader.whole(place, in: 1...Int(UInt32.max)).map { UInt32($0) }))
            default: fields.append(.breaker(try breaker(place)))
            }
        }
        if members.met.isEmpty, reader.errors.isEmpty { reader.report("", "must set at least one of \(list)") }
    }

    private mutating func breaker(_ pointer: String) throws(JSONError) -> TypeSettings.Breaker? {
        guard try reader.next(is: .object, pointer, "an object with \"failures\" and \"rest\"") else { return nil }
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: Self.breakerNames, at: pointer)
        var breaker = TypeSettings.Breaker(failures: 5, rest: 30_000)
        while let (key, place) = try reader.next(&members) {
            if key == "failures" {
                if let failures = try reader.whole(place, in: 1...Int(Limits.breakerFailures)) {
                    breaker.failures = UInt32(failures)
                }
            } else if let rest = try reader.seconds(
                place, upTo: Int(Limits.breakerRest / 1000), allowsZero: false)
            {
                breaker.rest = UInt32(rest)
            }
        }
        return breaker
    }
}
