import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// What several owners offer, in one order.
@Suite struct OfferBookTests {
    private static let me = Sample.name("b")
    private static let others = [Sample.name("a"), Sample.name("c")]

    private static func offer(
        _ id: UInt64, at: Int64, key: String = "", priority: Int = 5, queue: String = "default"
    ) -> Offer {
        Offer(
            id: Sample.task(id), type: "t", queue: queue, fairnessKey: key, priority: Priority(priority) ?? .normal,
            enqueuedAt: Sample.instant(at))
    }

    private static func book(_ offers: [NodeName: Offers], at now: Int64 = 10_000) -> OfferBook {
        var book = OfferBook(at: me)
        book.setOwners(Set([me] + others), shares: [:])
        _ = book.ownersToPoll(for: 1, at: Sample.instant(now), expectsNotices: false) { _ in .milliseconds(50) }
        for name in [me] + others {
            book.handlePollResult(offers[name] ?? Offers(), hasResponded: true, from: name, at: Sample.instant(now))
        }
        return book
    }

    private static func ids(_ portions: [OfferBook.Selection]) -> [NodeName: [TaskID]] {
        Dictionary(uniqueKeysWithValues: portions.map { ($0.owner, $0.preferredTasks) })
    }

    @Test func theBestOfAllComesFirstWhoeverOwnsIt() {
        let (a, c) = (Self.others[0], Self.others[1])
        var book = Self.book([
            Self.me: Offers(tasks: (1...9).map { Self.offer($0, at: 5000) }),
            a: Offers(tasks: [Self.offer(11, at: 9000, priority: 10), Self.offer(12, at: 9000)]),
            c: Offers(tasks: [Self.offer(21, at: 1000)]),
        ])
        let now = Sample.instant(10_001)
        #expect(Self.ids(book.selectTasks(1, at: now)) == [a: [Sample.task(11)]])
        #expect(Self.ids(book.selectTasks(2, at: now)) == [c: [Sample.task(21)], Self.me: [Sample.task(1)]])
        // Nobody else gets what was chosen, also if its owner still tells of it.
        book.handlePollResult(Offers(tasks: [Self.offer(21, at: 1000)]), hasResponded: true, from: c, at: now)
        #expect(Self.ids(book.selectTasks(100, at: now))[c] == nil)
    }

    /// Ages that differ by less than is known of them: whoever takes several has few to visit.
    @Test func ofEqualsItsOwnComeFirst() {
        let a = Self.others[0]
        var book = Self.book([
            a: Offers(tasks: (1...5).map { Self.offer($0, at: 5000 + Int64($0)) }),
            Self.me: Offers(tasks: (11...15).map { Self.offer($0, at: 5050 + Int64($0)) }),
        ])
        #expect(Self.ids(book.selectTasks(5, at: Sample.instant(10_001))) == [Self.me: (11...15).map(Sample.task)])
    }

    @Test func customersOfSeveralOwnersTakeTurns() {
        let c = Self.others[1]
        var book = Self.book([
            Self.me: Offers(tasks: (1...64).map { Self.offer($0, at: 1000, key: "large") }, isTruncated: true),
            c: Offers(tasks: (101...110).map { Self.offer($0, at: 9000, key: "small") }),
        ])
        var small = 0
        for _ in 0..<20 { small += Self.ids(book.selectTasks(1, at: Sample.instant(10_001)))[c]?.count ?? 0 }
        #expect(small == 10)
    }

    /// What is behind the last one may be better than all that others have.
    @Test func whoseOffersAreUsedUpIsAskedFirst() {
        let c = Self.others[1]
        var book = Self.book([
            c: Offers(tasks: (1...3).map { Self.offer($0, at: 1000) }, isTruncated: true),
            Self.me: Offers(tasks: [Self.offer(9, at: 5000)]),
        ])
        let now = Sample.instant(10_001)
        #expect(Self.ids(book.selectTasks(9, at: now)) == [c: (1...3).map(Sample.task)])
        #expect(book.selectTasks(1, at: now).isEmpty && book.needsPoll)
        let questions = book.ownersToPoll(for: 1, at: now, expectsNotices: false) { _ in .milliseconds(50) }
        #expect(questions.polled == [c] && questions.awaited == [c])
        book.handlePollResult(Offers(tasks: [Self.offer(4, at: 1000)]), hasResponded: true, from: c, at: now)
        #expect(Self.ids(book.selectTasks(1, at: now)) == [c: [Sample.task(4)]])
    }

    @Test func whoDoesNotAnswerIsNotWaitedFor() {
        let c = Self.others[1]
        var book = Self.book([
            c: Offers(tasks: [Self.offer(1, at: 0)]), Self.me: Offers(tasks: [Self.offer(9, at: 5000)]),
        ])
        func ask(_ time: Int64) -> Set<NodeName> {
            book.ownersToPoll(for: 1, at: Sample.instant(time), expectsNotices: false) { _ in .milliseconds(50) }
                .awaited
        }
        #expect(ask(10_100).contains(c))
        book.handlePollResult(
            Offers(tasks: [Self.offer(9, at: 5000)]), hasResponded: true, from: Self.me, at: Sample.instant(10_100))
        book.handlePollResult(Offers(), hasResponded: true, from: Self.others[0], at: Sample.instant(10_100))
        #expect(ask(10_140) == [c])
        #expect(ask(10_150).isEmpty)
        // What it has told is too old.
        #expect(Self.ids(book.selectTasks(1, at: Sample.instant(10_150))) == [Self.me: [Sample.task(9)]])
        book.handlePollResult(
            Offers(tasks: [Self.offer(1, at: 0)]), hasResponded: true, from: c, at: Sample.instant(10_200))
        #expect(Self.ids(book.selectTasks(1, at: Sample.instant(10_200))) == [c: [Sample.task(1)]])
    }

    /// While workers wait, who has something calls: it is visited without a question.
    @Test func whoCallsWhileNobodyHasAnythingIsVisitedAtOnce() {
        let a = Self.others[0]
        var book = Self.book([:])
        let now = Sample.instant(12_000)
        func ask() -> [NodeName] {
            book.ownersToPoll(for: 3, at: now, expectsNotices: true) { _ in .milliseconds(50) }.polled
        }
        #expect(ask().isEmpty && book.selectTasks(3, at: now).isEmpty)
        book.handleNewTasksNotice(from: a)
        #expect(ask().isEmpty)
        let portions = book.selectTasks(3, at: now)
        #expect(portions.map(\.owner) == [a] && portions.first?.wanted == 3)
        #expect(book.selectTasks(3, at: now).isEmpty)
    }

    /// A node of an earlier version answers, and knows no offers.
    @Test func whoTellsOfNothingIsVisitedLast() {
        let c = Self.others[1]
        var book = Self.book([Self.me: Offers(tasks: [Self.offer(1, at: 5000)])])
        book.handlePollResult(nil, hasResponded: true, from: c, at: Sample.instant(10_000))
        #expect(book.ownersWithoutOfferSupport == [c])
        #expect(
            !book.ownersToPoll(for: 1, at: Sample.instant(20_000), expectsNotices: false) { _ in .zero }.polled
                .contains(c))
        // It was upgraded.
        let portion = OfferBook.Selection(owner: c, wanted: 1, offerLimit: 64)
        book.handleLeaseResponse(portion, leasedCount: 0, Offers(), at: Sample.instant(20_000))
        #expect(book.ownersWithoutOfferSupport.isEmpty)
    }

    /// What an owner gives in place of what was chosen is not worse than what others have.
    @Test func whatIsGoneIsReplacedByTheNextUnlessOthersHaveBetter() throws {
        let bench = OwnerBench()
        let spec = TaskSpec(type: "t", retry: RetryPolicy(maxRetries: 0))
        let old = try bench.submit(spec, spec)
        bench.now = bench.now + .seconds(100)
        let new = try bench.submit(spec)
        func lease(_ visit: WorkerLeaseRequest) -> [TaskID] {
            bench.owner.leaseTasks(
                for: visit, as: NodeID(name: Sample.name("w"), generation: Generation(7)), at: Self.me, bytes: 1 << 20,
                now: bench.now, timestamp: Sample.at
            ).map(\.id)
        }
        var visit = WorkerLeaseRequest(worker: Sample.name("w"), leaseMilliseconds: 5000, wanted: 1, taskTypes: ["t"])
        let offers = bench.owner.offers(for: visit, limit: 2, at: bench.now)
        #expect(offers.tasks.map(\.id) == old && offers.isTruncated)
        visit.preferredTasks = [old[1]]
        #expect(lease(visit) == [old[1]])
        visit.sortKeyLimit = bench.now - .seconds(50) - Limits.agingWeight * 4
        visit.wanted = 9
        #expect(lease(visit) == [old[0]])
        visit.sortKeyLimit = nil
        #expect(lease(visit) == new)
        #expect(bench.owner.firstInvariantViolation() == nil)
    }
}
