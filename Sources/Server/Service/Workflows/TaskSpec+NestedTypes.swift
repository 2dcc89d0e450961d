import ApusPrimitives
public import ApusTaskLedger

extension TaskSpec {
    /// The JSON field names that may specify a task's type.
    public static let typeFieldNames = ["task_type", "name", "type"]

    /// The task types that must be known for this task to be accepted: its own type and, for an `apus.workflow` task,
    /// every type in the nested workflow.
    public var requiredTypes: [String] {
        type == Self.nestedType ? [type] + Self.taskTypes(inWorkflow: payload) : [type]
    }

    private static func taskTypes(inWorkflow json: [UInt8]) -> [String] {
        let single = ["gather", "on_success", "on_failure", "always"].compactMap { jsonMember($0, of: json) }
        let steps = ["tasks", "chain"].compactMap { jsonMember($0, of: json) }.flatMap(jsonElements)
        return (steps + single).flatMap(taskTypes(inTask:))
    }

    private static func taskTypes(inTask json: [UInt8]) -> [String] {
        var parser = JSONPullParser(typeFieldNames.lazy.compactMap { jsonMember($0, of: json) }.first ?? [])
        // Dropped: a missing or invalid task type, which the submission parser has already reported.
        guard let type = try? parser.readString() else { return [] }
        let task = TaskSpec(type: type, payload: type == nestedType ? jsonMember("payload", of: json) ?? [] : [])
        return task.requiredTypes + (jsonMember("compensate", of: json).map(taskTypes(inTask:)) ?? [])
    }

    private static func jsonMember(_ name: String, of json: [UInt8]) -> [UInt8]? {
        JSONPullParser.rawValue(atPath: [name[...]], in: json).map(Array.init)
    }

    private static func jsonElements(of json: [UInt8]) -> [[UInt8]] {
        var (parser, isFirst, elements) = (JSONPullParser(json), true, [[UInt8]]())
        do throws(JSONError) {
            guard try parser.peekValueKind() == .array else { return [] }
            try parser.beginArray()
            while try parser.advanceToNextElement(isFirst: &isFirst) {
                elements.append(Array(json[try parser.skipValue()]))
            }
        } catch {
            // Dropped: a JSON syntax error, which the submission parser has already reported.
        }
        return elements
    }
}
