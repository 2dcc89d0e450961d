public import ApusPrimitives

/// Starting tasks of queues that have a rate or a limit on concurrency: only with credits of the queue's home (`QueueHome`).
///
/// | a limited queue | is |
/// | --- | --- |
/// | without credits | blocked in the ready queue; if it has ready tasks, the home is asked for as many as could start now |
/// | with credits | in the order like others; each start or grant uses one, the last one blocks it again |
/// | whose credits are too old | without credits; the next claim gives them back |
///
/// Every view voids all credits and all claims that are under way; and after every view, and whenever a lease of a queue with a
/// limit on concurrency ends, the home is told what this owner holds. A home that cannot be asked lends nothing, so nothing of
/// the queue starts.
///
/// A credit allows one start, and expires 1 s after it was requested.
extension TaskOwner {
    /// A task of the queue was leased.
    mutating func useCredit(_ queue: String) {
        if limits.useCredit(queue) { updateBlockedState(of: queue) }
    }

    /// What was lent too long ago is not used any more.
    mutating func expireCredits(at now: Instant) {
        for queue in limits.expireCredits(at: now) { updateBlockedState(of: queue) }
    }

    /// What is to be asked of homes, and told to them, now.
    ///
    /// - Parameter spare: tasks that could start now, here or at thieves that wait.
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

    /// The home's answer to the claim that was sent at `sent`; nil: none came.
    public mutating func receive(
        _ grant: CreditGrant?, of queue: String, number: UInt64, sent: Instant, at now: Instant
    ) {
        guard limits.acceptGrant(grant, of: queue, number: number, sent: sent, at: now) else { return }
        updateBlockedState(of: queue)
        expireCredits(at: now)
    }
}

extension Limits {
    /// How long after a claim that had no answer another one is made.
    static let creditRetryDelay = Duration.milliseconds(100)
}
