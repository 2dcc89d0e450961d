import ApusAPIModel
import ApusPrimitives
import ApusViews

/// Parses the body of `PATCH /api/queues/{queue}`. The body must have at least one setting, and null resets a setting.
enum QueueChangeParser {
    static let fieldNames = [
        "paused", "max_length", "max_bytes", "max_retries", "retry", "timeout", "weight", "rate_limit", "concurrency",
        "per_key",
    ]

    static func parse(_ body: [UInt8]) throws(Problem) -> [QueueField] {
        try FieldReader.parseSettingsChange(body, allowedFieldNames: fieldNames, readField: readSettings).flatMap(
            \.self)
    }

    private static func readSettings(from reader: inout FieldReader, named key: String, at jsonPointer: String)
        throws(JSONError) -> [QueueField]?
    {
        guard key == "per_key" else {
            return try readNullableSetting(from: &reader, named: key, at: jsonPointer).map { [$0] }
        }
        let isNull = try reader.parser.peekValueKind() == .null
        guard try reader.validateNextValueKind(.object, at: jsonPointer) else {
            return isNull ? [.keyConcurrency(nil), .keyRate(nil)] : nil
        }
        try reader.parser.beginObject()
        var members = FieldReader.Members(of: ["concurrency", "rate_limit"], at: jsonPointer)
        var fields: [QueueField] = []
        while let (key, jsonPointer) = try reader.nextMember(&members) {
            switch try readNullableSetting(from: &reader, named: key, at: jsonPointer) {
            case .concurrency(let value)?: fields.append(.keyConcurrency(value))
            case .rate(let value)?: fields.append(.keyRate(value))
            default: break
            }
        }
        if members.seen.isEmpty, reader.errors.isEmpty {
            reader.reportError(at: jsonPointer, "must set concurrency or rate_limit, or be null to remove the limits")
        }
        return fields
    }

    private static func fieldWithDefaultValue(named key: String) -> QueueField? {
        switch key {
        case "paused": .isPaused(false)
        case "max_length": .maxLength(nil)
        case "max_bytes": .maxBytes(nil)
        case "max_retries": .maxRetries(nil)
        case "retry": .retry(nil)
        case "timeout": .timeout(nil)
        case "weight": .weight(nil)
        case "rate_limit": .rate(nil)
        case "concurrency": .concurrency(nil)
        default: nil
        }
    }

    private static func readNullableSetting(from reader: inout FieldReader, named key: String, at jsonPointer: String)
        throws(JSONError) -> QueueField?
    {
        guard try reader.parser.peekValueKind() == .null else {
            return try readNonNullSetting(from: &reader, named: key, at: jsonPointer)
        }
        try reader.parser.skipValue()
        return fieldWithDefaultValue(named: key)
    }

    private static func readNonNullSetting(from reader: inout FieldReader, named key: String, at jsonPointer: String)
        throws(JSONError) -> QueueField?
    {
        switch key {
        case "paused": try reader.readBool(at: jsonPointer).map { .isPaused($0) }
        case "max_length":
            try reader.readInteger(at: jsonPointer, in: 0...Int(UInt32.max)).map { .maxLength(UInt32($0)) }
        case "max_bytes":
            try reader.readInteger(at: jsonPointer, in: 0...Int(Limits.queueBytes)).map { .maxBytes(UInt64($0)) }
        case "max_retries":
            try reader.readInteger(at: jsonPointer, in: 0...Limits.retries).map { .maxRetries(UInt16($0)) }
        case "retry":
            try reader.validateNextValueKind(.object, at: jsonPointer)
                ? .retry(try reader.readRetryPolicy(at: jsonPointer, defaults: RetryPolicy(maxRetries: 0)))
                : nil
        case "timeout":
            try reader.readSecondsAsMilliseconds(at: jsonPointer, maxSeconds: Limits.timeoutSeconds, allowsZero: false)
                .map {
                    .timeout(UInt32($0))
                }
        case "weight":
            try reader.readInteger(at: jsonPointer, in: 1...Int(Limits.queueWeight)).map { .weight(UInt16($0)) }
        case "rate_limit":
            try reader.readNumber(at: jsonPointer, in: 0.001...Double(Limits.queueRate / 1000)).map {
                .rate(UInt32(($0 * 1000).rounded()))
            }
        case "concurrency":
            try reader.readInteger(at: jsonPointer, in: 1...Int(UInt32.max)).map { .concurrency(UInt32($0)) }
        default: nil
        }
    }
}

extension FieldReader {
    mutating func readBool(at jsonPointer: String) throws(JSONError) -> Bool? {
        guard try validateNextValueKind(.boolean, at: jsonPointer, describedAs: "true or false") else { return nil }
        let range = try parser.skipValue()
        return parser.bytes[range.lowerBound] == UInt8(ascii: "t")
    }

    /// Reads a retry policy: an object with any of `backoff`, `base`, `max` and `jitter`. Omitted fields keep their
    /// values from the given default policy.
    mutating func readRetryPolicy(at jsonPointer: String, defaults policy: RetryPolicy) throws(JSONError) -> RetryPolicy
    {
        var policy = policy
        guard try validateNextValueKind(.object, at: jsonPointer) else { return policy }
        try parser.beginObject()
        var members = Members(of: ["backoff", "base", "max", "jitter"], at: jsonPointer)
        while let (key, jsonPointer) = try nextMember(&members) {
            switch key {
            case "backoff": policy.backoff = try readEnumCase(at: jsonPointer, nameOfCase: \.name) ?? policy.backoff
            case "base":
                if let base = try readSecondsAsMilliseconds(at: jsonPointer, maxSeconds: APILimits.retryDelaySeconds) {
                    policy.base = UInt32(base)
                }
            case "max":
                let maximum = try readSecondsAsMilliseconds(at: jsonPointer, maxSeconds: APILimits.retryDelaySeconds)
                if let maximum { policy.maximum = UInt32(maximum) }
            default:
                if let jitter = try readNumber(at: jsonPointer, in: 0...1) {
                    policy.jitter = UInt16((jitter * 1000).rounded())
                }
            }
        }
        return policy
    }
}
