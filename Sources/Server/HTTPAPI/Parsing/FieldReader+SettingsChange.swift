import ApusPrimitives

extension FieldReader {
    /// Parses the body of a request that changes settings: a JSON object with at least one of `allowedFieldNames`.
    ///
    /// - Parameter readField: Reads the value of one member. Returns nil after reporting an invalid value.
    static func parseSettingsChange<Field>(
        _ body: [UInt8], allowedFieldNames: [String],
        readField: (inout FieldReader, _ key: String, _ pointer: String) throws(JSONError) -> Field?
    ) throws(Problem) -> [Field] {
        var reader = FieldReader(JSONPullParser(body), limit: APILimits.reportedErrors)
        var fields: [Field] = []
        do {
            let list = allowedFieldNames.joined(separator: ", ")
            if try reader.validateRootIsObject(describedAs: "an object with any of \(list)") {
                try reader.parser.beginObject()
                var members = Members(of: allowedFieldNames)
                while let (key, pointer) = try reader.nextMember(&members) {
                    if let field = try readField(&reader, key, pointer) { fields.append(field) }
                }
                if members.seen.isEmpty, reader.errors.isEmpty {
                    reader.reportError(at: "", "must set at least one of \(list)")
                }
            }
            try reader.parser.requireEndOfInput()
        } catch {
            throw Problem.malformedJSON(error)
        }
        guard reader.errors.isEmpty else { throw Problem.invalid(reader.errors, in: "settings") }
        return fields
    }
}
