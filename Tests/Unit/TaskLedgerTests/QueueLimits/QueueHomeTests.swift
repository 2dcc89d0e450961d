import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests how a queue's home grants rate and concurrency credits, and how owners use them.
@Suite struct QueueHomeTests {
    private struct Harness {
        var home = QueueHome()
        var now = Sample.instant(0)
        var responses: [QueueHome.Response] = []
        var lastRequestNumber: UInt64 = 0

        init(rate: UInt32? = nil, concurrency: UInt32? = nil, ledgers: [UInt32] = [1, 2]) {
            install(rate: rate, concurrency: concurrency, ledgers: ledgers)
        }

        mutating func install(
            rate: UInt32? = nil, concurrency: UInt32? = nil, ledgers: [UInt32] = [1, 2], term: UInt64 = 1,
            listed: [UInt32] = [1, 2], members: [String] = ["a", "b"]
        ) {
            home.install(
                ["q": .init(rate: rate, concurrency: concurrency)],
                ledgerTerms: Dictionary(uniqueKeysWithValues: ledgers.map { (LedgerID($0), Term(term)) }),
                listedLedgers: Set(listed.map { LedgerID($0) }), members: Set(members.map { Sample.node($0) }), at: now,
                into: &responses)
        }

        /// Sends a credit request and returns the grants that the home issues immediately.
        mutating func requestCredits(
            _ owner: String, wanted: UInt32, unused: UInt32 = 0, held: [UInt32: UInt32] = [:], number: UInt64? = nil
        ) -> [CreditGrant] {
            lastRequestNumber += 1
            home.receive(
                CreditRequest(
                    queue: "q", view: 1, number: number ?? lastRequestNumber, wanted: wanted, unused: unused,
                    leaseCounts: held.sorted { $0.key < $1.key }.map {
                        .init(ledger: LedgerID($0.key), count: $0.value)
                    }),
                from: Sample.node(owner), at: now, into: &responses)
            return takeGrants()
        }

        mutating func takeGrants() -> [CreditGrant] {
            defer { responses = [] }
            return responses.map(\.grant)
        }

        mutating func advanceAndServeWaiters(after milliseconds: Int64) -> [(owner: NodeID, credits: UInt32)] {
            now += .milliseconds(milliseconds)
            home.respondToDueRequests(at: now, into: &responses)
            defer { responses = [] }
            return responses.map { ($0.owner, $0.grant.credits) }
        }
    }

    /// Two owners request more credits than are available, for a minute or 10,000 credits. The grants must follow the rate from the
    /// first second.
    @Test(arguments: [500, 1000, 7000, 100_000, 2_500_000] as [UInt32])
    func grantedCreditsFollowTheRateLimit(rate: UInt32) {
        var harness = Harness(rate: rate)
        var granted: [NodeID: UInt64] = [:]
        func recordGrants(_ responses: [QueueHome.Response]) -> [QueueHome.Response] {
            for response in responses { granted[response.owner, default: 0] += UInt64(response.grant.credits) }
            return responses
        }
        for owner in ["a", "b"] { _ = harness.requestCredits(owner, wanted: 8) }
        let seconds = min(60, 10_000_000 / Int64(rate))
        let end = Sample.instant(seconds * 1000)
        while let next = harness.home.nextDeadline, next < end {
            harness.now = max(next, harness.now + .microseconds(300))
            harness.home.respondToDueRequests(at: harness.now, into: &harness.responses)
            let served = recordGrants(harness.responses)
            harness.responses = []
            for response in served {
                harness.lastRequestNumber += 1
                harness.home.receive(
                    CreditRequest(
                        queue: "q", view: 1, number: harness.lastRequestNumber, wanted: 1000, unused: 0, leaseCounts: []
                    ),
                    from: response.owner, at: harness.now, into: &harness.responses)
                _ = recordGrants(harness.responses.filter { $0.grant.credits > 0 })
                let more = harness.responses
                harness.responses = []
                for again in more {
                    harness.lastRequestNumber += 1
                    harness.home.receive(
                        CreditRequest(
                            queue: "q", view: 1, number: harness.lastRequestNumber, wanted: 1000, unused: 0,
                            leaseCounts: []),
                        from: again.owner, at: harness.now, into: &harness.responses)
                }
            }
        }
        let total = Double(granted.values.reduce(0, +))
        let expected = Double(rate) / 1000 * Double(seconds)
        #expect(total <= expected + Double(Limits.burstSize(forRate: rate)))
        #expect(total >= expected * 0.95 - 1, "\(total) of \(expected)")
        let shares = granted.values.sorted()
        if let least = shares.first, let most = shares.last, expected > 100 {
            #expect(Double(most) < Double(least) * 1.3 + 2, "\(shares)")
        }
    }

    @Test func tokenBucketStartsEmptyAndHoldsAtMostOneBurst() {
        var harness = Harness(rate: 10_000)
        #expect(harness.requestCredits("a", wanted: 5).isEmpty)
        #expect(harness.advanceAndServeWaiters(after: 100).map(\.credits) == [1])
        harness.now += .seconds(60)
        #expect(harness.requestCredits("a", wanted: 50).map(\.credits) == [Limits.burstSize(forRate: 10_000)])
    }

    @Test func unusedCreditsAreGrantedAgain() {
        var harness = Harness(rate: 100_000)
        harness.now += .seconds(1)
        #expect(harness.requestCredits("a", wanted: 10).map(\.credits) == [10])
        #expect(harness.requestCredits("a", wanted: 0, unused: 6).map(\.credits) == [0])
        #expect(harness.requestCredits("b", wanted: 10).map(\.credits) == [6])
        #expect(harness.requestCredits("b", wanted: 0, unused: 60).map(\.credits) == [0])
        #expect(harness.requestCredits("b", wanted: 60).map(\.credits) == [10], "at most one burst is returned")
    }

    @Test func noCreditIsGrantedUntilAllOwnersReportTheirLeases() {
        var harness = Harness(concurrency: 5)
        #expect(harness.requestCredits("a", wanted: 9, held: [1: 2]).isEmpty)
        #expect(harness.requestCredits("b", wanted: 0, held: [2: 1]).map(\.credits) == [0, 2])
        #expect(harness.requestCredits("b", wanted: 1, held: [2: 1]).isEmpty)
        let reported = harness.advanceAndServeWaiters(after: 1000)
        #expect(reported.map(\.credits) == [0])
    }

    @Test func grantedCreditsCountTowardConcurrencyUntilTheOwnerReports() {
        var harness = Harness(concurrency: 3, ledgers: [1, 2])
        _ = harness.requestCredits("b", wanted: 0, held: [2: 0])
        #expect(harness.requestCredits("a", wanted: 2, held: [1: 0]).map(\.credits) == [2])
        #expect(harness.requestCredits("b", wanted: 5, held: [2: 0]).map(\.credits) == [1])
        #expect(harness.requestCredits("b", wanted: 5, held: [2: 1]).isEmpty)
        #expect(harness.requestCredits("a", wanted: 0, held: [1: 1]).map(\.credits).sorted() == [0, 1])
    }

    @Test func deadOwnersCreditsAreReservedUntilItsSuccessorReports() {
        var harness = Harness(concurrency: 4)
        _ = harness.requestCredits("b", wanted: 0, held: [2: 3])
        #expect(harness.requestCredits("a", wanted: 4, held: [1: 0]).map(\.credits) == [1])
        // Node b has left. Its ledger first has no primary, and then node a takes it over.
        harness.install(concurrency: 4, ledgers: [1], members: ["a"])
        #expect(
            harness.requestCredits("a", wanted: 4, held: [1: 1]).isEmpty, "tasks of b may still be running on thieves")
        harness.install(concurrency: 4, ledgers: [1, 2], term: 2, members: ["a"])
        #expect(harness.requestCredits("a", wanted: 4, held: [1: 1, 2: 1]).map(\.credits).last == 2)
        harness.install(concurrency: 4, ledgers: [1], term: 2, listed: [1], members: ["a"])
        #expect(harness.requestCredits("a", wanted: 4, held: [1: 1]).map(\.credits).last == 3, "the ledger was deleted")
    }

    @Test func outOfOrderCreditRequestIsIgnored() {
        var harness = Harness(concurrency: 3, ledgers: [1])
        #expect(harness.requestCredits("a", wanted: 2, held: [1: 1], number: 10).map(\.credits) == [2])
        #expect(harness.requestCredits("a", wanted: 2, held: [1: 0], number: 9).isEmpty)
        #expect(harness.requestCredits("a", wanted: 0, held: [1: 3], number: 11).map(\.credits) == [0])
        #expect(harness.requestCredits("a", wanted: 1, held: [1: 3], number: 12).isEmpty)
    }

    @Test func creditsAreSharedAmongWaitingOwners() {
        var harness = Harness(concurrency: 4, ledgers: [1, 2])
        _ = harness.requestCredits("a", wanted: 9, held: [1: 0])
        harness.responses = []
        let grants = harness.requestCredits("b", wanted: 9, held: [2: 0])
        #expect(grants.map(\.credits) == [2, 2])
    }

    @Test func requestForAQueueHomedElsewhereReturnsNoHome() {
        var harness = Harness(rate: 1000)
        harness.home.install(
            [:], ledgerTerms: [:], listedLedgers: [], members: [], at: harness.now, into: &harness.responses)
        #expect(harness.requestCredits("a", wanted: 1).map(\.shortage) == [.noHome])
    }

    @Test func eachQueueIsServedAtItsOwnDeadline() {
        var home = QueueHome()
        var responses: [QueueHome.Response] = []
        func install(_ rules: [String: QueueHome.Rules]) {
            home.install(
                rules, ledgerTerms: [:], listedLedgers: [], members: [Sample.node("a")], at: Sample.instant(0),
                into: &responses)
        }
        var rules: [String: QueueHome.Rules] = [
            "removed": .init(rate: 20_000), "fast": .init(rate: 10_000), "slow": .init(rate: 500),
        ]
        install(rules)
        for queue in rules.keys {
            home.receive(
                CreditRequest(queue: queue, view: 1, number: 1, wanted: 1, unused: 0, leaseCounts: []),
                from: Sample.node("a"), at: Sample.instant(0), into: &responses)
        }
        #expect(home.nextDeadline == Sample.instant(50))
        rules["removed"] = nil
        install(rules)
        for time: Int64 in [100, 1000] {
            #expect(home.nextDeadline == Sample.instant(time))
            home.respondToDueRequests(at: Sample.instant(time), into: &responses)
        }
        #expect(responses.map(\.queue) == ["removed", "fast", "slow"])
        #expect(responses.map(\.grant.shortage) == [.noHome, nil, .rate])
        #expect(home.nextDeadline == nil)
    }

    // MARK: TaskOwner

    private static func makeSpec() -> TaskSpec {
        var spec = TaskOwnerTests.makeSpec()
        spec.queue = "q"
        return spec
    }

    @Test func eachStartInALimitedQueueConsumesOneCredit() throws {
        let harness = OwnerHarness(slots: 4)
        harness.owner.setQueueRules(["q": QueueRules(hasConcurrency: true)])
        for _ in 0..<4 { _ = try harness.submit(Self.makeSpec()) }
        _ = try harness.submit(TaskOwnerTests.makeSpec())
        #expect(harness.owner.readyCount == 1)
        let request = try #require(harness.owner.takeCreditRequests(spareCapacity: 3, at: harness.now).first)
        #expect(request.wanted == 3 && request.leaseCounts == [.init(ledger: Sample.ledger, count: 0)])
        #expect(
            harness.owner.takeCreditRequests(spareCapacity: 3, at: harness.now).isEmpty,
            "the request waits for the response")
        #expect(harness.runTurn().starts.count == 1, "the task of the other queue")
        harness.owner.receive(
            CreditGrant(number: request.number, credits: 2), forQueue: "q", requestNumber: request.number,
            requestSentAt: harness.now,
            at: harness.now)
        #expect(harness.owner.readyCount == 4)
        let starts = harness.runTurn().starts
        #expect(starts.count == 2)
        #expect(harness.owner.readyCount == 0)
        let next = try #require(harness.owner.takeCreditRequests(spareCapacity: 1, at: harness.now).first)
        #expect(next.wanted == 1 && next.leaseCounts.first?.count == 2 && next.number > request.number)
        // The end of a lease is reported even while the previous credit request is still in flight.
        harness.reportOutcome(starts[0].attempt, .completed([]))
        let reported = try #require(harness.owner.takeCreditRequests(spareCapacity: 0, at: harness.now).first)
        #expect(reported.leaseCounts.first?.count == 1 && reported.wanted == 0)
        harness.owner.receive(
            CreditGrant(number: next.number, credits: 1), forQueue: "q", requestNumber: next.number,
            requestSentAt: harness.now,
            at: harness.now)
        #expect(harness.owner.readyCount == 0, "a grant for an earlier claim is void")
    }

    @Test func expiredCreditsAreReturnedAndANewViewInvalidatesCredits() throws {
        let harness = OwnerHarness(slots: 4)
        harness.owner.setQueueRules(["q": QueueRules(hasRate: true)])
        _ = try harness.submit(Self.makeSpec())
        func acquireCredit(_ harness: OwnerHarness) throws -> CreditRequest {
            let request = try #require(harness.owner.takeCreditRequests(spareCapacity: 1, at: harness.now).first)
            harness.owner.receive(
                CreditGrant(number: request.number, credits: 1), forQueue: "q", requestNumber: request.number,
                requestSentAt: harness.now,
                at: harness.now)
            return request
        }
        _ = try acquireCredit(harness)
        harness.now += Limits.creditLifetime
        #expect(harness.runTurn().starts.isEmpty)
        #expect(try acquireCredit(harness).unused == 1)
        harness.owner.setQueueRules(["q": QueueRules(hasRate: true)])
        #expect(harness.runTurn().starts.isEmpty)
        #expect(try acquireCredit(harness).unused == 0)
        #expect(harness.runTurn().starts.count == 1)
    }

    @Test func unresponsiveHomeIsRetriedAndReportedAsTheWaitCause() throws {
        let harness = OwnerHarness(slots: 4)
        harness.owner.setQueueRules(["q": QueueRules(hasRate: true)])
        let id = try harness.submit(Self.makeSpec())[0]
        let request = try #require(harness.owner.takeCreditRequests(spareCapacity: 1, at: harness.now).first)
        harness.owner.receive(
            nil, forQueue: "q", requestNumber: request.number, requestSentAt: harness.now, at: harness.now)
        #expect(harness.owner.waitCause(of: try #require(harness.task(id))) == .queueLimited(.noHome))
        #expect(harness.owner.takeCreditRequests(spareCapacity: 1, at: harness.now).isEmpty)
        harness.now += Limits.creditRetryDelay
        #expect(harness.owner.takeCreditRequests(spareCapacity: 1, at: harness.now).count == 1)
    }

    @Test func taskWaitingForACreditReportsTheRateLimit() throws {
        let harness = OwnerHarness(slots: 4)
        harness.owner.setQueueRules(["q": QueueRules(hasRate: true)])
        let ids = try harness.submit(Self.makeSpec()) + harness.submit(Self.makeSpec())
        let request = try #require(harness.owner.takeCreditRequests(spareCapacity: 2, at: harness.now).first)
        harness.owner.receive(
            CreditGrant(number: request.number, credits: 1), forQueue: "q", requestNumber: request.number,
            requestSentAt: harness.now,
            at: harness.now)
        #expect(harness.runTurn().starts.count == 1)
        #expect(
            harness.owner.waitCause(of: try #require(harness.task(ids[1]))) == .queueLimited(.rate))
    }

    @Test func stolenTasksAlsoConsumeCredits() throws {
        let harness = OwnerHarness(slots: 1)
        harness.owner.setQueueRules(["q": QueueRules(hasRate: true)])
        for _ in 0..<6 { _ = try harness.submit(Self.makeSpec()) }
        #expect(harness.grantToThief(4).isEmpty)
        let request = try #require(harness.owner.takeCreditRequests(spareCapacity: 4, at: harness.now).first)
        harness.owner.receive(
            CreditGrant(number: request.number, credits: 2), forQueue: "q", requestNumber: request.number,
            requestSentAt: harness.now,
            at: harness.now)
        #expect(harness.grantToThief(4).count == 2)
        #expect(harness.runTurn().starts.isEmpty)
    }
}
