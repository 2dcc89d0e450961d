public import ApusPrimitives

/// The reason why a submission was rejected.
public enum OwnerRejection: Error, Hashable, Sendable {
    /// The node has too many tasks or bytes, or too many entries that its replicas have not acknowledged.
    case full
    /// The named queue is too full for the submission. `capacity` is the number of tasks that it can still accept on
    /// this node.
    case queueFull(String, capacity: Int)
    /// This node's disk is full.
    case diskFull
    /// The current cluster view assigns this node no ledger into which it can accept new tasks.
    case notAnOwner
    /// The node lost ownership of its ledger before the submitted tasks were committed, so it is unknown whether they
    /// were accepted.
    case unconfirmed([TaskID])
}

extension TaskOwner {
    /// Accepts all of the tasks into this node's own ledger, or none of them, and returns their IDs. An `accepted`
    /// effect for `requestID` is emitted once the tasks are committed.
    ///
    /// If the first spec is a workflow, the others are its steps. Their IDs must be given, and one entry accepts them
    /// all.
    ///
    /// Acceptance is idempotent by ID: a task that was accepted before gets the same response again.
    ///
    /// - Parameters:
    ///   - given: The IDs chosen by a forwarding node, or nil to generate them here.
    ///   - microsecondsSinceEpoch: The wall-clock time, used to generate IDs.
    ///   - hasReservation: Whether `reserveCapacityAndIDs` was called for these tasks.
    public mutating func submit(
        _ specs: [TaskSpec], ids given: [TaskID]? = nil, requestID: UInt64, at now: Instant,
        microsecondsSinceEpoch: UInt64,
        hasReservation: Bool = false
    ) throws(OwnerRejection) -> [TaskID] {
        if hasReservation { releaseReservedCapacity(for: specs) }
        guard let index = ledgers.firstIndex(where: \.isHome) else { throw .notAnOwner }
        if !hasReservation { try requireCapacity(for: specs, inLedgerAt: index) }
        if let given, specs.first?.isWorkflow == true {
            if ledgers[index].primary.state[given[0]] == nil {
                acceptAtomically(
                    zip(given, specs).map { Acceptance(id: $0, spec: $1, at: now) }, inLedgerAt: index)
                meters.recordArrivals(specs, at: now)
            }
            ledgers[index].primary.whenCommitted(.accepted(request: requestID))
            return given
        }
        var accepted: [TaskID] = []
        accepted.reserveCapacity(specs.count)
        for (position, spec) in specs.enumerated() {
            let id =
                given?[position]
                ?? ids.nextID(for: ledgers[index].primary.id, microsecondsSinceEpoch: microsecondsSinceEpoch)
            accepted.append(id)
            guard !ledgers[index].primary.state.contains(id) else { continue }
            appendEvent(.accepted(Acceptance(id: id, spec: spec, at: now)), inLedgerAt: index)
            meters.recordArrival(inQueue: spec.queue, at: now)
        }
        ledgers[index].primary.whenCommitted(.accepted(request: requestID))
        return accepted
    }

    private func requireCapacity(for specs: [TaskSpec], inLedgerAt index: Int) throws(OwnerRejection) {
        guard prefixLengthWithinCapacity(of: specs) == specs.count, !ledgers[index].primary.isCongested else {
            throw .full
        }
        if let full = firstQueueWithoutCapacity(for: specs) { throw .queueFull(full.queue, capacity: full.capacity) }
    }

    /// Reserves capacity for a large batch that will be submitted in parts. The caller must pass any tasks that it does
    /// not submit to `releaseReservedCapacity`.
    ///
    /// - Returns: The IDs under which to submit the tasks.
    public mutating func reserveCapacityAndIDs(for specs: [TaskSpec], microsecondsSinceEpoch: UInt64)
        throws(OwnerRejection) -> [TaskID]
    {
        guard let index = ledgers.firstIndex(where: \.isHome) else { throw .notAnOwner }
        try requireCapacity(for: specs, inLedgerAt: index)
        reservedCapacity.count += specs.count
        reservedCapacity.cost += specs.reduce(0) { $0 + $1.capacityCost }
        return makeTaskIDs(
            for: ledgers[index].primary.id, count: specs.count, microsecondsSinceEpoch: microsecondsSinceEpoch)
    }

    public mutating func releaseReservedCapacity(for specs: some Sequence<TaskSpec>) {
        for spec in specs {
            reservedCapacity.count -= 1
            reservedCapacity.cost -= spec.capacityCost
        }
        invariant(reservedCapacity.count >= 0, "only reserved capacity is released")
    }

    /// The ledger into which this node accepts new tasks, or nil if the current view gives this node no ledger of its
    /// own.
    public var home: LedgerID? { ledgers.firstIndex(where: \.isHome).map { ledgers[$0].primary.id } }

    /// Generates IDs for tasks that the given ledger will accept, which may be on another node.
    public mutating func makeTaskIDs(for ledger: LedgerID, count: Int, microsecondsSinceEpoch: UInt64) -> [TaskID] {
        (0..<count).map { _ in ids.nextID(for: ledger, microsecondsSinceEpoch: microsecondsSinceEpoch) }
    }

    /// Returns the nodes that hold replicas of one of this node's ledgers, starting with this node.
    public func replicaNodes(of ledger: LedgerID) -> [NodeName] {
        guard let index = ledgerIndex(of: ledger) else { return [] }
        return [me.name] + ledgers[index].primary.secondaries.map(\.name)
    }

    /// Returns the nodes that hold replicas of the ledger into which this node accepts new tasks. Empty if this node
    /// has no such ledger.
    public func homeLedgerReplicaNodes() -> [NodeName] { home.map { replicaNodes(of: $0) } ?? [] }
}
