import ApusPrimitives
import ApusService
import ApusTaskLedger

/// The OpenAPI description of a route.
struct Operation: Sendable {
    struct Parameter: Sendable {
        let name: String
        /// The location of the parameter: `path`, `query` or `header`.
        let location: String
        let schema: JSONValue
        let description: String
    }

    struct SuccessResponse: Sendable {
        let status: Int
        let description: String
        /// The name of the body's schema. Nil if the body is not JSON.
        let schema: String?
        var mediaType = "application/json"
    }

    /// The OpenAPI operation ID, which must be unique.
    let id: String
    let summary: String
    var parameters: [Parameter] = []
    /// The name of the request body's schema. Nil if the route takes no JSON body.
    var body: String?
    var isBodyOptional = false
    /// Whether the request body may also be NDJSON.
    var acceptsNDJSON = false
    /// Whether the route accepts a body of any media type, without a schema.
    var acceptsRawBytes = false
    let responses: [SuccessResponse]
    /// The errors that this route can return, in addition to the errors that apply to every request.
    var problems: [Problem.Kind] = []
}

extension Operation.Parameter {
    static let idempotencyKey = Self(
        name: "Idempotency-Key", location: "header",
        schema: ["type": "string", "minLength": 1, "maxLength": .integer(Int64(Limits.keyBytes + 2))],
        description: "An idempotency key. Equivalent to `idempotency_key` in the body.")
    static let traceParent = Self(
        name: "traceparent", location: "header", schema: ["type": "string"],
        description:
            "A W3C Trace Context header. It is stored in the metadata of the submitted tasks, so that workers can continue the trace."
    )
    static let declared = Self(
        name: "Apus-Declared", location: "header", schema: ["type": "string", "examples": ["resize, load"]],
        description:
            "Task types to accept even if no worker has registered them yet, as a comma-separated list (RFC 9651). "
            + "With the parameter `handler`, as in `send_email;handler`, no built-in handler runs the type."
    )
    static let callerLease = Self(
        name: "Apus-Caller-Lease", location: "header", schema: ["type": "string"],
        description:
            "The lease of the running task that makes this request. Limits on the length of a backlog then do not apply."
    )
    static let id = Self(
        name: "id", location: "path", schema: ["type": "string", "format": "uuid"], description: "The task ID.")
    static let wait = Self(
        name: "wait", location: "query", schema: ["type": "number", "minimum": 0, "maximum": 60],
        description: "Wait up to this many seconds for the task to finish.")
    static let prefer = Self(
        name: "Prefer", location: "header", schema: ["type": "string", "examples": ["wait=20"]],
        description: "`wait=SECONDS` (RFC 7240) waits up to 60 seconds for the task to "
            + "finish. The Preference-Applied response header has the value used.")

    /// Returns the `limit` and `cursor` query parameters of a paginated list. `itemsName` names the listed items, such
    /// as "Tasks".
    static func paginationParameters(forListOf itemsName: String) -> [Self] {
        [
            .query(
                "limit", ["type": "integer", "minimum": 1, "maximum": 1000, "default": 50],
                "Maximum number of \(itemsName.lowercased()) per page."),
            .query("cursor", ["type": "string", "format": "uuid"], "The `next_cursor` of the previous page."),
        ]
    }

    static func query(_ name: String, _ schema: JSONValue, _ description: String) -> Self {
        Self(name: name, location: "query", schema: schema, description: description)
    }
}
