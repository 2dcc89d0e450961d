public import ApusPrimitives

/// Enforces the cluster-wide rate and concurrency limits of queues by granting credits to task owners. Each credit
/// permits one task start.
///
/// One node, the queue's *home*, does this for each queue. The home is the primary of the ledger that holds the queue's
/// key shard. The home stores nothing on disk. It learns its state from the owners' requests, and counts only requests
/// from the current view.
///
/// - **Rate.** A token bucket with a depth of `Limits.burstSize`, stored as a time instead of a level (the generic cell
///   rate algorithm of ITU-T I.371). Granting a credit takes a token, and unused credits are put back. A new home
///   starts with an empty bucket, so at most rate x T + burst credits are granted in any period T. A credit is valid
///   for `Limits.creditLifetime`, so the starts in a period can also include credits that were granted that long before
///   it. When the home changes, unused credits from the old home can add at most one more burst.
/// - **Concurrency.** The home counts the leases that each ledger's owner has reported, plus the granted credits. Each
///   request replaces the owner's previous report. No credit is granted until every ledger with a primary has reported
///   in its current term. A new home or a new limit therefore starts with correct counts, and a dead owner's leases
///   count until its successor reports. A ledger without a primary counts as last reported, and is not waited for.
/// - **Fairness.** Waiting owners are served in arrival order, each with an equal share of the available credits.
public struct QueueHome: Sendable {
    /// The limits of one queue.
    public struct Rules: Hashable, Sendable {
        /// The rate limit, in thousandths of a task start per second. Nil if the queue has no rate limit.
        public var rate: UInt32?
        public var concurrency: UInt32?

        public init(rate: UInt32? = nil, concurrency: UInt32? = nil) {
            self.rate = rate
            self.concurrency = concurrency
        }
    }

    /// A response to a task owner's request for credits (permissions to start tasks), ready to be sent.
    public struct Response: Hashable, Sendable {
        public var queue: String
        public var owner: NodeID
        public var grant: CreditGrant
    }

    private struct Waiter: Sendable {
        var owner: NodeID
        var number: UInt64
        var wanted: UInt32
        var until: Instant
    }

    private struct Queue: Sendable {
        var rules: Rules
        var bucket: TokenBucket?
        var held: [LedgerID: UInt32] = [:]  // Bound: one entry per ledger in the view.
        /// For each ledger, the term in which its owner last reported how many of this queue's tasks are leased.
        var reportedTerms: [LedgerID: Term] = [:]  // Bound: one entry per ledger in the view.
        var granted: [NodeID: UInt32] = [:]  // Bound: one entry per member.
        var lastRequestNumbers: [NodeID: UInt64] = [:]  // Bound: one entry per member.
        var waiting: [Waiter] = []
    }

    private var queues: [String: Queue] = [:]  // Bound: one entry per configured queue.
    /// For each queue with waiting requests, when one of them times out or can be served with a new rate limit token.
    private var deadlines = Deadlines<String>()  // Bound: at most one entry per element of `queues`.
    /// The current term of each ledger that has a primary.
    private var ledgers: [LedgerID: Term] = [:]  // Bound: one entry per ledger in the view.

    public init() {}

    /// Applies a new view, which determines the queues whose limits this node enforces and the ledgers that must report
    /// their leases.
    ///
    /// - Parameters:
    ///   - ledgerTerms: The current term of each ledger whose primary is a member.
    ///   - listedLedgers: All ledgers in the view.
    ///   - members: The current members. Credits granted to any other node are dropped.
    public mutating func install(
        _ rules: [String: Rules], ledgerTerms: [LedgerID: Term], listedLedgers: Set<LedgerID>, members: Set<NodeID>,
        at now: Instant, into responses: inout [Response]
    ) {
        self.ledgers = ledgerTerms
        for name in queues.keys.indexSorted() where rules[name] == nil {
            for waiter in queues.removeValue(forKey: name)?.waiting ?? [] {
                responses.append(Self.makeRejection(for: waiter, queue: name, shortage: .noHome))
            }
            deadlines[name] = nil
        }
        for (name, rules) in rules {
            var queue = queues[name] ?? Queue(rules: Rules())
            if queue.rules.rate != rules.rate { queue.bucket = rules.rate.map { TokenBucket(rate: $0, at: now) } }
            // If the queue had no concurrency limit until now, require a new lease count from every owner. Earlier
            // counts are outdated, because owners could start tasks without requesting permission.
            if queue.rules.concurrency == nil { queue.reportedTerms = [:] }
            queue.rules = rules
            queue.held = queue.held.filter { listedLedgers.contains($0.key) }
            queue.reportedTerms = queue.reportedTerms.filter { ledgerTerms[$0.key] == $0.value }
            queue.granted = queue.granted.filter { members.contains($0.key) }
            queue.lastRequestNumbers = queue.lastRequestNumbers.filter { members.contains($0.key) }
            queues[name] = queue
        }
        for name in deadlines.names { respondToWaitingOwners(ofQueue: name, at: now, into: &responses) }
    }

    /// Discards all state. Called when the node no longer owns any ledger.
    public mutating func clear() { self = QueueHome() }

    public mutating func receive(
        _ request: CreditRequest, from owner: NodeID, at now: Instant, into responses: inout [Response]
    ) {
        guard var queue = queues[request.queue] else {
            let waiter = Waiter(owner: owner, number: request.number, wanted: 0, until: now)
            return responses.append(Self.makeRejection(for: waiter, queue: request.queue, shortage: .noHome))
        }
        guard request.number > queue.lastRequestNumbers[owner] ?? 0 else { return }
        queue.lastRequestNumbers[owner] = request.number
        queue.granted[owner] = nil
        queue.bucket?.refundTokens(request.unused, at: now)
        for held in request.leaseCounts {
            guard let term = ledgers[held.ledger] else { continue }
            queue.held[held.ledger] = held.count
            queue.reportedTerms[held.ledger] = term
        }
        queue.waiting.removeAll { $0.owner == owner }
        if request.wanted == 0 {
            responses.append(
                Response(queue: request.queue, owner: owner, grant: CreditGrant(number: request.number, credits: 0)))
        } else {
            queue.waiting.append(
                Waiter(
                    owner: owner, number: request.number, wanted: min(request.wanted, Limits.creditsPerGrant),
                    until: now + Limits.creditWaitTimeout))
        }
        queues[request.queue] = queue
        respondToWaitingOwners(ofQueue: request.queue, at: now, into: &responses)
    }

    /// The earliest time at which a waiting credit request times out or can be served with a new rate limit token. Nil
    /// if no request is waiting.
    public var nextDeadline: Instant? { deadlines.earliest }

    /// Responds to the waiting requests that have timed out or can be served with a new rate limit token.
    public mutating func respondToDueRequests(at now: Instant, into responses: inout [Response]) {
        for name in deadlines.takeDueNames(at: now) { respondToWaitingOwners(ofQueue: name, at: now, into: &responses) }
    }

    private mutating func respondToWaitingOwners(
        ofQueue name: String, at now: Instant, into responses: inout [Response]
    ) {
        guard var queue = queues[name] else { return }
        while let first = queue.waiting.first {
            let tokens = queue.bucket?.availableTokens(at: now) ?? .max
            let available = min(tokens, remainingConcurrency(of: queue))
            guard available > 0 else { break }
            let waiting = UInt64(queue.waiting.count)
            let credits = UInt32(min(UInt64(first.wanted), (available - 1) / waiting + 1))
            queue.bucket?.consumeTokens(credits)
            if queue.rules.concurrency != nil { queue.granted[first.owner] = credits }
            queue.waiting.removeFirst()
            responses.append(
                Response(queue: name, owner: first.owner, grant: CreditGrant(number: first.number, credits: credits)))
        }
        let shortage: CreditShortage =
            remainingConcurrency(of: queue) > 0
            ? .rate : hasLeaseReportsFromAllLedgers(for: queue) ? .concurrency : .learning
        for waiter in queue.waiting where waiter.until <= now {
            responses.append(Self.makeRejection(for: waiter, queue: name, shortage: shortage))
        }
        queue.waiting.removeAll { $0.until <= now }
        deadlines[name] = deadline(of: queue)
        queues[name] = queue
    }

    private func deadline(of queue: Queue) -> Instant? {
        guard let timeout = queue.waiting.lazy.map(\.until).min() else { return nil }
        guard let token = queue.bucket?.nextTokenAt, remainingConcurrency(of: queue) > 0 else { return timeout }
        return min(timeout, token)
    }

    private static func makeRejection(for waiter: Waiter, queue: String, shortage: CreditShortage) -> Response {
        Response(
            queue: queue, owner: waiter.owner,
            grant: CreditGrant(number: waiter.number, credits: 0, shortage: shortage))
    }

    private func hasLeaseReportsFromAllLedgers(for queue: Queue) -> Bool {
        ledgers.allSatisfy { queue.reportedTerms[$0.key] == $0.value }
    }

    /// Returns how many more tasks the queue's concurrency limit allows to start. Returns `.max` if there is no limit,
    /// and 0 until all ledgers have reported their leases.
    private func remainingConcurrency(of queue: Queue) -> UInt64 {
        guard let limit = queue.rules.concurrency else { return .max }
        guard hasLeaseReportsFromAllLedgers(for: queue) else { return 0 }
        let held = queue.held.values.reduce(UInt64(0)) { $0 + UInt64($1) }
        let granted = queue.granted.values.reduce(UInt64(0)) { $0 + UInt64($1) }
        return UInt64(limit) > held + granted ? UInt64(limit) - held - granted : 0
    }
}

/// A token bucket that fills at a constant rate, up to a burst size.
struct TokenBucket: Sendable {
    /// Nanoseconds between two tokens.
    private let interval: Int64
    private let burst: Int64
    /// The bucket's fill level, stored as a time: all tokens that were generated after this time are available. Taking
    /// a token advances the time by `interval`.
    private var lastTakenAt: Instant

    /// Creates an empty bucket.
    ///
    /// - Parameter rate: Thousandths of a token per second.
    init(rate: UInt32, at now: Instant) {
        interval = 1_000_000_000_000 / Int64(max(1, rate))
        burst = Int64(Limits.burstSize(forRate: rate))
        lastTakenAt = now
    }

    /// When the next token becomes available, as computed by the last call to `availableTokens(at:)`.
    private(set) var nextTokenAt = Instant.zero

    mutating func availableTokens(at now: Instant) -> UInt64 {
        lastTakenAt = max(lastTakenAt, now - .nanoseconds(interval * burst))
        let count = max(0, (now - lastTakenAt).nanoseconds / interval)
        nextTokenAt = lastTakenAt + .nanoseconds(interval * (count + 1))
        return UInt64(count)
    }

    mutating func consumeTokens(_ count: UInt32) { lastTakenAt += .nanoseconds(interval * Int64(count)) }

    mutating func refundTokens(_ count: UInt32, at now: Instant) {
        lastTakenAt = max(
            lastTakenAt - .nanoseconds(interval * min(Int64(count), burst)), now - .nanoseconds(interval * burst))
    }
}

extension Limits {
    /// Returns how many tasks an idle rate-limited queue may start at once. This is the number of starts that `rate`
    /// allows in 0.1 s, and at least one. `rate` is in thousandths of a start per second.
    public static func burstSize(forRate rate: UInt32) -> UInt32 { max(1, (rate + 9999) / 10_000) }
}
