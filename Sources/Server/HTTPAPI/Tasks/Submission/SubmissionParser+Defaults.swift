import ApusAPIModel
import ApusPrimitives

/// Parses and applies the defaults that an app declares for a task type. A default applies if the submission omits that
/// field or sets it to null.
extension SubmissionParser {
    static let defaultableFieldNames = [
        "queue", "priority", "max_retries", "retry", "timeout", "delivery", "result_ttl",
    ]

    /// Returns the validation errors in a task type's defaults.
    static func validationErrors(inDefaults defaultsJSON: [UInt8], now: Timestamp) throws(JSONError) -> [ProblemDocument
        .Item]
    {
        var parser = SubmissionParser(
            JSONPullParser(defaultsJSON), now: now, idempotencyKey: nil, settings: nil,
            errorLimit: APILimits.reportedErrors)
        let names = defaultableFieldNames.joined(separator: ", ")
        guard try parser.reader.validateRootIsObject(describedAs: "an object with any of \(names)") else {
            return parser.reader.errors
        }
        try parser.reader.parser.beginObject()
        var members = FieldReader.Members(of: defaultableFieldNames)
        while let (key, fieldPointer) = try parser.reader.nextMember(&members) {
            if let field = TaskField(key) { try parser.readValue(of: field, at: fieldPointer) }
        }
        return parser.reader.errors
    }

    /// Applies the task type's defaults to the fields that the client omitted.
    mutating func applyTypeDefaults(_ defaultsJSON: [UInt8]) {
        var otherReader = FieldReader(JSONPullParser(defaultsJSON), limit: 1)
        swap(&reader, &otherReader)
        defer { swap(&reader, &otherReader) }
        do throws(JSONError) {
            try reader.parser.beginObject()
            var isFirst = true
            while let key = try reader.parser.readNextKey(isFirst: &isFirst) {
                guard let field = TaskField(key), !hasNonNullValue(field), try reader.parser.peekValueKind() != .null
                else {
                    try reader.parser.skipValue()
                    continue
                }
                try readValue(of: field, at: "")
                defaultedFields.insert(field)
            }
        } catch {
            // A syntax error is not expected, because the defaults were validated before they were stored. If one
            // occurs, the defaults read so far still apply.
        }
    }
}
