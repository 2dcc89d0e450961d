import ApusPrimitives
import ApusTaskLedger

/// Loads the payloads of tasks that leave their ledger. If no payload is on disk, each completion runs immediately.
extension OwnedQueue {
    /// Calls `completion` with a copy of `value` that has all its payloads, or with nil if one is unavailable.
    func loadPayloads<Value: TaskSpecContainer>(
        of value: Value, for reason: PayloadLoader.Reason, _ completion: @escaping (Value?) -> Void
    ) {
        let references = value.payloadReferences
        guard !references.isEmpty else { return completion(value) }
        payloads.load(references, for: reason, on: self) { loaded in
            completion(references.allSatisfy { loaded[$0] != nil } ? value.withPayloads(loaded) : nil)
        }
    }

    /// Calls `completion` with the record and its payload, or with nil if there is no record or no payload.
    func loadPayload(of record: TaskRecord?, _ completion: @escaping @Sendable (TaskRecord?) -> Void) {
        guard let record, record.spec.payloadReference != nil else { return completion(record) }
        loadPayloads(of: record, for: .task, completion)
    }

    /// Calls `completion` with those assignments that can be delivered, and ends the leases of the others.
    func loadPayloads(forDeliveryOf assignments: [Assignment], _ completion: @escaping ([Assignment]) -> Void) {
        if assignments.allSatisfy({ $0.spec.hasUsablePayload }) { return completion(assignments) }
        for assignment in assignments { payloads.pendingDeliveries[assignment.ledger, default: 0] += 1 }
        payloads.load(assignments.payloadReferences, for: .task, on: self) { [self] loaded in
            for assignment in assignments { payloads.pendingDeliveries[assignment.ledger]? -= 1 }
            payloads.pendingDeliveries = payloads.pendingDeliveries.filter { $0.value > 0 }
            let assignments = assignments.withPayloads(loaded)
            for assignment in assignments where !assignment.spec.hasUsablePayload {
                owner.endLease(withoutPayload: assignment, at: node.now, timestamp: node.timestamp)
                scheduleTurn()
            }
            completion(assignments.filter { $0.spec.hasUsablePayload && !hasLeaseEnded(of: $0) })
        }
    }

    /// Returns whether a lease is known to have expired or to have been revoked while its payload was loading.
    private func hasLeaseEnded(of assignment: Assignment) -> Bool {
        owner.term(of: assignment.ledger) != nil && owner.task(assignment.id)?.lease?.token != assignment.token
    }

    /// Returns this node's copy of a ledger, whether the node is its primary or not.
    func storedCopy(of ledger: LedgerID) -> LedgerCopy? {
        owner.ledgerCopy(of: ledger) ?? node.replicas.onLoop { $0.ledgerCopy(of: ledger) }
    }

    /// Changes how a task's payload is stored, in every copy of the ledger that this node holds.
    func updatePayload(of task: TaskID, in ledger: LedgerID, _ update: TaskPayload.Update) {
        owner.updatePayload(of: task, in: ledger, update)
        node.replicas.onLoop { $0.updatePayload(of: task, in: ledger, update) }
    }
}
