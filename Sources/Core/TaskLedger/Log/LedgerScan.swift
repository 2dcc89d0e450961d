import ApusPrimitives

/// An incremental scan of a ledger that may change during the scan: first tasks in ID order, then keys.
///
/// The scan stops at the task that was newest when it started. Ledger entries convey the tasks that are added or
/// changed later.
struct LedgerScan: Sendable {
    private let end: TaskID?
    private var task: TaskID?
    /// The key shard that is being scanned, or nil while tasks remain.
    private var shard: Int?
    private var key: KeyName?
    /// The approximate size of what has not been returned yet, in bytes.
    private(set) var remainingCost: Int

    var isDone: Bool { shard == Limits.keyShards }

    init(_ state: LedgerState) {
        end = state.tasks.newest
        remainingCost = state.liveCost
        if end == nil { startScanningKeys(of: state) }
    }

    private mutating func startScanningKeys(of state: LedgerState) {
        shard = state.keys.count == 0 ? Limits.keyShards : 0
    }

    /// Returns the next records and keys, as many as fit `bound`.
    mutating func nextPart(of state: LedgerState, within bound: Bound) -> (records: [TaskRecord], keys: [KeyBinding]) {
        var records: [TaskRecord] = []
        var keys: [KeyBinding] = []
        var budget = bound.budget
        while shard == nil {
            if let record = state.tasks.firstRecord(after: task), let end, record.id <= end {
                guard budget.tryReserve(bytes: record.cost) else { return (records, keys) }
                records.append(record)
                remainingCost -= record.cost
                task = record.id
            } else {
                startScanningKeys(of: state)
            }
        }
        while let currentShard = shard, currentShard < Limits.keyShards, !budget.isFull {
            let part = state.keys.nextBindings(of: KeyShard(rawValue: currentShard), after: key, budget: &budget)
            keys += part.bindings
            remainingCost -= part.bindings.reduce(0) { $0 + $1.cost }
            guard part.isLast else {
                key = part.bindings.last?.name ?? key
                break
            }
            key = nil
            shard = currentShard + 1
        }
        return (records, keys)
    }
}
