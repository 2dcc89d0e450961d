import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusService

extension Schemas {
    static let taskSchemas: [String: JSONValue] = [
        "Submission": submissionSchema(),
        "Batch": [
            "type": "array", "maxItems": .integer(Int64(Limits.batchTasks)), "items": reference(toSchema: "Submission"),
        ],
        "Accepted": accepted, "Submitted": ["anyOf": [reference(toSchema: "Accepted"), reference(toSchema: "Task")]],
        "BatchResult": batchResult, "Task": task, "TaskSummary": taskSummary, "TaskList": taskList, "Change": change,
        "Events": TaskEventsDocument.objectSchema, "Why": TaskExplanationDocument.objectSchema,
        "Cancelled": CancelledDocument.objectSchema, "Results": results,
    ]

    /// Returns the schema of a submission, limited to the fields that `context` allows. A nil context means a
    /// standalone task.
    static func submissionSchema(in context: TaskField.Context? = nil, extraProperties: [String: JSONValue] = [:])
        -> JSONValue
    {
        var properties: [String: JSONValue] = [:]
        for field in TaskField.allCases where context.map(field.isAllowed) ?? true {
            properties[field.rawValue] = requestSchema(for: field)
            for name in field.names.dropFirst() {
                properties[name] = described(requestSchema(for: field), "Alias of `\(field.rawValue)`.")
            }
        }
        // Exactly one name of the task type must have a value. The others may be null, like any omitted field.
        let typeAlternatives = TaskField.taskType.names.map { name -> JSONValue in
            ["required": [.string(name)], "properties": .object([name: ["type": "string"]])]
        }
        return [
            "type": "object", "additionalProperties": false, "allOf": exactlyOne(of: typeAlternatives),
            "properties": .object(properties.merging(extraProperties) { $1 }),
        ]
    }

    /// Returns the value of `allOf` for an object that must match one alternative. With `oneOf` directly beside
    /// `properties`, client generators drop the properties.
    static func exactlyOne(of alternatives: [JSONValue]) -> JSONValue { [["oneOf": .array(alternatives)]] }

    static let change: JSONValue = [
        "type": "object", "additionalProperties": false, "minProperties": 1,
        "properties": [
            "priority": priority,
            "run_at": described(nullable(time), "The earliest start time, or null to start immediately."),
        ],
    ]
}
