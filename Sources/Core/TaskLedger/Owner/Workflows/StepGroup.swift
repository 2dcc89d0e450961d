public import ApusPrimitives

/// The number of steps of one group in each state.
public struct GroupCounts: Hashable, Sendable {
    public var name: String
    public var waiting = 0
    public var running = 0
    public var completed = 0
    /// The number of steps that have failed or expired.
    public var failed = 0
    public var cancelled = 0

    public init(name: String) { self.name = name }
}

/// The index of one step group of a workflow. A group may have 100,000 steps, so no decision scans all of them.
///
/// The index exists only in memory, and a new owner rebuilds it from the records before making any decision.
struct StepGroup: Sendable {
    private struct Ref: Ordered {
        var key: String
        var id: TaskID
    }

    let name: String
    private(set) var members = SortedChunks<TaskID>()  // Bound: at most `Limits.groupedSteps` entries.
    private var refs = SortedChunks<Ref>()  // Bound: one entry per step of the group.
    /// The tasks outside the group on which its steps depend.
    private(set) var parents: Set<TaskID> = []  // Bound: `Limits.dependencies` entries per step of the group.
    /// The steps without a committed outcome.
    private var uncommitted = SortedChunks<TaskID>()  // Bound: one entry per step of the group.
    /// The steps that are waiting to start. Every step that has not completed is in exactly one of `waiting`,
    /// `running`, `failed` and `cancelled`.
    private(set) var waiting = SortedChunks<TaskID>()  // Bound: one entry per step of the group.
    private var running = SortedChunks<TaskID>()  // Bound: one entry per step of the group.
    private var failed = SortedChunks<TaskID>()  // Bound: one entry per step of the group.
    private var cancelled = SortedChunks<TaskID>()  // Bound: one entry per step of the group.

    init(name: String) { self.name = name }

    /// Whether every step has a committed outcome.
    var isComplete: Bool { uncommitted.isEmpty }
    var hasUnfinishedSteps: Bool { !waiting.isEmpty || !running.isEmpty }

    var counts: GroupCounts {
        var counts = GroupCounts(name: name)
        counts.waiting = waiting.count
        counts.running = running.count
        counts.failed = failed.count
        counts.cancelled = cancelled.count
        counts.completed = members.count - waiting.count - running.count - failed.count - cancelled.count
        return counts
    }

    /// Up to `Limits.sampledStepsPerGroup` steps to display, with failed and running steps first.
    var samples: [TaskID] {
        let some = [failed, running, waiting, cancelled, members].flatMap { $0.prefix(Limits.sampledStepsPerGroup) }
        var seen: Set<TaskID> = []
        return Array(some.filter { seen.insert($0).inserted }.prefix(Limits.sampledStepsPerGroup))
    }

    /// The ID of a step that failed or was cancelled, and whose outcome is committed. A failed step is preferred. Nil
    /// if the group has no such step.
    var failure: TaskID? {
        failed.first { uncommitted.position(of: $0) == nil } ?? cancelled.first { uncommitted.position(of: $0) == nil }
    }

    func stepID(forRef ref: String) -> TaskID? { refs.position(of: ref).map { refs[$0].id } }

    /// Adds a step to the group, or moves an existing step to the list for its current status.
    mutating func addOrUpdateStep(_ record: TaskRecord) {
        let id = record.id
        if members.position(of: id) == nil {
            members.insert(id)
            parents.formUnion(record.spec.dependencies.parents.filter { members.position(of: $0) == nil })
            refs.insertIfAbsent(Ref(key: record.spec.workflow?.ref ?? "", id: id))
        } else {
            removeFromStatusLists(id)
        }
        uncommitted.insertIfAbsent(id)
        switch record.status {
        // Such a step has been cancelled, and is waiting for its nested workflow to stop.
        case .blocked where record.isCancelRequested, .scheduled where record.isCancelRequested,
            .pending where record.isCancelRequested:
            running.insert(id)
        case .blocked, .scheduled, .pending: waiting.insert(id)
        case .processing: running.insert(id)
        case .failed, .expired: failed.insert(id)
        case .cancelled: cancelled.insert(id)
        case .completed: break
        }
    }

    mutating func markOutcomeCommitted(_ id: TaskID) { uncommitted.remove(id) }

    mutating func remove(_ record: TaskRecord) {
        members.remove(record.id)
        refs.remove(record.spec.workflow?.ref ?? "")
        uncommitted.remove(record.id)
        removeFromStatusLists(record.id)
    }

    private mutating func removeFromStatusLists(_ id: TaskID) {
        _ = waiting.remove(id) || running.remove(id) || failed.remove(id) || cancelled.remove(id)
    }
}

extension Limits {
    /// The number of steps of each group that are returned with their workflow.
    public static let sampledStepsPerGroup = 20
}
