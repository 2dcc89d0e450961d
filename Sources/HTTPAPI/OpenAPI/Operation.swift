import ApusAPIModel
import ApusPrimitives
import ApusTaskLedger

/// What the OpenAPI document says of a route.
struct Operation: Sendable {
    struct Parameter: Sendable {
        let name: String
        /// `path`, `query` or `header`.
        let place: String
        let schema: JSONValue
        let description: String
    }

    struct Answer: Sendable {
        let status: Int
        let description: String
        /// Name of a schema; nil for what is not JSON.
        let schema: String?
        var mediaType = "application/json"
    }

    /// Unique.
    let id: String
    let summary: String
    var parameters: [Parameter] = []
    /// Name of the schema of the body; nil if it takes none.
    var body: String?
    var isBodyOptional = false
    /// Also takes NDJSON.
    var takesLines = false
    /// Takes a body of any media type, and has no schema.
    var takesBytes = false
    let answers: [Answer]
    /// Problems that it answers besides those of every request.
    var problems: [Problem.Kind] = []
}

extension Operation.Parameter {
    static let idempotencyKey = Self(
        name: "Idempotency-Key", place: "header",
        schema: ["type": "string", "minLength": 1, "maxLength": .integer(Int64(Limits.keyBytes + 2))],
        description: "The same as idempotency_key of the body.")
    static let traceParent = Self(
        name: "traceparent", place: "header", schema: ["type": "string"],
        description: "The trace of W3C's Trace Context: kept in the metadata of the tasks, for their workers.")
    static let declared = Self(
        name: "Apus-Declared", place: "header", schema: ["type": "string", "examples": ["resize, load"]],
        description:
            "Types of tasks that are declared in code: they are taken before any worker has served them. A list of RFC 9651."
    )
    static let id = Self(
        name: "id", place: "path", schema: ["type": "string", "format": "uuid"], description: "The id of a task.")

    /// Those of a listing, whose `items` are named with a capital letter.
    static func page(of items: String) -> [Self] {
        [
            .query("limit", ["type": "integer", "minimum": 1, "maximum": 1000, "default": 50], "\(items) of a page."),
            .query("cursor", ["type": "string", "format": "uuid"], "next_cursor of the page before."),
        ]
    }

    static func query(_ name: String, _ schema: JSONValue, _ description: String) -> Self {
        Self(name: name, place: "query", schema: schema, description: description)
    }
}
