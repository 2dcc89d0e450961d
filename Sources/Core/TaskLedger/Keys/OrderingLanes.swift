import ApusPrimitives
import DequeModule

/// Orders the tasks of a ledger that share an ordering key.
///
/// Each key has a *lane* of its unfinished tasks, in acceptance order. Only the first task may run; the others are
/// `blocked`. A task leaves its lane when it finishes in any way, so a dead letter does not block the tasks behind it.
/// A manually retried task joins at the end. Automatic retries and interruptions keep the task's position. To avoid a
/// deadlock, some tasks pass a first task that waits for its dependencies (`TaskOwner.moveAheadOfWaitingTask`).
///
/// The order is that of the ledger's entries, and is stored as an ordinal in each task's record. Ordinals derive from
/// the entries' sequence numbers. A replica that is still copying the ledger therefore gives new tasks the same
/// ordinals as the primary, although it does not know yet which tasks precede them.
///
/// An incomplete replica may lack a task and treat the next one as first. No decision is made from such a replica, and
/// a new primary corrects the head of each lane (`LedgerState.repairOrderingKeyBlocking`).
struct OrderingLanes: Sendable {
    private struct Entry: Sendable {
        var ordinal: UInt64
        var id: TaskID
    }

    /// The unfinished tasks of each ordering key, in order, partitioned by key shard. There may be as many keys as
    /// tasks, and one large dictionary would be slow to resize.
    /// Bound: one entry per task.
    private var shards: [[ExactText: Deque<Entry>]] = Array(repeating: [:], count: Limits.keyShards)
    private var nextOrdinal: UInt64 = 1

    /// Moves `nextOrdinal` to the start of the range that is reserved for the ledger entry `sequence`. An ordinal is a
    /// number that sorts the tasks of one ordering key. Call this before applying the entry.
    ///
    /// Earlier releases assigned ordinals from a plain counter. Those ordinals are lower than the ordinals of any later
    /// entry.
    mutating func advanceOrdinals(toEntrySequence sequence: UInt64) {
        nextOrdinal = max(nextOrdinal, min(sequence, Limits.maxOrdinalSequence) * Limits.ordinalsPerEntry)
    }

    private func lane(forOrderingKey key: String) -> Deque<Entry>? {
        shards[KeyShard(of: key, in: .ordering).rawValue][ExactText(key)]
    }

    func isFirstTask(_ id: TaskID, forOrderingKey key: String) -> Bool { lane(forOrderingKey: key)?.first?.id == id }

    func firstTask(forOrderingKey key: String) -> TaskID? { lane(forOrderingKey: key)?.first?.id }

    /// Calls `visit` for each ordering key of a shard that has more than one unfinished task, in no particular order.
    /// `visit` receives the key, its first few tasks and its task count.
    ///
    /// - Returns: The total number of ordering keys in the shard.
    func forEachKeyWithWaitingTasks(inShard shard: Int, _ visit: (String, [TaskID], Int) -> Void) -> Int {
        for (key, lane) in shards[shard] where lane.count > 1 {
            visit(key.text, lane.prefix(Limits.examinedTasksPerLane).map(\.id), lane.count)
        }
        return shards[shard].count
    }

    func firstTask(forOrderingKey key: String, where isWanted: (TaskID) -> Bool) -> TaskID? {
        lane(forOrderingKey: key)?.first { isWanted($0.id) }?.id
    }

    func lastTask(forOrderingKey key: String) -> TaskID? { lane(forOrderingKey: key)?.last?.id }

    /// Returns the number of unfinished tasks with the ordering key that come before the task `id`.
    func taskCount(aheadOf id: TaskID, forOrderingKey key: String) -> Int {
        lane(forOrderingKey: key)?.firstIndex { $0.id == id } ?? 0
    }

    /// Returns the unfinished tasks with an ordering key, in the order in which they will run.
    func tasks(forOrderingKey key: String) -> [TaskID] { lane(forOrderingKey: key)?.map(\.id) ?? [] }

    /// Adds a task after all other tasks with the ordering key, and returns the ordinal that records its position.
    mutating func appendReturningOrdinal(_ id: TaskID, orderingKey key: String) -> UInt64 {
        insert(id, orderingKey: key, ordinal: nextOrdinal)
        return nextOrdinal - 1
    }

    /// Inserts a task among the tasks with the same ordering key, sorted by ordinal.
    mutating func insert(_ id: TaskID, orderingKey key: String, ordinal: UInt64) {
        nextOrdinal = max(nextOrdinal, ordinal + 1)
        let shard = KeyShard(of: key, in: .ordering).rawValue
        let entry = Entry(ordinal: ordinal, id: id)
        Self.insert(entry, into: &shards[shard][ExactText(key), default: []])
    }

    private static func insert(_ entry: Entry, into lane: inout Deque<Entry>) {
        let position = lane.lastIndex { $0.ordinal < entry.ordinal }.map { $0 + 1 } ?? 0
        lane.insert(entry, at: position)
    }

    /// Removes a task from the tasks of an ordering key. If the removed task was first, returns the new first task.
    /// Otherwise, or if no task remains, returns nil.
    mutating func removeReturningNewFirstTask(_ id: TaskID, orderingKey key: String) -> TaskID? {
        let shard = KeyShard(of: key, in: .ordering).rawValue
        guard var lane = shards[shard].removeValue(forKey: ExactText(key)) else { return nil }
        let position = lane.firstIndex { $0.id == id }
        if let position { lane.remove(at: position) }
        if !lane.isEmpty { shards[shard][ExactText(key)] = lane }
        return position == 0 ? lane.first?.id : nil
    }
}

extension Limits {
    /// The number of ordinals (positions within an ordering key) reserved for each ledger entry. No entry contains this
    /// many tasks.
    fileprivate static let ordinalsPerEntry: UInt64 = 1 << 20
    /// The highest entry sequence number used to compute ordinals. The cap keeps ordinals below 2^62, the largest value
    /// that nodes accept from each other.
    fileprivate static let maxOrdinalSequence: UInt64 = 1 << 41
}
