import ApusAPIModel
import ApusPrimitives
import ApusTaskLedger

/// The JSON Schemas of the API's request and response bodies.
enum Schemas {
    /// All schemas by name. Each feature declares its schemas next to its routes, and the names must be unique.
    static let all = [String: JSONValue](uniqueKeysWithValues: schemasByFeature.joined().map { ($0.key, $0.value) })

    private static let schemasByFeature: [[String: JSONValue]] = [
        taskSchemas, externalCompletionSchemas, retrySchemas, deadLetterSchemas, errorSchemas, workflowSchemas,
        queueSchemas, topicSchemas, scheduleSchemas, appSchemas,
        leaseSchemas, taskTypeSchemas, clusterSchemas, backupSchemas, nodeSchemas, eventSchemas, historySchemas,
        metricsSchemas, clusterKeySchemas, tokenSchemas,
        ["Problem": problem, "OpenAPI": ["type": "object"]],
    ]

    // MARK: Building blocks

    static func reference(_ name: String) -> JSONValue { ["$ref": .string("#/components/schemas/\(name)")] }

    static let string: JSONValue = ["type": "string"]
    static let boolean: JSONValue = ["type": "boolean"]
    static let count: JSONValue = ["type": "integer", "minimum": 0]
    static let number: JSONValue = ["type": "number"]
    static let time: JSONValue = ["type": "string", "format": "date-time"]
    static let uuid: JSONValue = ["type": "string", "format": "uuid"]
    static let status: JSONValue = stringEnum(TaskStatus.allCases.map(\.name))
    /// The schema of a task type name. The real limit is in bytes, so `maxLength`, which counts characters, is only an
    /// upper bound.
    static let name: JSONValue = [
        "type": "string", "minLength": 1, "maxLength": .integer(Int64(Limits.nameBytes)),
        "pattern": "^[^\\u0000-\\u001f\\u007f]+$",
    ]

    static func stringEnum(_ words: [String]) -> JSONValue {
        ["type": "string", "enum": .array(words.map { .string($0) })]
    }

    static func array(_ items: JSONValue) -> JSONValue { ["type": "array", "items": items] }

    static func nullable(_ schema: JSONValue) -> JSONValue {
        guard case .object(var members) = schema, let type = members["type"] else {
            return ["anyOf": [schema, ["type": "null"]]]
        }
        members["type"] = [type, "null"]
        if case .array(let values)? = members["enum"] { members["enum"] = .array(values + [.null]) }
        return .object(members)
    }

    static func described(_ schema: JSONValue, _ description: String) -> JSONValue {
        schema.with("description", .string(description))
    }

    /// Returns the schema of an object whose properties are all required, except for those in `optional`.
    static func object(_ properties: [String: JSONValue], optional: Set<String> = []) -> JSONValue {
        let required = properties.keys.filter { !optional.contains($0) }.sorted()
        return [
            "type": "object", "properties": .object(properties), "required": .array(required.map { .string($0) }),
        ]
    }

    // MARK: Request fields

    static func seconds(_ description: String, upTo limit: Int) -> JSONValue {
        [
            "type": ["number", "null"], "minimum": 0, "maximum": .integer(Int64(limit)),
            "description": .string(description),
        ]
    }

    static let key: JSONValue = [
        "type": ["string", "null"], "minLength": 1, "maxLength": .integer(Int64(Limits.keyBytes)),
        "pattern": "^[^\\u0000]",
    ]

    /// Returns the schema of a nullable string of up to `limit` bytes. `maxLength` counts characters, so it is only an
    /// upper bound.
    static func boundedString(_ description: String, upTo limit: Int) -> JSONValue {
        [
            "type": ["string", "null"], "minLength": 1, "maxLength": .integer(Int64(limit)),
            "description": .string("\(description) At most \(limit) bytes."),
        ]
    }

    static let priority: JSONValue = [
        "description": "Priority from 1 (lowest) to 10 (highest), or a priority name.",
        "anyOf": [
            ["type": "integer", "minimum": 1, "maximum": 10], stringEnum(["low", "normal", "high", "critical"]),
            ["type": "null"],
        ],
    ]

    static let callbackURL: JSONValue = [
        "type": ["string", "null"], "maxLength": .integer(Int64(Limits.urlBytes)),
        "pattern": "^[hH][tT][tT][pP][sS]?://",
        "description":
            "Webhook URL that receives a POST when the task or workflow finishes. Delivery is at least once, signed per Standard Webhooks. Requires a webhook secret on the node.",
    ]

    // MARK: Response fields

    static let missing = described(
        array(string),
        "Nodes that did not respond or whose tasks were moving to another node. If not empty, the response may be incomplete."
    )

    private static let problem = object(
        [
            "type": string, "title": string, "status": count, "detail": string,
            "errors": array(object(["pointer": string, "detail": string])), "id": uuid,
            "offset": described(count, "For malformed JSON, the byte offset of the syntax error."),
        ], optional: ["errors", "id", "offset"])
}

extension JSONValue {
    /// Returns a copy of this object with `key` set to `value`. A value that is not an object is returned unchanged.
    func with(_ key: String, _ value: JSONValue) -> JSONValue {
        guard case .object(var members) = self else { return self }
        members[key] = value
        return .object(members)
    }
}
