import ApusPrimitives
import DequeModule

/// The IDs of the finished tasks whose outcomes have not been written to the Redis registry yet, in order of
/// completion.
///
/// If the registry is down for days, the ledgers evict their oldest outcomes, and the IDs of those outcomes become
/// useless. To remove such IDs, each append checks two old IDs whenever the queue holds more than `limit` IDs. This
/// cleanup keeps the queue's length within twice the number of outcomes in the ledgers.
struct OutcomeQueue {
    private var ids: Deque<TaskID> = []
    private let limit: Int

    init(limit: Int) { self.limit = limit }

    var isEmpty: Bool { ids.isEmpty }
    var count: Int { ids.count }

    /// Appends a task ID. If the queue is over its limit, also drops up to two old IDs whose tasks were evicted.
    ///
    /// - Parameter isStillInLedger: Returns whether a ledger still holds a task.
    mutating func append(_ id: TaskID, isStillInLedger: (TaskID) -> Bool) {
        ids.append(id)
        guard ids.count > limit else { return }
        for _ in 0..<2 {
            if let oldest = ids.popFirst(), isStillInLedger(oldest) { ids.append(oldest) }
        }
    }

    /// Appends tasks whose outcomes could not be written.
    mutating func requeue(_ some: some Sequence<TaskID>) { ids.append(contentsOf: some) }

    mutating func popFirst() -> TaskID? { ids.popFirst() }
}
