import ApusPrimitives
import ApusService
import ApusTaskLedger

/// A submission's parsed `unique` field, before it is checked against the other fields.
struct UniqueFields {
    /// The deduplication settings. The key may still contain placeholders for payload values.
    var value = Uniqueness(key: "", onRepeat: .keep)
    /// The value of `align`, in milliseconds: the length of the fixed time windows in which the payloads of duplicate
    /// submissions are collected. Nil if the submission does not set `align`.
    var align: UInt64?
}

extension FieldReader {
    /// Reads the `unique` field, which is either an object or just a key string. Returns nil if the field is null or
    /// invalid.
    mutating func readUniqueField(at jsonPointer: String) throws(JSONError) -> UniqueFields? {
        var fields = UniqueFields()
        if try parser.peekValueKind() == .string {
            guard let key = try readBoundedString(at: jsonPointer, maxBytes: Limits.keyBytes) else { return nil }
            fields.value.key = key
            return fields
        }
        guard try validateNextValueKind(.object, at: jsonPointer, describedAs: "a string or an object with \"key\"")
        else { return nil }
        let errorsBefore = errors.count
        try parser.beginObject()
        var members = Members(of: ["key", "on_repeat", "until", "at_most", "size", "align"], at: jsonPointer)
        while let (name, fieldPointer) = try nextMember(&members) {
            switch name {
            case "key": fields.value.key = try readBoundedString(at: fieldPointer, maxBytes: Limits.keyBytes) ?? ""
            case "on_repeat": fields.value.onRepeat = try readEnumCase(at: fieldPointer, nameOfCase: \.name) ?? .keep
            case "until": fields.value.until = try readDeduplicationPeriod(at: fieldPointer)
            case "at_most":
                fields.value.maxDelayMilliseconds = try readSecondsAsMilliseconds(
                    at: fieldPointer, maxSeconds: Limits.horizonSeconds)
            case "size":
                fields.value.size = try readInteger(at: fieldPointer, in: 2...Limits.appendedPayloads).map {
                    UInt32($0)
                }
            default:
                fields.align = try readSecondsAsMilliseconds(
                    at: fieldPointer, maxSeconds: Limits.timeoutSeconds, allowsZero: false)
            }
        }
        guard errors.count == errorsBefore else { return nil }
        if fields.value.key.isEmpty { reportError(at: jsonPointer + "/key", "is required") }
        let given: [(isGiven: Bool, name: String, mode: Uniqueness.Repeat)] = [
            (fields.value.until != .start, "until", .keep),
            (fields.value.maxDelayMilliseconds != nil, "at_most", .replace),
            (fields.value.size != nil, "size", .append), (fields.align != nil, "align", .append),
        ]
        for member in given where member.isGiven && member.mode != fields.value.onRepeat {
            reportError(at: "\(jsonPointer)/\(member.name)", "requires \"on_repeat\": \"\(member.mode.name)\"")
        }
        return errors.count == errorsBefore ? fields : nil
    }

    private mutating func readDeduplicationPeriod(at jsonPointer: String) throws(JSONError) -> Uniqueness.Until {
        guard try parser.peekValueKind() == .number else {
            return try readKeyword(at: jsonPointer, allowedValues: ["start", "end"]) == "end" ? .end : .start
        }
        return try readSecondsAsMilliseconds(at: jsonPointer, maxSeconds: Limits.horizonSeconds, allowsZero: false).map
        { .period($0) } ?? .start
    }
}

extension SubmissionParser {
    /// Validates the `unique` field and applies it to the task. Deduplication uses an internal ordering key, which is
    /// derived from the task's queue, type and deduplication key.
    mutating func applyUniqueFields(_ fields: UniqueFields) {
        var unique = fields.value
        if let align = fields.align {
            if hasNonNullValue(.delay) || hasNonNullValue(.runAt) {
                reader.reportError(
                    at: "/unique/align",
                    "cannot be combined with \"delay\" or \"run_at\", because it sets the start time")
            }
            let time = UInt64(clamping: now.milliseconds)
            spec.delay = align - time % align
            unique.window = time + spec.delay
            if let expiry = spec.expiry, expiry > 0, expiry <= spec.delay {
                reader.reportError(
                    at: expiresAt == nil ? "/expires_in" : "/expires_at",
                    "must be later than the end of the \"align\" window")
            }
        }
        if let limit = unique.maxDelayMilliseconds { spec.delay = min(spec.delay, limit) }
        // A subscription's payload is wrapped after it has been rendered for a message.
        if unique.onRepeat == .append, !keyContext.isInSubscription {
            guard spec.payload.count + 2 <= Limits.payloadBytes else {
                return reader.reportError(
                    at: "/payload", "must be at most \(Limits.payloadBytes - 2) bytes with \"on_repeat\": \"append\"")
            }
            spec.wrapPayloadInArray()
        }
        spec.unique = unique
        spec.orderingKey = spec.derivedOrderingKey(forUniqueKey: unique.key)
    }

    /// Replaces the placeholders in the task's keys. Those of a subscription refer to a message, which is not known yet.
    mutating func renderKeys(payload: [UInt8]) {
        guard !keyContext.isInSubscription else { return }
        do throws(InvalidKey) { try spec.renderKeys(payload: payload) } catch {
            reader.reportError(at: error.field == "unique" ? "/unique/key" : "/\(error.field)", error.failure.detail)
        }
    }
}

extension KeyTemplate.Failure {
    /// The error message, whose subject is the key.
    var detail: String {
        switch self {
        case .missingValue(let path): "refers to \(quoted(path)), which is not a field of the payload, or is null"
        case .invalidLength(let maxBytes): "must be 1 to \(maxBytes) bytes long after payload values are substituted"
        case .reserved: "must not start with U+0000, which is reserved for internal keys"
        }
    }
}

extension Schemas {
    private static let uniqueKey: JSONValue = [
        "type": "string", "minLength": 1, "maxLength": .integer(Int64(Limits.keyBytes)),
        "description":
            "The deduplication key, scoped to the queue and task type. {{payload.NAME}} is replaced by that field of the payload.",
    ]

    static let unique: JSONValue = [
        "description":
            "Deduplication. If a task with the same key has not started yet, this submission is merged into it.",
        "anyOf": [
            uniqueKey, ["type": "null"],
            [
                "type": "object", "additionalProperties": false, "required": ["key"],
                "properties": [
                    "key": uniqueKey,
                    "on_repeat": described(
                        nullable(stringEnum(Uniqueness.Repeat.allCases.map(\.name))),
                        "How a duplicate is merged. `keep` (default) keeps the first submission. `replace` "
                            + "uses the latest payload and delay. `append` collects the payloads in an array."),
                    "until": [
                        "description":
                            "With `keep`: deduplicate until the task starts (`start`), until it finishes (`end`), or for a number of seconds.",
                        "anyOf": [
                            stringEnum(["start", "end"]),
                            secondsSchema(
                                description: "The deduplication period in seconds.", maxSeconds: Limits.horizonSeconds),
                        ],
                    ],
                    "at_most": secondsSchema(
                        description:
                            "With `replace`: the maximum number of seconds by which duplicates can postpone the task.",
                        maxSeconds: Limits.horizonSeconds),
                    "size": [
                        "type": ["integer", "null"], "minimum": 2, "maximum": .integer(Int64(Limits.appendedPayloads)),
                        "description": "With `append`: start the task as soon as it has this many payloads.",
                    ],
                    "align": secondsSchema(
                        description: "With `append`: collect payloads in tumbling windows of this many seconds.",
                        maxSeconds: Limits.timeoutSeconds),
                ],
            ],
        ],
    ]
}
