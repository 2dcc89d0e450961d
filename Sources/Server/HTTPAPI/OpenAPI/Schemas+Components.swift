import ApusPrimitives
import ApusService
import ApusTaskLedger

extension Schemas {
    /// All schemas by name. Each feature lists its schemas next to its routes, and the names must be unique.
    static let all = [String: JSONValue](uniqueKeysWithValues: schemasByFeature.joined().map { ($0.key, $0.value) })

    private static let schemasByFeature: [[String: JSONValue]] = [
        taskSchemas, externalCompletionSchemas, retrySchemas, deadLetterSchemas, errorSchemas, workflowSchemas,
        queueSchemas, topicSchemas, scheduleSchemas, appSchemas,
        leaseSchemas, taskTypeSchemas, clusterSchemas, backupSchemas, nodeSchemas, eventSchemas, historySchemas,
        metricsSchemas, clusterKeySchemas, tokenSchemas,
        ["Problem": problem, "OpenAPI": ["type": "object"]],
    ]

    // MARK: Request fields

    static func secondsSchema(description: String, maxSeconds limit: Int) -> JSONValue {
        [
            "type": ["number", "null"], "minimum": 0, "maximum": .integer(Int64(limit)),
            "description": .string(description),
        ]
    }

    static let key: JSONValue = [
        "type": ["string", "null"], "minLength": 1, "maxLength": .integer(Int64(Limits.keyBytes)),
        "pattern": "^[^\\u0000]",
    ]

    /// Returns the schema of a nullable string of up to `maxBytes` bytes. JSON Schema's `maxLength` counts characters,
    /// so the schema accepts some strings that the server rejects.
    static func boundedStringSchema(description: String, maxBytes limit: Int) -> JSONValue {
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
}
