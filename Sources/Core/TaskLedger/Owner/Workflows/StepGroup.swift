public import ApusPrimitives

/// The steps of one group, by what has become of them.
public struct GroupCounts: Hashable, Sendable {
    public var name: String
    public var waiting = 0
    public var running = 0
    public var completed = 0
    /// Failed or expired.
    public var failed = 0
    public var cancelled = 0

    public init(name: String) { self.name = name }
}

/// The steps of one group of a workflow. There may be 100,000, so no decision goes through all of them.
///
/// Memory only: a new owner makes it anew from the records before it decides anything.
struct StepGroup: Sendable {
    private struct Ref: Ordered {
        var key: String
        var id: TaskID
    }

    let name: String
    private(set) var members = SortedChunks<TaskID>()  // Bound: `Limits.groupedSteps`.
    private var refs = SortedChunks<Ref>()  // Bound: `members`.
    /// Those whose end is not committed.
    private var open = SortedChunks<TaskID>()  // Bound: `members`.
    /// Each member is in one of these four, or has completed.
    private(set) var waiting = SortedChunks<TaskID>()  // Bound: `members`.
    private var running = SortedChunks<TaskID>()  // Bound: `members`.
    private var failed = SortedChunks<TaskID>()  // Bound: `members`.
    private var cancelled = SortedChunks<TaskID>()  // Bound: `members`.

    init(name: String) { self.name = name }

    /// All ends are committed.
    var isOver: Bool { open.isEmpty }
    /// Some have not ended.
    var hasWork: Bool { !waiting.isEmpty || !running.isEmpty }

    var counts: GroupCounts {
        var counts = GroupCounts(name: name)
        counts.waiting = waiting.count
        counts.running = running.count
        counts.failed = failed.count
        counts.cancelled = cancelled.count
        counts.completed = members.count - waiting.count - running.count - failed.count - cancelled.count
        return counts
    }

    /// Those that people look for first; `Limits.toldOfGroup` at most.
    var samples: [TaskID] {
        let some = [failed, running, waiting, cancelled, members].flatMap { $0.prefix(Limits.toldOfGroup) }
        var met: Set<TaskID> = []
        return Array(some.filter { met.insert($0).inserted }.prefix(Limits.toldOfGroup))
    }

    /// One that has ended without success, committed: rather one that has failed than one that was cancelled.
    var failure: TaskID? {
        failed.first { open.place(of: $0) == nil } ?? cancelled.first { open.place(of: $0) == nil }
    }

    func step(_ ref: String) -> TaskID? { refs.place(of: ref).map { refs[$0].id } }

    /// A step came, or changed its status.
    mutating func note(_ record: TaskRecord) {
        let id = record.id
        if members.place(of: id) == nil {
            members.insert(id)
            refs.include(Ref(key: record.spec.workflow?.ref ?? "", id: id))
        } else {
            unlist(id)
        }
        open.include(id)
        switch record.status {
        case .blocked, .scheduled, .pending: waiting.insert(id)
        case .processing: running.insert(id)
        case .failed, .expired: failed.insert(id)
        case .cancelled: cancelled.insert(id)
        case .completed: break
        }
    }

    mutating func close(_ id: TaskID) { open.remove(id) }

    mutating func remove(_ record: TaskRecord) {
        members.remove(record.id)
        refs.remove(record.spec.workflow?.ref ?? "")
        open.remove(record.id)
        unlist(record.id)
    }

    private mutating func unlist(_ id: TaskID) {
        _ = waiting.remove(id) || running.remove(id) || failed.remove(id) || cancelled.remove(id)
    }
}

extension TaskOwner.Roster {
    func group(_ name: String) -> StepGroup? { groups.first { $0.name == name } }

    mutating func change(group name: String, _ change: (inout StepGroup) -> Void) {
        let place = groups.firstIndex { $0.name >= name } ?? groups.count
        if place == groups.count || groups[place].name != name { groups.insert(StepGroup(name: name), at: place) }
        change(&groups[place])
    }

    /// The end of a task is committed.
    ///
    /// - Returns: whether it was the last one of its group, or of those outside of groups.
    mutating func close(_ record: TaskRecord) -> Bool {
        guard let name = record.spec.group else {
            open.remove(record.id)
            return open.isEmpty
        }
        change(group: name) { $0.close(record.id) }
        return group(name)?.isOver ?? true
    }

    mutating func remove(_ record: TaskRecord) {
        if let name = record.spec.group { return change(group: name) { $0.remove(record) } }
        members.remove(record.id)
        open.remove(record.id)
    }
}

extension Limits {
    /// Steps of each group that are told with their workflow.
    public static let toldOfGroup = 20
}
