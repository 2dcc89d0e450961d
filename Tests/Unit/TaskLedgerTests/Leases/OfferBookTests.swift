import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests merging the offers of several owners into one order.
@Suite struct OfferBookTests {
    private static let me = Sample.name("b")
    private static let others = [Sample.name("a"), Sample.name("c")]

    private static func makeOffer(
        _ id: UInt64, at: Int64, key: String = "", priority: Int = 5, queue: String = "default"
    ) -> Offer {
        Offer(
            id: Sample.task(id), type: "t", queue: queue, fairnessKey: key, priority: Priority(priority) ?? .normal,
            enqueuedAt: Sample.instant(at))
    }

    private static func makeBook(_ offers: [NodeName: Offers], at now: Int64 = 10_000) -> OfferBook {
        var book = OfferBook(at: me)
        book.setOwners(Set([me] + others), queueWeights: [:])
        _ = book.startPollingOwners(wantedTaskCount: 1, at: Sample.instant(now)) { _ in
            .milliseconds(50)
        }
        for name in [me] + others {
            book.applyPollResult(offers[name] ?? Offers(), fromOwner: name, at: Sample.instant(now))
        }
        return book
    }

    private static func taskIDsByOwner(_ selections: [OfferBook.Selection]) -> [NodeName: [TaskID]] {
        Dictionary(uniqueKeysWithValues: selections.map { ($0.owner, $0.preferredTasks) })
    }

    @Test func bestOfferIsSelectedFirstRegardlessOfOwner() {
        let (a, c) = (Self.others[0], Self.others[1])
        var book = Self.makeBook([
            Self.me: Offers(tasks: (1...9).map { Self.makeOffer($0, at: 5000) }),
            a: Offers(tasks: [Self.makeOffer(11, at: 9000, priority: 10), Self.makeOffer(12, at: 9000)]),
            c: Offers(tasks: [Self.makeOffer(21, at: 1000)]),
        ])
        let now = Sample.instant(10_001)
        #expect(Self.taskIDsByOwner(book.selectTasks(count: 1, at: now)) == [a: [Sample.task(11)]])
        #expect(
            Self.taskIDsByOwner(book.selectTasks(count: 2, at: now)) == [
                c: [Sample.task(21)], Self.me: [Sample.task(1)],
            ])
        // A selected task is not selected again, even if its owner still offers it.
        book.applyPollResult(Offers(tasks: [Self.makeOffer(21, at: 1000)]), fromOwner: c, at: now)
        #expect(Self.taskIDsByOwner(book.selectTasks(count: 100, at: now))[c] == nil)
    }

    /// When ages differ by less than their precision, local tasks win, so that a batch involves few owners.
    @Test func localOffersWinAmongOffersOfSimilarAge() {
        let a = Self.others[0]
        var book = Self.makeBook([
            a: Offers(tasks: (1...5).map { Self.makeOffer($0, at: 5000 + Int64($0)) }),
            Self.me: Offers(tasks: (11...15).map { Self.makeOffer($0, at: 5050 + Int64($0)) }),
        ])
        #expect(
            Self.taskIDsByOwner(book.selectTasks(count: 5, at: Sample.instant(10_001))) == [
                Self.me: (11...15).map(Sample.task)
            ])
    }

    @Test func fairnessKeysAlternateAcrossOwners() {
        let c = Self.others[1]
        var book = Self.makeBook([
            Self.me: Offers(tasks: (1...64).map { Self.makeOffer($0, at: 1000, key: "large") }, isTruncated: true),
            c: Offers(tasks: (101...110).map { Self.makeOffer($0, at: 9000, key: "small") }),
        ])
        var small = 0
        for _ in 0..<20 {
            small += Self.taskIDsByOwner(book.selectTasks(count: 1, at: Sample.instant(10_001)))[c]?.count ?? 0
        }
        #expect(small == 10)
    }

    /// The tasks beyond an owner's last offer may rank higher than all offers of the other owners.
    @Test func ownerWithExhaustedOffersIsPolledBeforeSelectingMore() {
        let c = Self.others[1]
        var book = Self.makeBook([
            c: Offers(tasks: (1...3).map { Self.makeOffer($0, at: 1000) }, isTruncated: true),
            Self.me: Offers(tasks: [Self.makeOffer(9, at: 5000)]),
        ])
        let now = Sample.instant(10_001)
        #expect(Self.taskIDsByOwner(book.selectTasks(count: 9, at: now)) == [c: (1...3).map(Sample.task)])
        #expect(book.selectTasks(count: 1, at: now).isEmpty && book.needsPoll)
        let polls = book.startPollingOwners(wantedTaskCount: 1, at: now) { _ in
            .milliseconds(50)
        }
        #expect(polls.polled == [c] && polls.awaited == [c])
        book.applyPollResult(Offers(tasks: [Self.makeOffer(4, at: 1000)]), fromOwner: c, at: now)
        #expect(Self.taskIDsByOwner(book.selectTasks(count: 1, at: now)) == [c: [Sample.task(4)]])
    }

    @Test func unresponsiveOwnerIsSkippedAfterTheTimeout() {
        let c = Self.others[1]
        var book = Self.makeBook([
            c: Offers(tasks: [Self.makeOffer(1, at: 0)]), Self.me: Offers(tasks: [Self.makeOffer(9, at: 5000)]),
        ])
        func awaitedOwners(at time: Int64) -> Set<NodeName> {
            book.startPollingOwners(wantedTaskCount: 1, at: Sample.instant(time)) { _ in
                .milliseconds(50)
            }
            .awaited
        }
        #expect(awaitedOwners(at: 10_100).contains(c))
        book.applyPollResult(
            Offers(tasks: [Self.makeOffer(9, at: 5000)]), fromOwner: Self.me,
            at: Sample.instant(10_100))
        book.applyPollResult(Offers(), fromOwner: Self.others[0], at: Sample.instant(10_100))
        #expect(awaitedOwners(at: 10_140) == [c])
        #expect(awaitedOwners(at: 10_150).isEmpty)
        // The offers from c are too old to use.
        #expect(
            Self.taskIDsByOwner(book.selectTasks(count: 1, at: Sample.instant(10_150))) == [Self.me: [Sample.task(9)]])
        book.applyPollResult(
            Offers(tasks: [Self.makeOffer(1, at: 0)]), fromOwner: c, at: Sample.instant(10_200))
        #expect(Self.taskIDsByOwner(book.selectTasks(count: 1, at: Sample.instant(10_200))) == [c: [Sample.task(1)]])
    }

    /// While workers are waiting, an owner sends a notice when it has new tasks, and gets a lease request without being
    /// polled first.
    @Test func soleOwnerWithNewTasksIsSelectedWithoutPolling() {
        let a = Self.others[0]
        var book = Self.makeBook([:])
        let now = Sample.instant(12_000)
        book.setSubscribed(true, toOwners: [Self.me] + Self.others, at: now)
        func polledOwners() -> [NodeName] {
            book.startPollingOwners(wantedTaskCount: 3, at: now) { _ in .milliseconds(50) }
                .polled
        }
        #expect(polledOwners().isEmpty && book.selectTasks(count: 3, at: now).isEmpty)
        book.recordNotice(from: a, hasNewTasks: true)
        #expect(polledOwners().isEmpty)
        let selections = book.selectTasks(count: 3, at: now)
        #expect(selections.map(\.owner) == [a] && selections.first?.wanted == 3)
        #expect(book.selectTasks(count: 3, at: now).isEmpty)
    }

    @Test func ownerIsPolledOnlyWhileThisNodeIsNotSubscribed() {
        let (a, c) = (Self.others[0], Self.others[1])
        var book = Self.makeBook([Self.me: Offers(isSubscribed: true), a: Offers(isSubscribed: true)])
        #expect(book.unsubscribedOwners(at: Sample.instant(10_001)) == [c])
        #expect(
            book.startPollingOwners(wantedTaskCount: 1, at: Sample.instant(11_900)) { _ in .seconds(9) }.polled == [c])
        #expect(
            book.startPollingOwners(wantedTaskCount: 1, at: Sample.instant(12_000)) { _ in .seconds(9) }.polled == [
                a, Self.me,
            ])
    }

    /// Notifications and responses use different connections.
    @Test func responseDoesNotUndoANotificationThatOvertookIt() throws {
        let a = Self.others[0]
        var book = Self.makeBook([:])
        let now = Sample.instant(10_001)
        book.recordNotice(from: a, hasNewTasks: true)
        let selection = try #require(book.selectTasks(count: 1, at: now).first)
        book.recordNotice(from: a, hasNewTasks: true)
        book.applyLeaseResponse(for: selection, leasedCount: 1, newOffers: Offers(isSubscribed: true), at: now)
        #expect(book.unsubscribedOwners(at: now).contains(a))
        #expect(book.selectTasks(count: 1, at: now).map(\.owner) == [a])
    }

    /// The tasks alternate between two owners. None may overtake the one that its owner would not prefetch.
    @Test(arguments: [(nil, 8), (5, 4), (1, 8)] as [(UInt64?, Int)])
    func prefetchFollowsTheOrderOfAllOwners(unprefetchable: UInt64?, expectedCount: Int) {
        let offers = (1...9 as ClosedRange<UInt64>).map { number in
            var offer = Self.makeOffer(number, at: Int64(number) * 1000)
            offer.isPrefetchable = number != unprefetchable
            return offer
        }
        var book = Self.makeBook([
            Self.me: Offers(tasks: stride(from: 0, to: 9, by: 2).map { offers[$0] }),
            Self.others[0]: Offers(tasks: stride(from: 1, to: 9, by: 2).map { offers[$0] }),
        ])
        let selections = book.selectTasks(count: 1, prefetch: 7, at: Sample.instant(10_001))
        let ordered = selections.flatMap { zip($0.positions, $0.preferredTasks) }.sorted { $0.0 < $1.0 }.map(\.1)
        #expect(ordered == offers.prefix(expectedCount).map(\.id))
        #expect(selections.reduce(0) { $0 + $1.prefetch } == expectedCount - 1)
    }

    /// An owner of the previous release does not say which tasks it would prefetch.
    @Test func prefetchWithoutThatKnowledgeEndsBeforeTheNextTaskOfAnotherOwner() {
        let a = Self.others[0]
        var book = Self.makeBook([
            Self.me: Offers(tasks: (1...4).map { Self.makeOffer($0, at: 1000) } + [Self.makeOffer(5, at: 9000)]),
            a: Offers(tasks: [Self.makeOffer(11, at: 5000)]),
        ])
        let selections = book.selectTasks(count: 1, prefetch: 50, at: Sample.instant(10_001))
        #expect(Self.taskIDsByOwner(selections) == [Self.me: (1...4).map(Sample.task)])
        #expect(selections.first?.wanted == 1 && selections.first?.prefetch == 3)
    }

    /// A task that an owner leases instead of a selected task must not rank below the offers of other owners.
    @Test func ownerSubstitutesTasksOnlyWithinTheSortKeyLimit() throws {
        let harness = OwnerHarness()
        let spec = TaskSpec(type: "t", retry: RetryPolicy(maxRetries: 0))
        let old = try harness.submit(spec, spec)
        harness.now = harness.now + .seconds(100)
        let new = try harness.submit(spec)
        func leaseTasks(_ request: WorkerLeaseRequest) -> [TaskID] {
            harness.owner.leaseTasks(
                for: request, as: NodeID(name: Sample.name("w"), generation: Generation(7)), via: Self.me,
                maxBytes: 1 << 20,
                at: harness.now, timestamp: Sample.timestamp
            ).map(\.id)
        }
        var request = WorkerLeaseRequest(worker: Sample.name("w"), leaseMilliseconds: 5000, wanted: 1, taskTypes: ["t"])
        let offers = harness.owner.nextReadyTaskOffers(for: request, limit: 2, at: harness.now)
        #expect(offers.tasks.map(\.id) == old && offers.isTruncated)
        request.preferredTasks = [old[1]]
        #expect(leaseTasks(request) == [old[1]])
        request.sortKeyLimit = harness.now - .seconds(50) - Limits.agingWeight * 4
        request.wanted = 9
        #expect(leaseTasks(request) == [old[0]])
        request.sortKeyLimit = nil
        #expect(leaseTasks(request) == new)
        #expect(harness.owner.firstInvariantViolation() == nil)
    }
}

extension OfferBookTests {
    private static func poll(_ book: inout OfferBook, at now: Int64) -> [NodeName] {
        book.startPollingOwners(wantedTaskCount: 4, at: Sample.instant(now)) { _ in .milliseconds(50) }.polled
    }

    @Test func onlyAnOwnerWithARivalIsAskedForAFullList() {
        let backlog = Offers(tasks: [Self.makeOffer(1, at: 1000)], isTruncated: true)
        var alone = Self.makeBook([Self.others[0]: backlog])
        let selection = alone.selectTasks(count: 4, prefetch: 20, at: Sample.instant(10_001))
        #expect(selection.map { [$0.wanted, $0.prefetch, $0.offerLimit] } == [[4, 20, 1]])
        var shared = Self.makeBook([Self.others[0]: backlog, Self.me: Offers(tasks: [Self.makeOffer(2, at: 5000)])])
        #expect(shared.selectTasks(count: 4, at: Sample.instant(10_001)).map(\.offerLimit) == [64])
    }

    @Test func aSoleOwnerThatStopsRespondingIsPolledBeforeFurtherLeaseRequests() {
        var book = Self.makeBook([Self.others[0]: Offers(tasks: [Self.makeOffer(1, at: 1000)], isTruncated: true)])
        book.setSubscribed(true, toOwners: [Self.me, Self.others[1]], at: Sample.instant(10_000))
        #expect(book.selectTasks(count: 1, at: Sample.instant(10_000)).count == 1)
        #expect(Self.poll(&book, at: 10_010).isEmpty)
        #expect(book.selectTasks(count: 1, at: Sample.instant(10_010)).count == 1)
        #expect(Self.poll(&book, at: 10_050) == [Self.others[0]])
        #expect(book.selectTasks(count: 1, at: Sample.instant(10_050)).isEmpty)
    }
}
