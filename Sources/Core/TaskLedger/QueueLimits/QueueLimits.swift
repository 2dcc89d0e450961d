import ApusPrimitives

/// The rules of queues, and the credits that an owner holds for them. See `ReadyScheduler`.
///
/// This type knows no tasks. The owner blocks or unblocks a queue whose credits have changed
/// (`ReadyScheduler.updateBlockedState`).
struct QueueLimits: Sendable {
    private struct Credits: Sendable {
        var count = 0
        var until = Instant.zero
        /// The number of the last request.
        var number: UInt64 = 0
        var isRequestInFlight = false
        var unused: UInt32 = 0
        var shortage: CreditShortage?
        /// The earliest time for the next request, after a request has failed.
        var retryAt = Instant.zero

        /// Marks the remaining credits as unused, so that the next request returns them.
        mutating func markUnused() {
            unused += UInt32(count)
            count = 0
        }
    }

    /// The rules of the queues that have any. Call `invalidateCredits` after each change.
    var rules: [String: QueueRules] = [:]  // Bound: one entry per configured queue.
    /// The credits of each queue that has a rate or concurrency limit.
    private var credits: [String: Credits] = [:]  // Bound: one entry per configured queue.
    /// The limited queues that have ready tasks but no credits.
    private var starved: Set<String> = []  // Bound: one entry per configured queue.
    /// The queues whose homes need a report of this owner's leases or unused credits.
    private var pendingReports: Set<String> = []  // Bound: one entry per configured queue.
    private var queuesWithCredits: Set<String> = []  // Bound: one entry per configured queue.
    private var lastRequestNumber: UInt64 = 0

    var needsCredits: Bool { !credits.isEmpty }
    var hasPendingReports: Bool { !pendingReports.isEmpty }
    var mayRequestCredits: Bool { needsCredits && (!starved.isEmpty || hasPendingReports) }
    /// The queues that may need to send a request or a report, sorted by name.
    var requestingQueues: [String] { starved.union(pendingReports).sorted() }

    func isPaused(_ queue: String) -> Bool { rules[queue]?.isPaused == true }

    func lacksCredits(_ queue: String) -> Bool {
        rules[queue]?.isLimited == true && (credits[queue]?.count ?? 0) == 0
    }

    mutating func updateStarvation(_ queue: String, hasReady: Bool) {
        if hasReady, lacksCredits(queue), !isPaused(queue) {
            starved.insert(queue)
        } else {
            starved.remove(queue)
        }
    }

    /// Returns why the queue's ready tasks wait for credits, or nil if they do not.
    func creditShortage(ofQueue queue: String) -> CreditShortage? {
        starved.contains(queue) ? credits[queue]?.shortage ?? .learning : nil
    }

    /// Discards all credits and requests in flight, and returns the limited queues, sorted by name.
    mutating func invalidateCredits() -> [String] {
        for queue in credits.keys.sorted() where rules[queue]?.isLimited != true { credits[queue] = nil }
        pendingReports = []
        for (queue, rules) in rules where rules.isLimited {
            var entry = credits[queue] ?? Credits()
            entry.count = 0
            entry.unused = 0
            entry.isRequestInFlight = false
            entry.retryAt = .zero
            credits[queue] = entry
            if rules.hasConcurrency { pendingReports.insert(queue) }
        }
        queuesWithCredits = []
        return credits.keys.sorted()
    }

    /// Uses one credit, and returns whether it was the queue's last one.
    mutating func useCredit(_ queue: String) -> Bool {
        guard let count = credits[queue]?.count else { return false }
        credits[queue]?.count = max(0, count - 1)
        if count <= 1 { queuesWithCredits.remove(queue) }
        return count <= 1
    }

    /// Schedules a report to the home after a lease has ended, if the queue has a concurrency limit.
    mutating func handleLeaseEnd(of queue: String) {
        if needsCredits, rules[queue]?.hasConcurrency == true { pendingReports.insert(queue) }
    }

    /// Discards expired credits, and returns their queues, sorted by name.
    mutating func expireCredits(at now: Instant) -> [String] {
        guard !queuesWithCredits.isEmpty else { return [] }
        let old = queuesWithCredits.sorted().filter { credits[$0].map { $0.until <= now } ?? false }
        for queue in old { credits[queue]?.markUnused() }
        queuesWithCredits.subtract(old)
        pendingReports.formUnion(old)
        return old
    }

    /// Returns the queue's next request without lease counts, or nil if no request is needed now.
    mutating func makeCreditRequest(count wanted: Int, forQueue queue: String, at now: Instant) -> CreditRequest? {
        guard var entry = credits[queue], entry.retryAt <= now,
            pendingReports.contains(queue) || wanted > 0 && !entry.isRequestInFlight
        else { return nil }
        // Return any remaining credits, because the new request invalidates them and its lease counts do not include
        // them.
        entry.markUnused()
        queuesWithCredits.remove(queue)
        pendingReports.remove(queue)
        lastRequestNumber += 1
        let request = CreditRequest(
            queue: queue, view: 0, number: lastRequestNumber, wanted: UInt32(clamping: wanted), unused: entry.unused,
            leaseCounts: [])
        entry.number = lastRequestNumber
        entry.isRequestInFlight = true
        entry.unused = 0
        credits[queue] = entry
        return request
    }

    /// Applies the home's response, and returns whether it belongs to the request in flight.
    mutating func acceptGrant(_ grant: CreditGrant?, of queue: String, number: UInt64, sent: Instant, at now: Instant)
        -> Bool
    {
        guard var entry = credits[queue], entry.number == number, entry.isRequestInFlight else { return false }
        entry.isRequestInFlight = false
        entry.shortage = grant.map(\.shortage) ?? .noHome
        if entry.shortage == .noHome {
            // The report may not have arrived, so send it again after a delay.
            entry.retryAt = now + Limits.creditRetryDelay
            if rules[queue]?.hasConcurrency == true { pendingReports.insert(queue) }
        }
        if let grant, grant.credits > 0 {
            // Record the reason for which the queue will wait once these credits are used.
            entry.shortage = rules[queue]?.hasRate == true ? .rate : .concurrency
            entry.count = Int(grant.credits)
            entry.until = sent + Limits.creditLifetime
            queuesWithCredits.insert(queue)
        }
        credits[queue] = entry
        return true
    }
}
