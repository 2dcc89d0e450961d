import ApusAPIModel
import ApusPrimitives

extension FieldReader {
    /// Parses the body of a request that changes settings: an object with at least one of `names`.
    ///
    /// - Parameter readField: Reads the value of one member. Returns nil after reporting an invalid value.
    static func parseSettingsChange<Field>(
        _ body: [UInt8], names: [String],
        readField: (inout FieldReader, _ key: String, _ pointer: String) throws(JSONError) -> Field?
    ) throws(Problem) -> [Field] {
        var reader = FieldReader(JSONPullParser(body), limit: APILimits.reportedErrors)
        var fields: [Field] = []
        do {
            let list = names.joined(separator: ", ")
            if try reader.expectRootObject(describedAs: "an object with any of \(list)") {
                try reader.parser.beginObject()
                var members = Members(of: names)
                while let (key, pointer) = try reader.nextMember(&members) {
                    if let field = try readField(&reader, key, pointer) { fields.append(field) }
                }
                if members.seen.isEmpty, reader.errors.isEmpty {
                    reader.reportError("", "must set at least one of \(list)")
                }
            }
            try reader.parser.expectEndOfInput()
        } catch {
            throw Problem.malformed(error)
        }
        guard reader.errors.isEmpty else { throw Problem.invalid(reader.errors, in: "settings") }
        return fields
    }
}
