/// Lists, declares and deletes the task types that the cluster accepts.
public protocol TaskTypeService: Sendable {
    /// The task types that have handlers and that clients can therefore submit, in ascending order.
    var names: [String] { get }

    /// Returns a report for each known task type, sorted by name.
    func taskTypeReports() async -> [TaskTypeReport]

    /// Declares task types, so that the cluster accepts tasks of these types before any worker has served them.
    ///
    /// - Returns: false if the limit on task types does not allow all of them.
    func declareTaskTypes(_ types: [String]) async -> Bool

    /// Records that an application has handlers for these types, so that no built-in handler runs them.
    ///
    /// - Returns: false if the limit on task types does not allow all of them.
    @discardableResult func replaceBuiltinHandlers(ofTypes types: [String]) async -> Bool

    /// Deletes a task type that workers have served. The cluster rejects tasks of that type until a worker serves it
    /// again.
    ///
    /// - Returns: false if the type is unknown or already deleted.
    func deleteTaskType(_ name: String) async -> Bool
}
