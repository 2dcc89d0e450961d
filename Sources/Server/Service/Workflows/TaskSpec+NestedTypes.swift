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
}
