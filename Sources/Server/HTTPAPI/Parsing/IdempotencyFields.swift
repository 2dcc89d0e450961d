import ApusPrimitives
import ApusTaskLedger

/// A request's idempotency key, and the period for which the key prevents duplicates. The key can be in the header, in
/// the body, or in both if the values are equal.
struct IdempotencyFields {
    /// The value of the `Idempotency-Key` header. Nil if the request has no such header.
    let header: String?
    private var key: String?
    private var window: UInt64?

    init(header: String?) { self.header = header }

    /// Reads the `idempotency_key` field of the body.
    mutating func readKey(at jsonPointer: String, from reader: inout FieldReader) throws(JSONError) {
        key = try reader.readIdempotencyOrOrderingKey(at: jsonPointer) ?? key
    }

    /// Reads the `idempotency_window` field of the body.
    mutating func readWindow(at jsonPointer: String, from reader: inout FieldReader) throws(JSONError) {
        window = try reader.readSecondsAsMilliseconds(
            at: jsonPointer, maxSeconds: Limits.horizonSeconds, allowsZero: false)
    }

    var hasKey: Bool { key ?? header != nil }

    /// The validation error for the combination of header and fields. Nil if the combination is valid.
    var problem: (pointer: String, detail: String)? {
        if let header, let key, header != key {
            return (
                "/idempotency_key", "differs from the Idempotency-Key header \(quoted(header)); set only one of them"
            )
        }
        if key == nil, header == nil, window != nil {
            return ("/idempotency_window", "requires idempotency_key or an Idempotency-Key header")
        }
        return nil
    }

    /// Returns the request's idempotency settings, or nil if the request has no idempotency key. By default, the key
    /// prevents duplicates for one day.
    func idempotencySettings(bodyDigest: @autoclosure () -> BodyDigest) -> TaskSpec.Idempotency? {
        (key ?? header).map {
            TaskSpec.Idempotency(key: $0, body: bodyDigest(), window: window ?? Limits.keyWindow)
        }
    }
}
