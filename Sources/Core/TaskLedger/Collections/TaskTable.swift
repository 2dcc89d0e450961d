public import ApusPrimitives

/// The tasks of a ledger, sorted by ID, which approximates their acceptance order.
public struct TaskTable: Sequence, Sendable {
    private var records = SortedChunks<TaskRecord>()  // Bound: one entry per task of the ledger.

    public var count: Int { records.count }
    public var isEmpty: Bool { records.isEmpty }
    public var underestimatedCount: Int { records.count }
    public var newest: TaskID? { records.last?.id }

    public subscript(id: TaskID) -> TaskRecord? { records.position(of: id).map { records[$0] } }

    /// Returns whether the task exists, without copying its large record.
    func contains(_ id: TaskID) -> Bool { records.position(of: id) != nil }

    /// Returns the first task with a greater ID, or the first task if `id` is nil.
    func firstRecord(after id: TaskID?) -> TaskRecord? {
        IterationCounter.recordIterations()
        return records.position(after: id).map { records[$0] }
    }

    /// Adds a record. The caller must have checked that the task is not in the table.
    mutating func add(_ record: TaskRecord) { records.insert(record) }

    /// Removes and returns a task. Returns nil if the task does not exist or `shouldRemove` returns false.
    mutating func remove(_ id: TaskID, if shouldRemove: (TaskRecord) -> Bool = { _ in true }) -> TaskRecord? {
        guard let position = records.position(of: id), shouldRemove(records[position]) else { return nil }
        return records.remove(at: position)
    }

    /// Calls `read` with a task's record and returns the result, or nil if the task does not exist. Avoids copying the
    /// record, which would retain each of its fields.
    @inline(__always)
    func withRecord<Result>(_ id: TaskID, _ read: (TaskRecord) -> Result) -> Result? {
        guard let position = records.position(of: id) else { return nil }
        return read(records[position])
    }

    /// Mutates a record in place, without copying it. Returns nil if the task does not exist.
    mutating func modifyRecord<Result>(of id: TaskID, _ change: (inout TaskRecord) -> Result) -> Result? {
        records.position(of: id).map { change(&records[$0]) }
    }

    func newestTaskID(before id: TaskID?) -> TaskID? { records.position(before: id).map { records[$0].id } }

    /// Visits the tasks before `id` (all tasks if nil), newest first, until `shouldStop` returns true.
    func forEachNewestFirst(before id: TaskID?, until shouldStop: (TaskRecord) -> Bool) {
        var position = records.position(before: id)
        while let current = position, !shouldStop(records[current]) {
            IterationCounter.recordIterations()
            position = records.position(before: current)
        }
    }

    public struct Iterator: IteratorProtocol {
        fileprivate var records: SortedChunks<TaskRecord>.Iterator  // Bound: one entry per task of the ledger.
        public mutating func next() -> TaskRecord? {
            IterationCounter.recordIterations()
            return records.next()
        }
    }

    public func makeIterator() -> Iterator { Iterator(records: records.makeIterator()) }
}

extension TaskTable: Equatable {
    public static func == (a: TaskTable, b: TaskTable) -> Bool { a.count == b.count && a.elementsEqual(b) }
}

extension TaskRecord: Ordered {
    var key: TaskID { id }
}
