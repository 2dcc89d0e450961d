package import ApusPrimitives

extension TaskSpec {
    /// The JSON field names that may specify a task's type.
    public static let typeFieldNames = ["task_type", "name", "type"]

    /// For an `apus.workflow` task, all tasks that its workflow defines, at any depth.
    package var nestedTasks: [TaskJSON] { type == Self.nestedType ? TaskJSON.tasks(inWorkflow: payload) : [] }

    /// The existing tasks on which the steps of a nested workflow will depend, if this task, its compensation or one of its
    /// callback tasks is of type `apus.workflow`.
    package var nestedDependencies: [TaskID] {
        (nestedTasks + nestedFollowUps.flatMap { TaskJSON.tasks(inWorkflow: $0.payload) }).flatMap(\.dependencyIDs)
    }

    var nestedFollowUps: [FollowUp] {
        guard case .root(let plan)? = workflow?.role else {
            return workflow?.compensation.flatMap { $0.type == Self.nestedType ? [$0] : nil } ?? []
        }
        return plan.callbacks.map(\.followUp).filter { $0.type == Self.nestedType }
    }
}

/// A task definition that the submission parser has already validated, and that is stored as JSON.
package struct TaskJSON {
    let json: [UInt8]

    package init(_ json: [UInt8]) { self.json = json }

    static func tasks(inWorkflow json: [UInt8]) -> [TaskJSON] {
        let workflow = TaskJSON(json)
        let callbacks = ["on_success", "on_failure", "always"].compactMap(workflow.member)
        let steps = ["tasks", "chain"].compactMap(workflow.member).flatMap(jsonElements)
        let gather = ["gather"].compactMap(workflow.member)
        return (steps + gather + callbacks).flatMap { TaskJSON($0).withNestedTasks }
    }

    package var type: String { TaskSpec.typeFieldNames.lazy.compactMap(string).first ?? "" }

    /// This task, the tasks of its nested workflow, and its compensation.
    private var withNestedTasks: [TaskJSON] {
        let type = type
        guard !type.isEmpty else { return [] }
        return [self]
            + (type == TaskSpec.nestedType ? Self.tasks(inWorkflow: member("payload") ?? member("data") ?? []) : [])
            + (member("compensate").map { TaskJSON($0).withNestedTasks } ?? [])
    }

    package func string(_ name: String) -> String? {
        var parser = JSONPullParser(member(name) ?? [])
        return try? parser.readString()  // Dropped: the error for a missing value or null.
    }

    /// The entries of `depends_on` that are task IDs, as opposed to refs and signals.
    var dependencyIDs: [TaskID] {
        Self.jsonElements(of: member("depends_on") ?? []).compactMap {
            TaskID(String(decoding: $0.dropFirst().dropLast(), as: UTF8.self))
        }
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
