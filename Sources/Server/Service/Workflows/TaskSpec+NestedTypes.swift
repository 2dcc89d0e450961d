import ApusPrimitives
public import ApusTaskLedger
public import ApusViews

extension TaskSpec {
    /// The task types that must be known for this task to be accepted: its own type and, for an `apus.workflow` task,
    /// every type in the nested workflow.
    public var requiredTypes: [String] {
        [type] + nestedTasks.map(\.type)
    }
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
