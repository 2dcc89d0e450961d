public import ApusPrimitives

/// Enforces the rate and concurrency limits of queues. A task of a limited queue starts only with a credit from the
/// queue's home (`QueueHome`).
///
/// | Limited queue | Behavior |
/// | --- | --- |
/// | without credits | blocked in the ready queue; if it has ready tasks, the owner requests credits for as many as could start now |
/// | with credits | scheduled like any queue; each start or grant uses a credit, and the last one blocks the queue again |
/// | with expired credits | treated as without credits; the next request returns them |
///
/// Every view invalidates all credits and all requests in flight. For a queue with a concurrency limit, the owner
/// reports its lease counts to the home after every view and whenever a lease ends. An unreachable home grants no
/// credits, so none of the queue's tasks start.
///
/// A credit allows one start, and expires 1 s after it was requested.
extension TaskOwner {
    /// Uses one credit for a leased task, and blocks the queue if that was the last credit.
    mutating func useCredit(_ queue: String) {
        if limits.useCredit(queue) { updateBlockedState(of: queue) }
    }

    /// Discards expired credits, and blocks their queues.
    mutating func expireCredits(at now: Instant) {
        for queue in limits.expireCredits(at: now) { updateBlockedState(of: queue) }
    }

    /// Returns the credit requests and lease reports that must be sent to queue homes now.
    ///
    /// - Parameter spare: The number of tasks that could start now, on this node or on waiting thieves.
    public mutating func takeCreditRequests(spare: Int, at now: Instant) -> [CreditRequest] {
        guard limits.mayRequestCredits else { return [] }
        expireCredits(at: now)
        var requests: [CreditRequest] = []
        for queue in limits.requestingQueues {
            let wanted = isPaused || limits.isPaused(queue) ? 0 : min(readyCountByQueue[queue] ?? 0, spare)
            guard var request = limits.makeRequest(wanted, of: queue, at: now) else { continue }
            if limits.rules[queue]?.hasConcurrency == true { request.leaseCounts = leaseCounts(of: queue) }
            requests.append(request)
            updateBlockedState(of: queue)
        }
        return requests
    }

    private func leaseCounts(of queue: String) -> [CreditRequest.LeaseCount] {
        ledgers.map { owned in
            let counts = owned.primary.state.statusCountsByQueue[queue]
            return CreditRequest.LeaseCount(
                ledger: owned.primary.id,
                count: UInt32(clamping: counts?[Int(TaskStatus.processing.rawValue)] ?? 0))
        }
    }

    /// Handles the home's response to the request that was sent at `sent`. `grant` is nil if no response arrived.
    public mutating func receive(
        _ grant: CreditGrant?, of queue: String, number: UInt64, sent: Instant, at now: Instant
    ) {
        guard limits.acceptGrant(grant, of: queue, number: number, sent: sent, at: now) else { return }
        updateBlockedState(of: queue)
        expireCredits(at: now)
    }
}

extension Limits {
    /// How long an owner waits before repeating a credit request that failed.
    static let creditRetryDelay = Duration.milliseconds(100)
}
