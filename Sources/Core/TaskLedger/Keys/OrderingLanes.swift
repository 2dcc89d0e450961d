import ApusPrimitives
import DequeModule

/// Orders the tasks of a ledger that share an ordering key.
///
/// Each key has a *lane* of its unfinished tasks, in acceptance order. Only the first task may run; the others are
/// `blocked`. A task leaves its lane when it finishes in any way, so a dead letter does not block the tasks behind it.
/// A manually retried task joins at the end. Automatic retries and interruptions keep the task's position.
///
/// The order is that of the ledger's entries, and is stored as an ordinal in each task's record. Ordinals derive from
/// the entries' sequence numbers. A replica that is still copying the ledger therefore gives new tasks the same
/// ordinals as the primary, although it does not know yet which tasks precede them.
///
/// An incomplete replica may lack a task and treat the next one as first. No decision is made from such a replica, and
/// a new primary corrects the head of each lane (`LedgerState.repairLaneOrder`).
struct OrderingLanes: Sendable {
    private struct Entry: Sendable {
        var ordinal: UInt64
        var id: TaskID
    }

    /// The lanes, partitioned by key shard. There may be as many keys as tasks, and one large dictionary would be slow
    /// to resize.
    private var shards: [[ExactText: Deque<Entry>]] = Array(repeating: [:], count: Limits.keyShards)  // Bound: one per task.
    private var nextOrdinal: UInt64 = 1

    /// Advances the next ordinal to the range of a ledger entry. Call this before applying the entry.
    ///
    /// Earlier releases assigned ordinals from a counter. Those ordinals are lower than the ordinals of any later
    /// entry.
    mutating func advanceOrdinals(to sequence: UInt64) {
        nextOrdinal = max(nextOrdinal, min(sequence, Limits.maxOrdinalSequence) * Limits.ordinalsPerEntry)
    }

    private func lane(of key: String) -> Deque<Entry>? {
        shards[Int(KeyShard(of: key, in: .ordering).rawValue)][ExactText(key)]
    }

    func isFirstTask(_ id: TaskID, forKey key: String) -> Bool { lane(of: key)?.first?.id == id }

    func firstTask(forKey key: String) -> TaskID? { lane(of: key)?.first?.id }

    /// Visits each key of a shard that has several tasks, in no particular order, with its first few tasks and its length.
    ///
    /// - Returns: the number of keys in the shard.
    func forEachContendedLane(inShard shard: Int, _ visit: (String, [TaskID], Int) -> Void) -> Int {
        for (key, lane) in shards[shard] where lane.count > 1 {
            visit(key.text, lane.prefix(Limits.examinedTasksPerLane).map(\.id), lane.count)
        }
        return shards[shard].count
    }

    func lastTask(forKey key: String) -> TaskID? { lane(of: key)?.last?.id }

    /// Returns the number of tasks ahead of this task in its lane.
    func taskCount(aheadOf id: TaskID, forKey key: String) -> Int { lane(of: key)?.firstIndex { $0.id == id } ?? 0 }

    /// Returns all tasks of a key's lane, in order.
    func tasks(of key: String) -> [TaskID] { lane(of: key)?.map(\.id) ?? [] }

    /// Appends a task to a key's lane, and returns its ordinal.
    mutating func append(_ id: TaskID, to key: String) -> UInt64 {
        insert(id, key, ordinal: nextOrdinal)
        return nextOrdinal - 1
    }

    /// Inserts a task into a key's lane at the position given by its ordinal.
    mutating func insert(_ id: TaskID, _ key: String, ordinal: UInt64) {
        nextOrdinal = max(nextOrdinal, ordinal + 1)
        let shard = Int(KeyShard(of: key, in: .ordering).rawValue)
        let entry = Entry(ordinal: ordinal, id: id)
        Self.insert(entry, into: &shards[shard][ExactText(key), default: []])
    }

    private static func insert(_ entry: Entry, into lane: inout Deque<Entry>) {
        let position = lane.lastIndex { $0.ordinal < entry.ordinal }.map { $0 + 1 } ?? 0
        lane.insert(entry, at: position)
    }

    /// Removes a task from its lane, and returns the new first task if the removed task was first.
    mutating func remove(_ id: TaskID, from key: String) -> TaskID? {
        let shard = Int(KeyShard(of: key, in: .ordering).rawValue)
        guard var lane = shards[shard].removeValue(forKey: ExactText(key)) else { return nil }
        let position = lane.firstIndex { $0.id == id }
        if let position { lane.remove(at: position) }
        if !lane.isEmpty { shards[shard][ExactText(key)] = lane }
        return position == 0 ? lane.first?.id : nil
    }
}

extension Limits {
    /// The ordinals reserved for each ledger entry. This exceeds the number of tasks in one entry, even for a batch.
    fileprivate static let ordinalsPerEntry: UInt64 = 1 << 20
    /// Keeps ordinals below 2^62, the largest value that nodes accept from each other.
    fileprivate static let maxOrdinalSequence: UInt64 = 1 << 41
}
