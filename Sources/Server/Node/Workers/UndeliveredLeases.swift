import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Gives back the leases that this node has requested but will put in no response.
///
/// Only the requesting node knows that such a lease was not delivered. Left alone, it would hide a message for its whole
/// visibility timeout, count as a receive, or fail an at-most-once task. The node therefore retries across failovers,
/// for as long as the lease can last.
struct UndeliveredLeases: Sendable {
    let node: NodeContext
    /// The duration of the leases.
    let duration: Duration

    /// Returns leases whose grant has arrived. Waits for the first try, so that a node that is shutting down completes it.
    func release(_ leases: [WorkerLease]) async {
        guard !leases.isEmpty else { return }
        // The caller is cancelled if its client has disconnected. A new Swift task does not inherit that.
        let remaining = await Task(executorPreference: node.scheduler.taskExecutor) { await unsettled(of: leases) }
            .value
        retryInBackground(remaining, with: unsettled)
    }

    /// Revokes the leases that `owner` may have granted to `holder` in a response that never arrived.
    func revokeGrant(to holder: NodeID, by owner: NodeName, in view: View) {
        // The owner may have had a newer view than this node, with a ledger that has since appeared in this node's view.
        let ledgers = (view.ledgers + (node.view?.ledgers ?? [])).filter { $0.primary.name == owner }.map(\.id)
        retryInBackground(Set(ledgers).indexSorted()) { await unconfirmed(of: $0, revoking: holder) }
    }

    @Sendable private func unsettled(of leases: [WorkerLease]) async -> [WorkerLease] {
        let verdicts = await NodeWorkerService(node: node).reportOutcomes(leases.map { ($0, .unstarted) })
        return zip(leases, verdicts).compactMap { lease, verdict in
            if case .unavailable = verdict { lease } else { nil }
        }
    }

    private func unconfirmed(of ledgers: [LedgerID], revoking holder: NodeID) async -> [LedgerID] {
        let routes = LedgerRoutes(ledgers, in: node.reportingView) { $0 }
        let unconfirmed = await concurrentMap(routes.byOwner) { owner, ledgers -> [LedgerID] in
            var request = WorkerLeaseRequest(worker: holder.name, leaseMilliseconds: 0)
            (request.generation, request.revokedLedgers) = (holder.generation, ledgers)
            let response = await node.rpc.call(.acquireLeases, request, at: owner, within: Limits.ownerLeaseTimeout)
            let grant = node.valueOrLogError(response, at: .request, effect: "undelivered leases are revoked later")
            return grant == nil ? ledgers : []
        }
        return routes.unknown + unconfirmed.joined()
    }

    /// Repeats `attempt` with the items that it returns, until none are left.
    private func retryInBackground<Item: Sendable>(
        _ items: [Item], with attempt: @escaping @Sendable ([Item]) async -> [Item]
    ) {
        guard !items.isEmpty else { return }
        let requests = node.workerRequests
        let deadline = node.now + max(duration, Limits.minimumRevocationPeriod)
        Task(executorPreference: node.scheduler.taskExecutor) {
            guard await requests.beginRevocation() else { return }
            var (remaining, delay) = (await attempt(items), Limits.ownerRetryDelay)
            while !remaining.isEmpty, node.now < deadline, await !requests.isStopped {
                await node.scheduler.sleep(for: delay)
                (remaining, delay) = (await attempt(remaining), min(delay * 2, Limits.maximumRevocationDelay))
            }
            await requests.endRevocation()
        }
    }
}

extension Limits {
    /// The shortest time for which a node tries to return undelivered leases. A worker's lease can outlast its duration,
    /// because a failover restarts it.
    static let minimumRevocationPeriod = Duration.seconds(120)
    static let maximumRevocationDelay = Duration.seconds(1)
}
