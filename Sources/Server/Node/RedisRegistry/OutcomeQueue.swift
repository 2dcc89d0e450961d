import ApusPrimitives
import DequeModule

/// The IDs of the finished tasks whose outcomes have not been written to the registry yet, in order of completion.
///
/// If the registry is down for days, the ledgers evict their oldest outcomes, and this queue must drop those IDs. While
/// the queue holds more than `limit` IDs, each append therefore checks two old IDs and drops the evicted ones. That
/// keeps the queue within twice the number of outcomes in the ledgers.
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
