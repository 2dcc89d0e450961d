public import ApusPrimitives

/// The tasks of a ledger, in the order of their ids, and so about in that of their acceptance.
public struct TaskTable: Sequence, Sendable {
    private var records = SortedChunks<TaskRecord>()  // Bound: `Room` of the owner.

    public var count: Int { records.count }
    public var isEmpty: Bool { records.isEmpty }
    public var underestimatedCount: Int { records.count }
    public var newest: TaskID? { records.last?.id }

    public subscript(id: TaskID) -> TaskRecord? { records.position(of: id).map { records[$0] } }

    /// Without taking the record out, which is large.
    func contains(_ id: TaskID) -> Bool { records.position(of: id) != nil }

    /// The tasks that follow one, or all; a place to go on from is the id of the last one that was seen.
    func next(after id: TaskID?) -> TaskRecord? {
        IterationCounter.record()
        return records.position(after: id).map { records[$0] }
    }

    /// The task is not here yet: its caller has looked.
    mutating func add(_ record: TaskRecord) { records.insert(record) }

    /// Nil: there is no such task, or it stays.
    mutating func remove(_ id: TaskID, if shouldRemove: (TaskRecord) -> Bool = { _ in true }) -> TaskRecord? {
        guard let position = records.position(of: id), shouldRemove(records[position]) else { return nil }
        return records.remove(at: position)
    }

    /// Reads some fields in place: a copy of a record counts a reference to each of its parts. Nil: there is no such task.
    @inline(__always)
    func withRecord<Result>(_ id: TaskID, _ read: (TaskRecord) -> Result) -> Result? {
        guard let position = records.position(of: id) else { return nil }
        return read(records[position])
    }

    /// In place: a record is not copied to be changed. Nil: there is no such task.
    mutating func update<Result>(_ id: TaskID, _ change: (inout TaskRecord) -> Result) -> Result? {
        records.position(of: id).map { change(&records[$0]) }
    }

    func newest(before id: TaskID?) -> TaskID? { records.position(before: id).map { records[$0].id } }

    /// The newest tasks before one, or of all, until `isEnough`.
    func forEachNewest(before id: TaskID?, until shouldStop: (TaskRecord) -> Bool) {
        var position = records.position(before: id)
        while let current = position, !shouldStop(records[current]) {
            IterationCounter.record()
            position = records.position(before: current)
        }
    }

    public struct Iterator: IteratorProtocol {
        fileprivate var records: SortedChunks<TaskRecord>.Iterator  // Bound: `Room` of the owner.
        public mutating func next() -> TaskRecord? {
            IterationCounter.record()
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
