import ApusPrimitives

/// The failed workflows whose steps are retained for a retry.
struct RetryableWorkflows: Sendable {
    private struct Entry: Ordered {
        var key: TaskID
        var tasks: Int
    }

    private var entries = SortedChunks<Entry>()  // Bound: one entry per task of the ledger.
    /// The number of retained records, counting both steps and workflows.
    private(set) var tasks = 0

    var oldest: TaskID? { entries.first?.key }

    func contains(_ workflow: TaskID) -> Bool { entries.position(of: workflow) != nil }

    mutating func add(_ workflow: TaskRecord) {
        remove(workflow.id)
        entries.insert(Entry(key: workflow.id, tasks: Int(workflow.stepCount) + 1))
        tasks += Int(workflow.stepCount) + 1
    }

    @discardableResult
    mutating func remove(_ workflow: TaskID) -> Bool {
        guard let position = entries.position(of: workflow) else { return false }
        tasks -= entries.remove(at: position).tasks
        return true
    }

    mutating func takeAll() -> [TaskID] {
        defer { self = RetryableWorkflows() }
        return entries.map(\.key)
    }
}
