public import ApusPrimitives

/// The home of queues: lends the credits without which nothing of a queue with a rate or a limit on concurrency starts.
///
/// The home of a queue is the primary of the ledger that its key shard belongs to. It keeps nothing on disk; what it has to
/// know it learns from the owners' claims, and it counts only what they say in the present view.
///
/// - **Rate.** A token bucket (as the generic cell rate algorithm of ITU-T I.371: one time instead of a level) whose depth is
///   `Limits.burst` of the rate. A token is taken when it is lent; what comes back unused is put back. A new home begins with
///   an empty bucket, so in any time T at most rate x T + burst credits are lent. What is lent is used within
///   `Limits.creditLife`, so there may be as many more starts as had been lent in that time before, and, at a change of homes,
///   those whose credits the old one had lent and that were not used yet: at most another burst.
/// - **Concurrency.** Counted are the leases that each ledger's owner has told of, and the credits that are lent. A claim says
///   all that its owner has, so it replaces what was known of it. Nothing is lent until every ledger that is served has told
///   in its present term: so a new home, or a new limit, begins with the truth, and what a dead owner had started still counts
///   until its successor tells. A ledger that nobody serves counts as it was told last; it is not waited for.
/// - **Turns.** Owners that wait are served in the order in which they came, each with its share of what is there.
public struct QueueHome: Sendable {
    /// The limits of one queue.
    public struct Rules: Hashable, Sendable {
        /// Thousandths of a start in a second.
        public var rate: UInt32?
        public var concurrency: UInt32?

        public init(rate: UInt32? = nil, concurrency: UInt32? = nil) {
            self.rate = rate
            self.concurrency = concurrency
        }
    }

    /// What is to be told to an owner.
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
        var held: [LedgerID: UInt32] = [:]  // Bound: ledgers of the view.
        /// In which term each ledger's owner has told.
        var reportedTerms: [LedgerID: Term] = [:]  // Bound: ledgers of the view.
        var granted: [NodeID: UInt32] = [:]  // Bound: members.
        var lastRequestNumbers: [NodeID: UInt64] = [:]  // Bound: members.
        var waiting: [Waiter] = []
    }

    private var queues: [String: Queue] = [:]  // Bound: settings.
    /// Those that owners wait for.
    private var queuesWithWaiters: Set<String> = []  // Bound: `queues`.
    /// That are served, and in which terms.
    private var ledgers: [LedgerID: Term] = [:]  // Bound: ledgers of the view.

    public init() {}

    /// A view: which queues are at home here, and who has to tell.
    ///
    /// - Parameters:
    ///   - ledgers: those whose primary is a member.
    ///   - listed: all that the view lists.
    ///   - members: a node that has left them holds no credit.
    public mutating func install(
        _ rules: [String: Rules], ledgers: [LedgerID: Term], listed: Set<LedgerID>, members: Set<NodeID>,
        at now: Instant, into responses: inout [Response]
    ) {
        self.ledgers = ledgers
        for name in queues.keys.sorted() where rules[name] == nil {
            for waiter in queues.removeValue(forKey: name)?.waiting ?? [] {
                responses.append(Self.rejection(waiter, name, .noHome))
            }
            queuesWithWaiters.remove(name)
        }
        for (name, rules) in rules {
            var queue = queues[name] ?? Queue(rules: Rules())
            if queue.rules.rate != rules.rate { queue.bucket = rules.rate.map { TokenBucket(rate: $0, at: now) } }
            // A node that did not know of a limit has started without asking.
            if queue.rules.concurrency == nil { queue.reportedTerms = [:] }
            queue.rules = rules
            queue.held = queue.held.filter { listed.contains($0.key) }
            queue.reportedTerms = queue.reportedTerms.filter { ledgers[$0.key] == $0.value }
            queue.granted = queue.granted.filter { members.contains($0.key) }
            queue.lastRequestNumbers = queue.lastRequestNumbers.filter { members.contains($0.key) }
            queues[name] = queue
        }
        serveAllWaiters(at: now, into: &responses)
    }

    /// The node serves nothing any more.
    public mutating func clear() { self = QueueHome() }

    public mutating func receive(
        _ request: CreditRequest, by owner: NodeID, at now: Instant, into responses: inout [Response]
    ) {
        guard var queue = queues[request.queue] else {
            let waiter = Waiter(owner: owner, number: request.number, wanted: 0, until: now)
            return responses.append(Self.rejection(waiter, request.queue, .noHome))
        }
        guard request.number > queue.lastRequestNumbers[owner] ?? 0 else { return }
        queue.lastRequestNumbers[owner] = request.number
        queue.granted[owner] = nil
        queue.bucket?.putBack(request.unused, at: now)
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
            queuesWithWaiters.insert(request.queue)
        }
        queues[request.queue] = queue
        serveWaiters(request.queue, at: now, into: &responses)
    }

    /// When an owner has waited for long enough, or there is another token.
    public var nextDeadline: Instant? {
        queuesWithWaiters.lazy.compactMap { name -> Instant? in
            guard let queue = queues[name], let end = queue.waiting.lazy.map(\.until).min() else { return nil }
            guard let token = queue.bucket?.nextTokenAt, spareConcurrency(queue) > 0 else { return end }
            return min(end, token)
        }.min()
    }

    public mutating func serveAllWaiters(at now: Instant, into responses: inout [Response]) {
        for name in queuesWithWaiters.sorted() { serveWaiters(name, at: now, into: &responses) }
    }

    private mutating func serveWaiters(_ name: String, at now: Instant, into responses: inout [Response]) {
        guard var queue = queues[name] else { return }
        while let first = queue.waiting.first {
            let tokens = queue.bucket?.available(at: now) ?? .max
            let available = min(tokens, spareConcurrency(queue))
            guard available > 0 else { break }
            let waiting = UInt64(queue.waiting.count)
            let credits = UInt32(min(UInt64(first.wanted), (available - 1) / waiting + 1))
            queue.bucket?.take(credits)
            if queue.rules.concurrency != nil { queue.granted[first.owner] = credits }
            queue.waiting.removeFirst()
            responses.append(
                Response(queue: name, owner: first.owner, grant: CreditGrant(number: first.number, credits: credits)))
        }
        let shortage: CreditShortage =
            spareConcurrency(queue) > 0 ? .rate : hasAllLeaseReports(queue) ? .concurrency : .learning
        for waiter in queue.waiting where waiter.until <= now {
            responses.append(Self.rejection(waiter, name, shortage))
        }
        queue.waiting.removeAll { $0.until <= now }
        if queue.waiting.isEmpty { queuesWithWaiters.remove(name) }
        queues[name] = queue
    }

    private static func rejection(_ waiter: Waiter, _ queue: String, _ shortage: CreditShortage) -> Response {
        Response(
            queue: queue, owner: waiter.owner,
            grant: CreditGrant(number: waiter.number, credits: 0, shortage: shortage))
    }

    private func hasAllLeaseReports(_ queue: Queue) -> Bool {
        ledgers.allSatisfy { queue.reportedTerms[$0.key] == $0.value }
    }

    /// What the limit on concurrency leaves.
    private func spareConcurrency(_ queue: Queue) -> UInt64 {
        guard let limit = queue.rules.concurrency else { return .max }
        guard hasAllLeaseReports(queue) else { return 0 }
        let held = queue.held.values.reduce(UInt64(0)) { $0 + UInt64($1) }
        let granted = queue.granted.values.reduce(UInt64(0)) { $0 + UInt64($1) }
        return UInt64(limit) > held + granted ? UInt64(limit) - held - granted : 0
    }
}

/// Tokens that come at a steady rate, and are kept for a burst.
struct TokenBucket: Sendable {
    /// Between two tokens, in nanoseconds.
    private let interval: Int64
    private let burst: Int64
    /// When the last token that was taken had come: those that have come since are there.
    private var lastTakenAt: Instant

    /// - Parameter rate: thousandths of a token in a second. It begins empty.
    init(rate: UInt32, at now: Instant) {
        interval = 1_000_000_000_000 / Int64(max(1, rate))
        burst = Int64(Limits.burst(of: rate))
        lastTakenAt = now
    }

    /// When there is one more than there was at the last look.
    private(set) var nextTokenAt = Instant.zero

    mutating func available(at now: Instant) -> UInt64 {
        lastTakenAt = max(lastTakenAt, now - .nanoseconds(interval * burst))
        let count = max(0, (now - lastTakenAt).nanoseconds / interval)
        nextTokenAt = lastTakenAt + .nanoseconds(interval * (count + 1))
        return UInt64(count)
    }

    mutating func take(_ count: UInt32) { lastTakenAt += .nanoseconds(interval * Int64(count)) }

    mutating func putBack(_ count: UInt32, at now: Instant) {
        lastTakenAt = max(
            lastTakenAt - .nanoseconds(interval * min(Int64(count), burst)), now - .nanoseconds(interval * burst))
    }
}

extension Limits {
    /// Starts that a queue with a rate, in thousandths of a second, may make at once after a rest: a tenth of a second's, at
    /// least one.
    public static func burst(of rate: UInt32) -> UInt32 { max(1, (rate + 9999) / 10_000) }
}
