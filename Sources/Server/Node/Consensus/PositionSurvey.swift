import ApusPrimitives
import ApusViews

/// Collects the log positions of replicas before a failover: the requests, their deadline and the responses.
struct PositionSurvey {
    struct Item: Hashable {
        var ledger: LedgerID
        var replica: StoreHolder
    }

    private var requested: Set<Item> = []  // Bound: at most one entry per replica of each ledger in the view.
    /// The deadline for the responses, or nil if none is awaited.
    private(set) var due: Instant?
    /// The latest log position of each replica that has responded since the current view was installed.
    private(set) var positions: [ReplicaPosition] = []
    /// The number of updates to `positions`.
    private(set) var updateCount = 0

    func hasPosition(of ledgerReplica: Item) -> Bool {
        positions.contains { $0.ledger == ledgerReplica.ledger && $0.replica == ledgerReplica.replica }
    }

    mutating func recordPositions(_ additions: [ReplicaPosition]) {
        updateCount += 1
        for position in additions {
            positions.removeAll { $0.ledger == position.ledger && $0.replica == position.replica }
            positions.append(position)
        }
    }

    /// Clears the record of sent requests, so that every replica can be queried again. Keeps the known positions.
    mutating func resetRequests() {
        requested = []
        due = nil
    }

    /// Discards the requests and the positions, which are valid for only one view.
    mutating func resetForNewView() {
        resetRequests()
        positions.removeAll()
    }

    /// Returns the replicas that have not yet been queried for their log position, and marks them as queried. If there
    /// are any, also sets the deadline for their responses. Each replica is queried once per view, and a response after
    /// the deadline is still used.
    mutating func markNewReplicasQueried(_ replicas: [Item], deadline due: Instant) -> [Item] {
        let additions = replicas.filter { !requested.contains($0) }
        guard !additions.isEmpty else { return [] }
        requested.formUnion(additions)
        self.due = due
        return additions
    }

    func hasTimedOut(at now: Instant) -> Bool { due.map { now >= $0 } ?? false }
    mutating func stopAwaitingResponses() { due = nil }
}
