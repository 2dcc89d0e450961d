import ApusPrimitives
import DequeModule

/// The finished tasks whose outcomes have not been written to the registry yet, in order of completion.
///
/// The registry may be down for days. Ledgers then evict their oldest outcomes, and this queue drops those IDs too.
/// Above `limit`, each append checks two old IDs, so the queue holds at most twice as many outcomes as the ledgers.
struct OutcomeQueue {
    private var ids: Deque<TaskID> = []
    private let limit: Int

    init(limit: Int) { self.limit = limit }

    var isEmpty: Bool { ids.isEmpty }
    var count: Int { ids.count }

    /// Appends a task.
    ///
    /// - Parameter isHeld: Returns whether a ledger still holds a task.
    mutating func append(_ id: TaskID, isHeld: (TaskID) -> Bool) {
        ids.append(id)
        guard ids.count > limit else { return }
        for _ in 0..<2 {
            if let oldest = ids.popFirst(), isHeld(oldest) { ids.append(oldest) }
        }
    }

    /// Appends tasks whose outcomes could not be written.
    mutating func requeue(_ some: some Sequence<TaskID>) { ids.append(contentsOf: some) }

    mutating func popFirst() -> TaskID? { ids.popFirst() }
}
