import ApusPrimitives

/// A way through all that a ledger holds, a part at a time, while that changes: tasks in the order of their ids, then keys.
///
/// It ends with the newest task of its beginning. What comes meanwhile, or comes again, is told by entries.
struct LedgerWalk: Sendable {
    private let end: TaskID?
    private var task: TaskID?
    /// Nil: tasks are still to come.
    private var shard: Int?
    private var key: KeyName?
    var isDone: Bool { shard == Limits.keyShards }

    init(_ state: LedgerState) {
        end = state.tasks.newest
        if end == nil { beginKeys(state) }
    }

    private mutating func beginKeys(_ state: LedgerState) { shard = state.keys.count == 0 ? Limits.keyShards : 0 }

    /// What comes next, as one part.
    mutating func next(of state: LedgerState, within bound: Bound) -> (records: [TaskRecord], keys: [KeyBinding]) {
        var records: [TaskRecord] = []
        var keys: [KeyBinding] = []
        var room = bound.room
        while shard == nil {
            if let record = state.tasks.next(after: task), let end, record.id <= end {
                guard room.take(record.cost) else { return (records, keys) }
                records.append(record)
                task = record.id
            } else {
                beginKeys(state)
            }
        }
        while let here = shard, here < Limits.keyShards, !room.isFull {
            let part = state.keys.part(of: KeyShard(rawValue: UInt8(here)), after: key, room: &room)
            keys += part.bindings
            guard part.isLast else {
                key = part.bindings.last?.name ?? key
                break
            }
            key = nil
            shard = here + 1
        }
        return (records, keys)
    }
}
