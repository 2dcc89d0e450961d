import ApusPrimitives
import DequeModule

/// Ended tasks whose outcomes the registry is still to be given, in the order in which they ended.
///
/// A registry may be away for days. Ledgers give up the oldest outcomes then, and those are left out here as well: beyond
/// `limit` two old ones are looked at for each new one, so there are at most twice as many as ledgers hold.
struct OutcomeQueue {
    private var ids: Deque<TaskID> = []
    private let limit: Int

    init(limit: Int) { self.limit = limit }

    var isEmpty: Bool { ids.isEmpty }
    var count: Int { ids.count }

    /// - Parameter isHeld: whether a ledger still has the task.
    mutating func append(_ id: TaskID, isHeld: (TaskID) -> Bool) {
        ids.append(id)
        guard ids.count > limit else { return }
        for _ in 0..<2 {
            if let oldest = ids.popFirst(), isHeld(oldest) { ids.append(oldest) }
        }
    }

    /// What was taken and could not be written.
    mutating func requeue(_ some: some Sequence<TaskID>) { ids.append(contentsOf: some) }

    mutating func popFirst() -> TaskID? { ids.popFirst() }
}
