import ApusAPIModel
import ApusPrimitives
import ApusTaskLedger

/// Parses and applies the defaults that an app declares for a task type. A default applies if the submission omits that
/// field.
extension SubmissionParser {
    static let defaultableFieldNames = [
        "queue", "priority", "max_retries", "retry", "timeout", "delivery", "result_ttl",
    ]

    /// Returns the validation errors in a task type's defaults.
    static func errors(inDefaults bytes: [UInt8], now: Timestamp) throws(JSONError) -> [ProblemDocument.Item] {
        var parser = SubmissionParser(
            JSONPullParser(bytes), now: now, key: nil, settings: nil, errorLimit: APILimits.reportedErrors)
        let names = defaultableFieldNames.joined(separator: ", ")
        guard try parser.reader.expectRootObject(describedAs: "an object with any of \(names)") else {
            return parser.reader.errors
        }
        try parser.reader.parser.beginObject()
        var members = FieldReader.Members(of: defaultableFieldNames)
        while let (key, fieldPointer) = try parser.reader.nextMember(&members) {
            if let field = TaskField(key) { try parser.readValue(of: field, fieldPointer) }
        }
        return parser.reader.errors
    }

    /// Applies the task type's defaults to the fields that the client omitted.
    mutating func applyTypeDefaults(_ defaults: [UInt8]) {
        var otherReader = FieldReader(JSONPullParser(defaults), limit: 1)
        swap(&reader, &otherReader)
        defer { swap(&reader, &otherReader) }
        do throws(JSONError) {
            try reader.parser.beginObject()
            var isFirst = true
            while let key = try reader.parser.nextKey(isFirst: &isFirst) {
                guard let field = TaskField(key), !isPresent(field), try reader.parser.peekValueKind() != .null else {
                    try reader.parser.skipValue()
                    continue
                }
                try readValue(of: field, "")
                defaultedFields.insert(field)
            }
        } catch {
            // The defaults were validated before they were stored. After a syntax error, the fields read so far still
            // apply.
        }
    }
}
