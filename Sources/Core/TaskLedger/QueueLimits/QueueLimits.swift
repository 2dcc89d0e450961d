import ApusPrimitives

/// The rules of queues, and the credits that an owner has of their homes. See `Credits`.
///
/// It knows no tasks: the owner blocks or frees a queue whose credits have changed (`TaskOwner.reconsider`).
struct QueueLimits: Sendable {
    private struct Credits: Sendable {
        var count = 0
        var until = Instant.zero
        /// Of the last claim.
        var number: UInt64 = 0
        var isRequestInFlight = false
        var unused: UInt32 = 0
        var shortage: CreditShortage?
        /// No claim before: the last one has failed.
        var retryAt = Instant.zero

        /// The next claim gives back what is left.
        mutating func markUnused() {
            unused += UInt32(count)
            count = 0
        }
    }

    /// The rules of queues that have any. `voidCredits` follows each change.
    var rules: [String: QueueRules] = [:]  // Bound: settings.
    /// Of queues with a rate or a limit on concurrency.
    private var credits: [String: Credits] = [:]  // Bound: settings.
    /// Those of them that have ready tasks and no credits.
    private var starved: Set<String> = []  // Bound: settings.
    /// Those whose homes have to be told what is held here.
    private var pendingReports: Set<String> = []  // Bound: settings.
    /// Those with credits.
    private var queuesWithCredits: Set<String> = []  // Bound: settings.
    private var lastRequestNumber: UInt64 = 0

    var needsCredits: Bool { !credits.isEmpty }
    var hasPendingReports: Bool { !pendingReports.isEmpty }
    var mayRequestCredits: Bool { needsCredits && (!starved.isEmpty || hasPendingReports) }
    /// Queues that may have something to ask or to tell, ascending.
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

    /// Why the ready tasks of a queue wait for credits; nil: they do not.
    func shortage(of queue: String) -> CreditShortage? {
        starved.contains(queue) ? credits[queue]?.shortage ?? .learning : nil
    }

    /// - Returns: the queues that need credits, ascending.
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

    /// - Returns: whether it was the last one.
    mutating func useCredit(_ queue: String) -> Bool {
        guard let count = credits[queue]?.count else { return false }
        credits[queue]?.count = max(0, count - 1)
        if count <= 1 { queuesWithCredits.remove(queue) }
        return count <= 1
    }

    /// A lease has ended.
    mutating func handleLeaseEnd(of queue: String) {
        if needsCredits, rules[queue]?.hasConcurrency == true { pendingReports.insert(queue) }
    }

    /// - Returns: the queues whose credits were too old, ascending.
    mutating func expireCredits(at now: Instant) -> [String] {
        guard !queuesWithCredits.isEmpty else { return [] }
        let old = queuesWithCredits.sorted().filter { credits[$0].map { $0.until <= now } ?? false }
        for queue in old { credits[queue]?.markUnused() }
        queuesWithCredits.subtract(old)
        pendingReports.formUnion(old)
        return old
    }

    /// The next claim, without what is held; nil: nothing is to be said now.
    mutating func makeRequest(_ wanted: Int, of queue: String, at now: Instant) -> CreditRequest? {
        guard var entry = credits[queue], entry.retryAt <= now,
            pendingReports.contains(queue) || wanted > 0 && !entry.isRequestInFlight
        else { return nil }
        // Credits that are still good would be void by this claim: it says what is held without them.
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

    /// - Returns: whether it answers the claim that is under way.
    mutating func acceptGrant(_ grant: CreditGrant?, of queue: String, number: UInt64, sent: Instant, at now: Instant)
        -> Bool
    {
        guard var entry = credits[queue], entry.number == number, entry.isRequestInFlight else { return false }
        entry.isRequestInFlight = false
        entry.shortage = grant.map(\.shortage) ?? .noHome
        if entry.shortage == .noHome {
            // What it was told is not known to have arrived.
            entry.retryAt = now + Limits.creditRetryDelay
            if rules[queue]?.hasConcurrency == true { pendingReports.insert(queue) }
        }
        if let grant, grant.credits > 0 {
            // Once these are used, it waits for the next.
            entry.shortage = rules[queue]?.hasRate == true ? .rate : .concurrency
            entry.count = Int(grant.credits)
            entry.until = sent + Limits.creditLifetime
            queuesWithCredits.insert(queue)
        }
        credits[queue] = entry
        return true
    }
}
