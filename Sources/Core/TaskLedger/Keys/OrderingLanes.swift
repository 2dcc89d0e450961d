import ApusPrimitives
import DequeModule

/// Which tasks of a ledger have to wait for others with the same ordering key: each key has a lane of its open tasks, in
/// the order of their acceptance, and only the first one may run; the others are `blocked`.
///
/// A task leaves its lane when it ends, however that may be: a dead letter does not hold up those behind it. One that is
/// run again joins at the end. Retries and interruptions keep the place.
///
/// The order is that of the ledger's entries, and goes with the tasks' records as an ordinal. Ordinals follow from the
/// entries' sequence numbers: a copy that is still being made gives those that join in the meantime the places that they
/// have at the primary, though it does not know yet who comes before them.
///
/// Such a copy may lack a task, and then takes the next one for the first; so nobody decides by a copy before it is whole,
/// and a new primary settles who is first (`LedgerState.settleLane`).
struct OrderingLanes: Sendable {
    private struct Entry: Sendable {
        var ordinal: UInt64
        var id: TaskID
    }

    /// By shard: there may be as many keys as tasks, and a table that grows is moved.
    private var shards: [[ExactText: Deque<Entry>]] = Array(repeating: [:], count: Limits.keyShards)  // Bound: tasks.
    private var nextOrdinal: UInt64 = 1

    /// Before an entry is applied.
    ///
    /// Ordinals that were counted, as earlier versions did, are lower than those of any later entry.
    mutating func advanceOrdinals(to sequence: UInt64) {
        nextOrdinal = max(nextOrdinal, min(sequence, Limits.maxOrdinalSequence) * Limits.ordinalsPerEntry)
    }

    private func lane(of key: String) -> Deque<Entry>? {
        shards[Int(KeyShard(of: key, in: .ordering).rawValue)][ExactText(key)]
    }

    func isFirst(_ id: TaskID, of key: String) -> Bool { lane(of: key)?.first?.id == id }

    func first(of key: String) -> TaskID? { lane(of: key)?.first?.id }

    /// Visits each key of a shard that has several tasks, in no particular order, with its first few tasks and its length.
    ///
    /// - Returns: the number of keys in the shard.
    func forEachContended(inShard shard: Int, _ visit: (String, [TaskID], Int) -> Void) -> Int {
        for (key, lane) in shards[shard] where lane.count > 1 {
            visit(key.text, lane.prefix(Limits.examinedTasksPerLane).map(\.id), lane.count)
        }
        return shards[shard].count
    }

    func last(of key: String) -> TaskID? { lane(of: key)?.last?.id }

    /// How many tasks come before this one.
    func count(before id: TaskID, of key: String) -> Int { lane(of: key)?.firstIndex { $0.id == id } ?? 0 }

    /// All tasks of a key, in their order.
    func tasks(of key: String) -> [TaskID] { lane(of: key)?.map(\.id) ?? [] }

    /// At the end. Returns its ordinal.
    mutating func append(_ id: TaskID, to key: String) -> UInt64 {
        insert(id, key, ordinal: nextOrdinal)
        return nextOrdinal - 1
    }

    /// Where its ordinal says.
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

    /// Returns who is the first one now, if that has changed.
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
    /// More than one entry can add to the lanes: a batch is one entry.
    fileprivate static let ordinalsPerEntry: UInt64 = 1 << 20
    /// Ordinals stay below 2^62, which is what nodes take from each other.
    fileprivate static let maxOrdinalSequence: UInt64 = 1 << 41
}
