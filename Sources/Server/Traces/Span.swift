import ApusPrimitives

/// An OpenTelemetry span.
struct Span: Hashable, Sendable {
    /// The span kind. Raw values are those of OTLP.
    enum Kind: Int, Sendable {
        case internalOperation = 1
        case producer = 4
        case consumer = 5
    }

    enum Value: Hashable, Sendable {
        case text(String)
        case number(Int64)
    }

    struct Attribute: Hashable, Sendable {
        var name: String
        var value: Value

        init(_ name: String, _ value: String) {
            self.name = name
            self.value = .text(value)
        }

        init(_ name: String, _ value: Int64) {
            self.name = name
            self.value = .number(value)
        }
    }

    var trace: TraceID
    var id: UInt64
    /// The ID of the parent span, or nil for a root span.
    var parent: UInt64?
    var name: String
    var kind: Kind
    var start: Timestamp
    var end: Timestamp
    var attributes: [Attribute]
    /// The error message, or nil if the span succeeded.
    var errorMessage: String?
}
