public import ApusPrimitives
import DequeModule

/// A bounded record of the tasks that a ledger has evicted, so that a late outcome or submission is not treated as new.
///
/// The most recent evictions are known exactly. For older evictions, only the highest task ID is known.
public struct EvictionHistory: Sendable {
    /// The number of evicted tasks with each final status. A full copy of the ledger transfers these counts separately,
    /// because the tasks' records no longer exist.
    public private(set) var counts = TaskCounts()
    /// Recently evicted tasks with the token of their outcome.
    private var recent: [TaskID: FencingToken] = [:]  // Bound: at most `Limits.rememberedEvictions` entries.
    /// The keys of `recent`, oldest first.
    private var order: Deque<TaskID> = []
    /// The highest ID that may have been evicted without being listed in `recent`. Nil if `recent` lists all evictions.
    private var horizon: TaskID?

    /// Returns whether the task was evicted recently. Returns false for a task that was evicted long ago.
    public func contains(_ id: TaskID) -> Bool { recent[id] != nil }

    /// Returns whether an unknown task may have been evicted, in which case it must not be treated as new.
    func mayContain(_ id: TaskID) -> Bool { recent[id] != nil || horizon.map { id <= $0 } ?? false }

    /// Returns the fencing token of the attempt that finished a recently evicted task, or nil if the task was not
    /// evicted recently. The token identifies later outcome reports as duplicates.
    func finalToken(of id: TaskID) -> FencingToken? { recent[id] }

    /// The highest task ID that may have been evicted, or nil if no task was evicted. A full copy of the ledger
    /// transfers this ID along with the task records.
    public var highestID: TaskID? { [recent.keys.max(), horizon].compactMap(\.self).max() }

    /// Records the eviction of a finished task.
    mutating func recordEviction(of record: TaskRecord) {
        recent[record.id] = record.finalToken ?? FencingToken(run: record.run, term: Term(0), attempt: 0)
        order.append(record.id)
        while order.count > Limits.rememberedEvictions, let oldest = order.popFirst() {
            recent[oldest] = nil
            raiseHighestEvictedID(to: oldest)
        }
        if record.spec.kind.isCounted { counts[record.status.rawValue] &+= 1 }
    }

    /// Records that tasks up to `id` may have been evicted, and replaces the counts if they are given.
    mutating func raiseHighestEvictedID(to id: TaskID?, counts: TaskCounts? = nil) {
        horizon = [id, horizon].compactMap(\.self).max()
        if let counts { self.counts = counts }
    }
}

extension Limits {
    /// The number of evicted tasks that a ledger still recognizes.
    public static let rememberedEvictions = 65_536
}
