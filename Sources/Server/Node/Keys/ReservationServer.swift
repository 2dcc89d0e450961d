import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Decides the claims of keys whose home this node is, and asks the owners of the claiming tasks for their status. See
/// `TaskOwner+Reservations.swift`.
struct ReservationServer: Sendable {
    private let node: NodeContext

    init(_ node: NodeContext) { self.node = node }

    /// Replies once the decisions are committed, or with nil if they cannot be made or confirmed.
    func decideClaims(
        _ request: ClaimRequest, on queue: isolated OwnedQueue, reply: @escaping ([ClaimDecision]?) -> Void
    ) async {
        let duplicates = queue.owner.reservations(mergeableWith: request.reservations, in: request.home)
        let statuses = await fetchStatuses(of: duplicates, in: request.home, on: queue)
        let number = queue.commits.nextRequestNumber()
        guard !queue.owner.isPaused, !queue.mover.isQuiescing(request.home),
            let decisions = queue.owner.decideClaims(
                request, statuses: statuses, requestID: number, at: node.now, timestamp: node.timestamp)
        else { return reply(nil) }
        queue.whenCommitted(requestNumber: number) { reply($0 ? decisions : nil) }
        queue.scheduleTurn()
    }

    /// Wakes the tasks whose turn has come, and frees the keys of those that have ended. Called in the dispatch phase.
    func checkKeyHolders(on queue: isolated OwnedQueue) {
        guard !queue.owner.isPaused else { return }
        for ledger in queue.owner.ownedLedgers where !queue.mover.isQuiescing(ledger) {
            let due = queue.owner.takeReservationsToCheck(in: ledger, at: node.now)
            guard !due.isEmpty else { continue }
            queue.startTask { _ = await fetchStatuses(of: due, in: ledger, areNext: true, on: $0) }
        }
    }

    /// Fetches the statuses of the reservations' tasks, and removes the reservations that are no longer needed.
    func fetchStatuses(
        of records: [TaskRecord], in ledger: LedgerID, areNext: Bool = false, on queue: isolated OwnedQueue
    ) async -> ClaimantStatuses {
        var statuses = ClaimantStatuses(requestedAt: node.now)
        guard !records.isEmpty, let view = queue.view else { return statuses }
        let found = await lookUp(records.compactMap(\.spec.reservation), areNext: areNext, in: view)
        for record in records {
            let status = found[record.visibleID]
            queue.owner.apply(status, toReservation: record, in: ledger, at: node.now, timestamp: node.timestamp)
            statuses.phases[record.visibleID] = status?.phase
            if status == nil { statuses.unreachable.insert(record.visibleID) }
        }
        queue.scheduleTurn()
        return statuses
    }

    /// Asks the owners that the tasks' IDs name, and then all owners, because a restored task may be in any ledger.
    func lookUp(_ reservations: [Reservation], areNext: Bool, in view: View) async -> [TaskID: ClaimantStatus] {
        var found: [TaskID: ClaimantStatus] = [:]
        var searched: Set<LedgerID> = []
        for isBroadcast in [false, true] {
            let remaining = reservations.filter { found[$0.task] == nil }
            let queries = Dictionary(grouping: view.ledgers, by: \.primary.name).mapValues { ledgers in
                let tags = ledgers.map { TaskID.tag(of: $0.id) }
                return remaining.filter { isBroadcast || tags.contains($0.task.ledgerTag) }
            }
            let owners = queries.filter { !$0.value.isEmpty }.keys.indexSorted()
            let replies = await concurrentMap(owners) { [node] owner in
                let query = ClaimantQuery(reservations: queries[owner] ?? [], areNext: areNext)
                return node.valueOrLogError(
                    await node.rpc.call(.claimantStatuses, query, at: owner, within: Limits.claimantQueryTimeout),
                    at: .request, effect: "\(owner) will be asked again for the tasks that hold keys")
            }
            for case let reply? in replies {
                for status in reply.statuses { found[status.task] = status }
                if isBroadcast, reply.view == view.number { searched.formUnion(reply.ledgers) }
            }
        }
        guard view.ledgers.allSatisfy({ searched.contains($0.id) }) else { return found }
        for reservation in reservations where found[reservation.task] == nil {
            found[reservation.task] = ClaimantStatus(task: reservation.task, run: reservation.run, phase: .missing)
        }
        return found
    }
}

extension Limits {
    static let claimantQueryTimeout = Duration.seconds(1)
}
