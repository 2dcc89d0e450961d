import ApusPrimitives

/// The failed workflows whose steps are retained for a retry.
struct RetryableWorkflows: Sendable {
    private struct Entry: Ordered {
        var key: TaskID
        var tasks: Int
    }

    private var entries = SortedChunks<Entry>()  // Bound: `Retention.retryableWorkflowTasks`.
    /// The number of retained records, counting both steps and workflows.
    private(set) var tasks = 0

    var oldest: TaskID? { entries.first?.key }

    func contains(_ root: TaskID) -> Bool { entries.position(of: root) != nil }

    mutating func add(_ root: TaskRecord) {
        remove(root.id)
        entries.insert(Entry(key: root.id, tasks: Int(root.stepCount) + 1))
        tasks += Int(root.stepCount) + 1
    }

    @discardableResult
    mutating func remove(_ root: TaskID) -> Bool {
        guard let position = entries.position(of: root) else { return false }
        tasks -= entries.remove(at: position).tasks
        return true
    }

    mutating func takeAll() -> [TaskID] {
        defer { self = RetryableWorkflows() }
        return entries.map(\.key)
    }
}
