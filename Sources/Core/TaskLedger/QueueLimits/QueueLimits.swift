import ApusPrimitives

/// The rules of all queues, and the credits (permissions to start a task) that this owner holds for queues with a rate
/// or concurrency limit. See `ReadyScheduler`.
///
/// This type does not track tasks. After a queue's credits change, the owner must block or unblock the queue
/// (`ReadyScheduler.refreshBlockedState`).
///
/// Only a new view visits all queues. Every other operation visits just the queues whose credits expire or for which a
/// request is sent, so that the cost of a task does not depend on the number of limited queues.
struct QueueLimits: Sendable {
    private struct Credits: Sendable {
        var count = 0
        /// The sequence number of the last credit request for this queue.
        var number: UInt64 = 0
        var isRequestInFlight = false
        var unused: UInt32 = 0
        var shortage: CreditShortage?

        /// Gives up the remaining credits (permissions to start a task). The next credit request returns them to the
        /// node that granted them.
        mutating func markRemainingCreditsUnused() {
            unused += UInt32(count)
            count = 0
        }
    }

    /// The rules of each queue that has non-default settings. Call `invalidateCreditsReturningLimitedQueues` after each
    /// change.
    var rules: [String: QueueRules] = [:] {  // Bound: one entry per configured queue.
        didSet { keyLimits = rules.compactMapValues { $0.perKey.isEmpty ? nil : $0.perKey } }
    }
    /// The queues that have limits per key.
    private(set) var keyLimits: [String: KeyLimits] = [:]  // Bound: one entry per configured queue.
    /// The credits (permissions to start one task each) that this owner holds for each queue with a rate or concurrency
    /// limit.
    private var credits: [String: Credits] = [:]  // Bound: one entry per configured queue.
    /// The queues that have ready tasks, but no credits (permissions to start a task) under their rate or concurrency
    /// limit.
    private var starved: Set<String> = []  // Bound: one entry per configured queue.
    /// The queues for which this owner must report its leases or unused credits to the node that enforces the queue's
    /// limits.
    private var pendingReports: Set<String> = []  // Bound: one entry per configured queue.
    /// When the credits of each queue that has any expire.
    private var expiries = Deadlines<String>()  // Bound: one entry per configured queue.
    /// For each queue whose last request failed, the earliest time for the next one.
    private var retries = Deadlines<String>()  // Bound: one entry per configured queue.
    /// The queues in `pendingReports` that are not in `retries`.
    private var dueReports: Set<String> = []  // Bound: one entry per configured queue.
    /// The queues in `starved` that are not in `retries` and have no request in flight.
    private var dueRequests: Set<String> = []  // Bound: one entry per configured queue.
    private var lastRequestNumber: UInt64 = 0

    var needsCredits: Bool { !credits.isEmpty }
    var hasPendingReports: Bool { !pendingReports.isEmpty }
    var mayRequestCredits: Bool { needsCredits && (!starved.isEmpty || hasPendingReports) }

    func isPaused(queue: String) -> Bool { rules[queue]?.isPaused == true }

    func lacksCredits(queue: String) -> Bool {
        rules[queue]?.isLimited == true && (credits[queue]?.count ?? 0) == 0
    }

    mutating func refreshCreditStarvation(ofQueue queue: String, hasReadyTasks: Bool) {
        let isStarved = hasReadyTasks && lacksCredits(queue: queue) && !isPaused(queue: queue)
        let hasChanged = isStarved ? starved.insert(queue).inserted : starved.remove(queue) != nil
        if hasChanged { refreshDueMessages(ofQueue: queue) }
    }

    /// Updates `dueReports` and `dueRequests`. Must follow every change to the state from which they are derived.
    private mutating func refreshDueMessages(ofQueue queue: String) {
        let maySend = retries[queue] == nil
        if maySend, pendingReports.contains(queue) { dueReports.insert(queue) } else { dueReports.remove(queue) }
        if maySend, starved.contains(queue), credits[queue]?.isRequestInFlight == false {
            dueRequests.insert(queue)
        } else {
            dueRequests.remove(queue)
        }
    }

    /// Returns the reason why the queue has no credits (permissions to start a task) for its ready tasks. Returns nil
    /// if the queue is not waiting for credits.
    func creditShortage(ofQueue queue: String) -> CreditShortage? {
        starved.contains(queue) ? credits[queue]?.shortage ?? .learning : nil
    }

    /// Discards all credits and credit requests in flight. Returns the names of the queues that have a rate or
    /// concurrency limit, sorted.
    mutating func invalidateCreditsReturningLimitedQueues() -> [String] {
        for queue in credits.keys.indexSorted() where rules[queue]?.isLimited != true { credits[queue] = nil }
        (pendingReports, dueReports, dueRequests) = ([], [], [])
        (expiries, retries) = (Deadlines(), Deadlines())
        for (queue, rules) in rules where rules.isLimited {
            var entry = credits[queue] ?? Credits()
            entry.count = 0
            entry.unused = 0
            entry.isRequestInFlight = false
            credits[queue] = entry
            if rules.hasConcurrency { pendingReports.insert(queue) }
            refreshDueMessages(ofQueue: queue)
        }
        return credits.keys.indexSorted()
    }

    /// Uses one of the queue's credits to start a task, and returns whether no credits remain.
    mutating func consumeCreditAndReturnIfLast(forQueue queue: String) -> Bool {
        guard let count = credits[queue]?.count else { return false }
        credits[queue]?.count = max(0, count - 1)
        if count <= 1 { expiries[queue] = nil }
        return count <= 1
    }

    /// Schedules a report of this owner's lease count after a lease has ended. Does nothing unless the queue has a
    /// concurrency limit.
    mutating func scheduleLeaseCountReport(forQueue queue: String) {
        guard needsCredits, rules[queue]?.hasConcurrency == true else { return }
        if pendingReports.insert(queue).inserted { refreshDueMessages(ofQueue: queue) }
    }

    /// Discards expired credits, and returns the sorted names of the queues that held them.
    mutating func expireCreditsReturningQueues(at now: Instant) -> [String] {
        let expired = expiries.takeDueNames(at: now)
        for queue in expired {
            credits[queue]?.markRemainingCreditsUnused()
            pendingReports.insert(queue)
            refreshDueMessages(ofQueue: queue)
        }
        return expired
    }

    /// Ends the retry delays that have elapsed, and returns the sorted names of the queues for which a credit request
    /// or a report must be sent now.
    ///
    /// - Parameter hasSpareCapacity: Whether a task could start now. If not, only reports are due.
    mutating func queuesWithDueMessages(hasSpareCapacity: Bool, at now: Instant) -> [String] {
        for queue in retries.takeDueNames(at: now) { refreshDueMessages(ofQueue: queue) }
        return (hasSpareCapacity ? dueReports.union(dueRequests) : dueReports).indexSorted()
    }

    /// Returns the queue's next credit request, or nil if no request is needed now. The caller must fill in the lease
    /// counts.
    mutating func makeCreditRequest(count wanted: Int, forQueue queue: String) -> CreditRequest? {
        guard var entry = credits[queue], retries[queue] == nil,
            pendingReports.contains(queue) || wanted > 0 && !entry.isRequestInFlight
        else { return nil }
        // Return the remaining credits with this request, because a new request invalidates earlier credits. The
        // request's lease counts do not include these credits either.
        entry.markRemainingCreditsUnused()
        expiries[queue] = nil
        pendingReports.remove(queue)
        lastRequestNumber += 1
        let request = CreditRequest(
            queue: queue, view: 0, number: lastRequestNumber, wanted: UInt32(clamping: wanted), unused: entry.unused,
            leaseCounts: [])
        entry.number = lastRequestNumber
        entry.isRequestInFlight = true
        entry.unused = 0
        credits[queue] = entry
        refreshDueMessages(ofQueue: queue)
        return request
    }

    /// Applies the response to a credit request. Returns false, and does nothing, if that request is no longer the one
    /// in flight.
    mutating func applyGrantIfCurrent(
        _ grant: CreditGrant?, forQueue queue: String, requestNumber: UInt64, requestSentAt: Instant, at now: Instant
    )
        -> Bool
    {
        guard var entry = credits[queue], entry.number == requestNumber, entry.isRequestInFlight else { return false }
        entry.isRequestInFlight = false
        entry.shortage = grant.map(\.shortage) ?? .noHome
        if entry.shortage == .noHome {
            // The node that enforces the queue's limits may not have received the request and its lease counts, so send
            // them again after a delay.
            retries[queue] = now + Limits.creditRetryDelay
            if rules[queue]?.hasConcurrency == true { pendingReports.insert(queue) }
        }
        if let grant, grant.credits > 0 {
            // Record now which limit (rate or concurrency) to report as the reason for waiting once the new credits are
            // used up.
            entry.shortage = rules[queue]?.hasRate == true ? .rate : .concurrency
            entry.count = Int(grant.credits)
            expiries[queue] = requestSentAt + Limits.creditLifetime
        }
        credits[queue] = entry
        refreshDueMessages(ofQueue: queue)
        return true
    }
}
