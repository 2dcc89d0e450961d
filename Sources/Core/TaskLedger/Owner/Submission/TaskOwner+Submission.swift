public import ApusPrimitives

/// The reason why a submission was rejected.
public enum OwnerRejection: Error, Hashable, Sendable {
    /// The node has too many tasks or bytes, or too many entries that its replicas have not acknowledged.
    case full
    /// The queue can accept only this many more tasks on this node.
    case queueFull(String, capacity: Int)
    /// This node's disk is full.
    case diskFull
    /// This node has no ledger of its own in the current view.
    case notAnOwner
    /// The node stopped being the owner before the tasks were committed. The tasks may have been accepted.
    case unconfirmed([TaskID])
}

extension TaskOwner {
    /// Accepts all of the tasks into this node's own ledger, or none of them. The effect `accepted(request)` follows
    /// once they are committed.
    ///
    /// If the first spec is a workflow, the others are its steps. Their IDs must be given, and one entry accepts them
    /// all.
    ///
    /// Acceptance is idempotent by ID: a task that was accepted before gets the same response again.
    ///
    /// - Parameters:
    ///   - ids: The IDs chosen by a forwarding node, or nil to generate them here.
    ///   - microseconds: The wall clock time, used to generate IDs.
    ///   - hasReservation: Whether `reserveCapacity` was called for these tasks.
    public mutating func submit(
        _ specs: [TaskSpec], ids given: [TaskID]? = nil, request: UInt64, at now: Instant, microseconds: UInt64,
        hasReservation: Bool = false
    ) throws(OwnerRejection) -> [TaskID] {
        if hasReservation { releaseReservation(specs) }
        guard let index = ledgers.firstIndex(where: \.isHome) else { throw .notAnOwner }
        if !hasReservation { try checkCapacity(for: specs, in: index) }
        if let given, specs.first?.isWorkflow == true {
            if ledgers[index].primary.state[given[0]] == nil {
                acceptAtomically(
                    zip(given, specs).map { Acceptance(id: $0, spec: $1, at: now) }, in: index)
                meters.recordArrivals(specs, at: now)
            }
            ledgers[index].primary.whenCommitted(.accepted(request: request))
            return given
        }
        var accepted: [TaskID] = []
        accepted.reserveCapacity(specs.count)
        for (position, spec) in specs.enumerated() {
            let id = given?[position] ?? ids.next(for: ledgers[index].primary.id, microseconds: microseconds)
            accepted.append(id)
            guard !ledgers[index].primary.state.contains(id) else { continue }
            appendEvent(.accepted(Acceptance(id: id, spec: spec, at: now)), in: index)
            meters.recordArrival(in: spec.queue, at: now)
        }
        ledgers[index].primary.whenCommitted(.accepted(request: request))
        return accepted
    }

    private func checkCapacity(for specs: [TaskSpec], in index: Int) throws(OwnerRejection) {
        guard countWithinCapacity(specs) == specs.count, !ledgers[index].primary.isCongested else { throw .full }
        if let full = firstQueueWithoutCapacity(for: specs) { throw .queueFull(full.queue, capacity: full.capacity) }
    }

    /// Reserves capacity for a batch that is too large for one step and is submitted in parts. The caller must pass any
    /// tasks that it does not submit to `releaseReservation`.
    ///
    /// - Returns: The IDs under which to submit the tasks.
    public mutating func reserveCapacity(_ specs: [TaskSpec], microseconds: UInt64) throws(OwnerRejection) -> [TaskID] {
        guard let index = ledgers.firstIndex(where: \.isHome) else { throw .notAnOwner }
        try checkCapacity(for: specs, in: index)
        reservedCapacity.count += specs.count
        reservedCapacity.cost += specs.reduce(0) { $0 + $1.capacityCost }
        return makeIDs(for: ledgers[index].primary.id, count: specs.count, microseconds: microseconds)
    }

    public mutating func releaseReservation(_ specs: some Sequence<TaskSpec>) {
        for spec in specs {
            reservedCapacity.count -= 1
            reservedCapacity.cost -= spec.capacityCost
        }
        invariant(reservedCapacity.count >= 0, "only reserved capacity is released")
    }

    /// The ledger into which this node accepts tasks.
    public var home: LedgerID? { ledgers.firstIndex(where: \.isHome).map { ledgers[$0].primary.id } }

    /// Generates IDs for tasks that the given ledger will accept, which may be on another node.
    public mutating func makeIDs(for ledger: LedgerID, count: Int, microseconds: UInt64) -> [TaskID] {
        (0..<count).map { _ in ids.next(for: ledger, microseconds: microseconds) }
    }

    /// Returns the nodes that hold replicas of one of this node's ledgers, starting with this node.
    public func replicaNodes(of ledger: LedgerID) -> [NodeName] {
        guard let index = ledgerIndex(of: ledger) else { return [] }
        return [me.name] + ledgers[index].primary.backups.map(\.name)
    }

    /// Returns the nodes that hold replicas of this node's home ledger, or an empty array if it has none.
    public func homeLedgerReplicaNodes() -> [NodeName] { home.map { replicaNodes(of: $0) } ?? [] }
}
