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
        var isAsked = false
        var unused: UInt32 = 0
        var shortage: CreditShortage?
        /// No claim before: the last one has failed.
        var quietUntil = Instant.zero

        /// The next claim gives back what is left.
        mutating func giveUp() {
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
    private var tellings: Set<String> = []  // Bound: settings.
    /// Those with credits.
    private var lending: Set<String> = []  // Bound: settings.
    private var lastClaim: UInt64 = 0

    var needsCredits: Bool { !credits.isEmpty }
    var hasToTell: Bool { !tellings.isEmpty }
    var mayClaim: Bool { needsCredits && (!starved.isEmpty || hasToTell) }
    /// Queues that may have something to ask or to tell, ascending.
    var claimants: [String] { starved.union(tellings).sorted() }

    func isPaused(_ queue: String) -> Bool { rules[queue]?.isPaused == true }

    func lacksCredits(_ queue: String) -> Bool {
        rules[queue]?.isLimited == true && (credits[queue]?.count ?? 0) == 0
    }

    mutating func noteStarving(_ queue: String, hasReady: Bool) {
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
    mutating func voidCredits() -> [String] {
        for queue in credits.keys.sorted() where rules[queue]?.isLimited != true { credits[queue] = nil }
        tellings = []
        for (queue, rules) in rules where rules.isLimited {
            var entry = credits[queue] ?? Credits()
            entry.count = 0
            entry.unused = 0
            entry.isAsked = false
            entry.quietUntil = .zero
            credits[queue] = entry
            if rules.hasConcurrency { tellings.insert(queue) }
        }
        lending = []
        return credits.keys.sorted()
    }

    /// - Returns: whether it was the last one.
    mutating func useCredit(_ queue: String) -> Bool {
        guard let count = credits[queue]?.count else { return false }
        credits[queue]?.count = max(0, count - 1)
        if count <= 1 { lending.remove(queue) }
        return count <= 1
    }

    /// A lease has ended.
    mutating func leaseEnded(of queue: String) {
        if needsCredits, rules[queue]?.hasConcurrency == true { tellings.insert(queue) }
    }

    /// - Returns: the queues whose credits were too old, ascending.
    mutating func dropOldCredits(at now: Instant) -> [String] {
        guard !lending.isEmpty else { return [] }
        let old = lending.sorted().filter { credits[$0].map { $0.until <= now } ?? false }
        for queue in old { credits[queue]?.giveUp() }
        lending.subtract(old)
        tellings.formUnion(old)
        return old
    }

    /// The next claim, without what is held; nil: nothing is to be said now.
    mutating func claim(_ wanted: Int, of queue: String, at now: Instant) -> CreditClaim? {
        guard var entry = credits[queue], entry.quietUntil <= now,
            tellings.contains(queue) || wanted > 0 && !entry.isAsked
        else { return nil }
        // Credits that are still good would be void by this claim: it says what is held without them.
        entry.giveUp()
        lending.remove(queue)
        tellings.remove(queue)
        lastClaim += 1
        let claim = CreditClaim(
            queue: queue, view: 0, number: lastClaim, wanted: UInt32(clamping: wanted), unused: entry.unused, held: [])
        entry.number = lastClaim
        entry.isAsked = true
        entry.unused = 0
        credits[queue] = entry
        return claim
    }

    /// - Returns: whether it answers the claim that is under way.
    mutating func accept(_ loan: CreditLoan?, of queue: String, number: UInt64, sent: Instant, at now: Instant) -> Bool
    {
        guard var entry = credits[queue], entry.number == number, entry.isAsked else { return false }
        entry.isAsked = false
        entry.shortage = loan.map(\.shortage) ?? .noHome
        if entry.shortage == .noHome {
            // What it was told is not known to have arrived.
            entry.quietUntil = now + Limits.claimPause
            if rules[queue]?.hasConcurrency == true { tellings.insert(queue) }
        }
        if let loan, loan.credits > 0 {
            // Once these are used, it waits for the next.
            entry.shortage = rules[queue]?.hasRate == true ? .rate : .concurrency
            entry.count = Int(loan.credits)
            entry.until = sent + Limits.creditLife
            lending.insert(queue)
        }
        credits[queue] = entry
        return true
    }
}
