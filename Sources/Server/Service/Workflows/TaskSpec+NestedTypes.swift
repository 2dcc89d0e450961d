import ApusPrimitives
public import ApusTaskLedger
public import ApusViews

extension TaskSpec {
    /// The JSON field names that may specify a task's type.
    public static let typeFieldNames = ["task_type", "name", "type"]

    /// The task types that must be known for this task to be accepted: its own type and, for an `apus.workflow` task,
    /// every type in the nested workflow.
    public var requiredTypes: [String] {
        [type] + nestedTasks.map(\.type)
    }

    /// For an `apus.workflow` task, all tasks that its workflow defines, at any depth.
    fileprivate var nestedTasks: [TaskJSON] { type == Self.nestedType ? TaskJSON.tasks(inWorkflow: payload) : [] }
}

extension ClusterSettings {
    /// Returns the value that an app declares as the default of a string field.
    public func declaredDefault(_ field: String, ofTaskType type: String) -> String? {
        defaultOptionsJSON(ofTaskType: type).flatMap { TaskJSON($0).string(field) }
    }

    /// For an `apus.workflow` task, returns a queue whose limits per key would apply to one of its steps.
    public func queueWithKeyLimits(amongStepsOf spec: TaskSpec) -> String? {
        queueWithKeyLimits(among: spec.nestedTasks)
    }

    /// Returns a queue whose limits per key would apply to the task in this submission body, or to one of its steps.
    public func queueWithKeyLimits(inSubmission json: [UInt8]) -> String? {
        queueWithKeyLimits(among: TaskJSON(json).withNestedTasks)
    }

    private func queueWithKeyLimits(among tasks: [TaskJSON]) -> String? {
        tasks.filter { $0.string("fairness_key") != nil }
            .map { $0.string("queue") ?? declaredDefault("queue", ofTaskType: $0.type) ?? "default" }
            .first { !queueSettings(named: $0).perKey.isEmpty }
    }
}

/// A task definition that the submission parser has already validated, and that is stored as JSON.
private struct TaskJSON {
    let json: [UInt8]

    init(_ json: [UInt8]) { self.json = json }

    static func tasks(inWorkflow json: [UInt8]) -> [TaskJSON] {
        let workflow = TaskJSON(json)
        let single = ["gather", "on_success", "on_failure", "always"].compactMap(workflow.member)
        let steps = ["tasks", "chain"].compactMap(workflow.member).flatMap(jsonElements)
        return (steps + single).flatMap { TaskJSON($0).withNestedTasks }
    }

    var type: String { TaskSpec.typeFieldNames.lazy.compactMap(string).first ?? "" }

    /// This task, the tasks of its nested workflow, and its compensation.
    var withNestedTasks: [TaskJSON] {
        let type = type
        guard !type.isEmpty else { return [] }
        return [self] + (type == TaskSpec.nestedType ? Self.tasks(inWorkflow: member("payload") ?? []) : [])
            + (member("compensate").map { TaskJSON($0).withNestedTasks } ?? [])
    }

    func string(_ name: String) -> String? {
        var parser = JSONPullParser(member(name) ?? [])
        return try? parser.readString()  // Dropped: the error for a missing value or null.
    }

    private func member(_ name: String) -> [UInt8]? {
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
