import ApusPrimitives
import ApusTaskLedger

/// A request's idempotency key and window. The key can be in the header, in the body, or in both if the values are
/// equal.
struct IdempotencyFields {
    /// The value of the `Idempotency-Key` header.
    let header: String?
    private var key: String?
    private var window: UInt64?

    init(header: String?) { self.header = header }

    /// Reads the `idempotency_key` field of the body.
    mutating func readKey(_ pointer: String, _ reader: inout FieldReader) throws(JSONError) {
        key = try reader.readTaskKey(pointer) ?? key
    }

    /// Reads the `idempotency_window` field of the body.
    mutating func readWindow(_ pointer: String, _ reader: inout FieldReader) throws(JSONError) {
        window = try reader.readDuration(pointer, upTo: Limits.horizonSeconds, allowsZero: false)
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

    /// Returns the idempotency settings, or nil if the request has no key. The window defaults to one day.
    func idempotency(of body: @autoclosure () -> BodyDigest) -> TaskSpec.Idempotency? {
        (key ?? header).map {
            TaskSpec.Idempotency(key: $0, body: body(), window: window ?? Limits.keyWindow)
        }
    }
}
