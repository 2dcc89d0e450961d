import ApusPrimitives
import ApusViews

/// Collects the log positions of replicas before a failover: the requests, their deadline and the responses.
struct PositionSurvey {
    struct Item: Hashable {
        var ledger: LedgerID
        var replica: StoreHolder
    }

    private var requested: Set<Item> = []  // Bound: one entry per replica of the view's ledgers.
    /// The deadline for the responses, or nil if none is awaited.
    private(set) var due: Instant?
    /// The latest position of each replica that has responded during the installed view.
    private(set) var positions: [ReplicaPosition] = []
    /// The number of updates to `positions`.
    private(set) var updateCount = 0

    func hasPosition(of item: Item) -> Bool {
        positions.contains { $0.ledger == item.ledger && $0.replica == item.replica }
    }

    mutating func recordPositions(_ new: [ReplicaPosition]) {
        updateCount += 1
        for position in new {
            positions.removeAll { $0.ledger == position.ledger && $0.replica == position.replica }
            positions.append(position)
        }
    }

    /// Lets every replica be queried again, and keeps the known positions.
    mutating func resetRequests() {
        requested = []
        due = nil
    }

    /// Discards the requests and the positions, which are valid for only one view.
    mutating func resetForNewView() {
        resetRequests()
        positions.removeAll()
    }

    /// Returns the items of `wanted` that have not been requested yet, and sets the deadline if there are any. Each
    /// replica is queried once per view; a late response still counts.
    mutating func markNewItemsRequested(_ wanted: [Item], until due: Instant) -> [Item] {
        let new = wanted.filter { !requested.contains($0) }
        guard !new.isEmpty else { return [] }
        requested.formUnion(new)
        self.due = due
        return new
    }

    func hasTimedOut(at now: Instant) -> Bool { due.map { now >= $0 } ?? false }
    mutating func end() { due = nil }
}
