import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests which reported outcomes count, and what the executor receives in reply. A success from any attempt of the run
/// counts, but a failure counts only from the current attempt (rule R6).
@Suite struct OutcomeTests {
    enum Relation: CaseIterable { case current, earlier, later, otherRun }
    static let outcomes: [AttemptOutcome] = [.completed([1]), .failed(Sample.finalFailure), .stopped, .released]

    /// Returns a harness with one task whose second attempt is leased to the thief.
    static func makeHarness(_ delivery: TaskSpec.Delivery = .atLeastOnce) throws -> (
        bench: OwnerHarness, current: AttemptID
    ) {
        let harness = OwnerHarness()
        _ = try harness.submit(TaskOwnerTests.makeSpec(retries: 0, delivery: delivery))
        let first = try #require(harness.grantToThief().first)
        harness.reportOutcome(first.attempt, .released, from: Sample.thief)
        let second = try #require(harness.grantToThief().first)
        return (harness, second.attempt)
    }

    static func relatedAttempt(_ current: AttemptID, _ relation: Relation) -> AttemptID {
        let token =
            switch relation {
            case .current: current.token
            case .earlier: Sample.token(1)
            case .later: Sample.token(3)
            case .otherRun: Sample.token(2, run: 2)
            }
        return AttemptID(ledger: current.ledger, id: current.id, token: token)
    }

    static func isSettled(_ effects: [OwnerEffect], _ attempt: AttemptID) -> Bool {
        effects.contains { if case .settled([attempt], for: Sample.thief) = $0 { true } else { false } }
    }

    @Test(arguments: Relation.allCases, outcomes.indices)
    func outcomeIsAppliedAccordingToItsFencingToken(relation: Relation, outcome: Int) throws {
        let (harness, current) = try Self.makeHarness()
        let attempt = Self.relatedAttempt(current, relation)
        harness.reportOutcome(attempt, Self.outcomes[outcome], from: Sample.thief)
        let expected: TaskStatus =
            switch (relation, outcome) {
            case (.otherRun, _): .processing
            case (_, 0): .completed
            case (.current, 1): .failed
            case (.current, _): .pending
            default: .processing
            }
        #expect(harness.status(current.id) == expected)
        harness.commitPendingEntries()
        // The executor must keep the outcome of an attempt that the owner does not know yet, because that attempt may
        // still be adopted as the current attempt.
        let isKept = relation == .later && outcome != 0
        #expect(Self.isSettled(harness.effects, attempt) == !isKept)
        let isOtherStopped = harness.effects.contains {
            if case .stop(current, Sample.thief) = $0 { true } else { false }
        }
        #expect(isOtherStopped == (outcome == 0 && (relation == .earlier || relation == .later)))
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    @Test func outcomeIsSettledOnlyOnceItIsCommitted() throws {
        let (harness, current) = try Self.makeHarness()
        harness.install(view: 2, secondaries: [Sample.replica("b")])
        for outcome in [AttemptOutcome.failed(Sample.failure), .failed(Sample.failure), .completed([1]), .stopped] {
            harness.reportOutcome(current, outcome, from: Sample.thief)
            harness.commitPendingEntries()
            #expect(!Self.isSettled(harness.effects, current), "\(outcome)")
        }
        harness.install(view: 3)
        harness.commitPendingEntries()
        #expect(Self.isSettled(harness.effects, current))
    }

    @Test func repeatedDuplicateOutcomeIsCountedOnce() throws {
        let (harness, current) = try Self.makeHarness()
        harness.reportOutcome(current, .completed([1]), from: Sample.thief)
        harness.reportOutcome(current, .completed([1]), from: Sample.thief)
        #expect(harness.owner.counters.duplicatesDiscarded == 0)
        for _ in 0..<3 {
            harness.reportOutcome(Self.relatedAttempt(current, .earlier), .completed([2]), from: Sample.thief)
        }
        harness.reportOutcome(Self.relatedAttempt(current, .later), .released, from: Sample.thief)
        #expect(harness.owner.counters.duplicatesDiscarded == 1)
        let record = try #require(harness.task(current.id))
        #expect((record.result, record.duplicatesDiscarded) == ([1], 1))
    }

    @Test(arguments: [AttemptOutcome.stopped, .released, .failed(Sample.failure)])
    func taskWithACancelRequestIsNotRequeued(outcome: AttemptOutcome) throws {
        let (harness, current) = try Self.makeHarness()
        #expect(harness.cancel(current.id) == .requested)
        harness.reportOutcome(current, outcome, from: Sample.thief)
        #expect(harness.status(current.id) == .cancelled)
    }

    @Test func successWinsOverACancelRequest() throws {
        let (harness, current) = try Self.makeHarness()
        _ = harness.cancel(current.id)
        harness.reportOutcome(current, .completed([1]), from: Sample.thief)
        #expect(harness.status(current.id) == .completed)
    }

    @Test func stoppedAtMostOnceTaskIsNotStartedAgain() throws {
        let (harness, current) = try Self.makeHarness(.atMostOnce)
        harness.reportOutcome(current, .stopped, from: Sample.thief)
        #expect(harness.status(current.id) == .failed)
    }

    @Test func isolationEndsEvenIfTheTasksLedgerWasRemoved() throws {
        let harness = OwnerHarness()
        harness.owner.slots.isolatedTask = Sample.task(77)
        let attempt = AttemptID(ledger: LedgerID(9), id: Sample.task(77), token: Sample.token(1))
        harness.reportOutcome(attempt, .completed([]))
        #expect(harness.owner.slots.isolatedTask == nil)
    }
}

/// Tests how a ledger gets a new primary, and what happens to its leases.
@Suite struct LedgerFailoverTests {
    /// Returns a copy with three tasks: one leased to the thief, one started on the old primary, and one pending.
    static func makeCopyWithLeases() -> LedgerCopy {
        var copy = LedgerCopyTests.makeCopy((1...3).map { Sample.entry(1, $0) })
        _ = copy.append(.leased(Sample.task(1), Sample.lease(1)), in: .first)
        _ = copy.append(.leased(Sample.task(2), Sample.lease(1, at: Sample.node("old"), isStarted: true)), in: .first)
        return copy
    }

    static func makeHarness() -> OwnerHarness {
        let harness = OwnerHarness(cachesOutcomes: false)
        harness.stepDown()
        harness.effects = []
        harness.install(view: 2, term: 2, isHome: false, copy: makeCopyWithLeases())
        return harness
    }

    /// A task that crashes its executor immediately is never recorded as started.
    @Test func secondLossOfAnUnstartedLeaseCountsAsAnInterruption() {
        let (first, second) = (Sample.task(1), Sample.task(2))
        var copy = LedgerCopyTests.makeCopy((1...2).map { Sample.entry(1, $0) })
        _ = copy.append(.leased(first, Sample.lease(1, at: Sample.node("old"))), in: .first)
        _ = copy.append(.interrupted(first, Sample.token(1), isBlamed: false, at: Sample.timestamp), in: .first)
        _ = copy.append(.leased(first, Sample.lease(2, at: Sample.node("old"))), in: .first)
        _ = copy.append(.leased(second, Sample.lease(1, at: Sample.node("old"))), in: .first)
        let harness = OwnerHarness()
        harness.stepDown()
        harness.install(view: 2, term: 2, isHome: false, copy: copy)
        #expect(harness.owner.task(first)?.interruptions == 1)
        #expect(harness.owner.task(second)?.interruptions == 0)
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    @Test func leasesOfMembersAreVerifiedAndOtherLeasesAreRevoked() {
        let harness = Self.makeHarness()
        #expect(harness.status(Sample.task(2)) == .pending)
        #expect(harness.owner.task(Sample.task(2))?.interruptions == 1)
        #expect(harness.owner.readyCount == 2)
        let unverified = harness.owner.unverifiedLeasesByHolder()
        #expect(unverified.map(\.holder) == [Sample.thief])
        let attempt = AttemptID(ledger: Sample.ledger, id: Sample.task(1), token: Sample.token(1))
        #expect(unverified.first?.attempts == [attempt])
        harness.owner.applyLeaseVerification(
            confirmed: [attempt], notHeld: [], timestamp: Sample.timestamp)
        #expect(harness.owner.unverifiedLeasesByHolder().isEmpty)
        #expect(harness.status(Sample.task(1)) == .processing)
        harness.owner.applyLeaseVerification(
            confirmed: [], notHeld: [attempt], timestamp: Sample.timestamp)
        #expect(harness.status(Sample.task(1)) == .pending)
        #expect(harness.owner.task(Sample.task(1))?.interruptions == 0, "a task that never arrived is not blamed")
        #expect(harness.owner.firstInvariantViolation() == nil)
        #expect(harness.runTurn().starts.allSatisfy { $0.token.term == Term(2) })
    }

    @Test func samePrimaryInAHigherTermKeepsItsCopy() throws {
        let harness = OwnerHarness()
        let id = try #require(try harness.submit(TaskOwnerTests.makeSpec()).first)
        harness.effects = []
        harness.install(view: 2, term: 2)
        #expect(harness.status(id) == .pending)
        #expect(!harness.effects.contains { if case .deposed = $0 { true } else { false } })
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    /// The view is already obsolete, and a later view may rely on this copy.
    @Test func nodeDoesNotBecomePrimaryIfItsCopyHasSeenAHigherTerm() {
        var copy = Self.makeCopyWithLeases()
        copy.raiseHighestTerm(to: Term(5))
        let harness = OwnerHarness()
        harness.stepDown()
        harness.effects = []
        harness.install(view: 2, term: 2, copy: copy)
        #expect(harness.owner.ownedLedgers.isEmpty)
        let returned = harness.effects.compactMap { if case .deposed(let copy) = $0 { copy } else { nil } }
        #expect(returned.map(\.last) == [copy.last])
    }

    @Test func adoptionAddsUnknownTasksOnceAndAppliesOutcomes() {
        let harness = Self.makeHarness()
        let tail = [
            Sample.entry(1, 2),
            LedgerEntry(
                position: Sample.position(1, 6),
                event: .completed(
                    Sample.task(1), Sample.token(1), result: [9], by: Sample.name("x"), at: Sample.timestamp)),
            LedgerEntry(position: Sample.position(1, 7), event: .accepted(Sample.acceptance(50))),
        ]
        harness.adopt(tail)
        #expect(harness.status(Sample.task(1)) == .completed)
        #expect(harness.status(Sample.task(50)) == .pending)
        // Both tasks finish and are evicted, and then the same entries are offered again.
        for id in [Sample.task(2), Sample.task(50)] {
            _ = harness.cancel(id)
            harness.markOutcomeStored(id)
            #expect(harness.status(id) == nil)
        }
        harness.adopt(tail)
        #expect(harness.status(Sample.task(2)) == nil, "the task's entry is in this log, so the task was evicted")
        #expect(harness.status(Sample.task(50)) == nil, "the task was adopted earlier")
    }

    /// Outcomes stay available after their original owner has left, until their `result_ttl` expires.
    @Test func inheritedLedgerDrainsOnlyAfterEviction() throws {
        let harness = OwnerHarness(slots: 1)
        let id = try #require(try harness.submit(TaskOwnerTests.makeSpec()).first)
        _ = harness.cancel(id)
        let copy = harness.stepDown()
        harness.install(view: 2, term: 2, isHome: false, copy: copy)
        harness.finishRecoveryScan()
        harness.commitPendingEntries()
        harness.markOutcomeStored(id)
        var isDrained = harness.isDrained()
        #expect(!isDrained && harness.status(id) == .cancelled)
        harness.owner.evictExpiredOutcomes(wallClock: Sample.timestamp)
        #expect(harness.status(id) == .cancelled)
        harness.owner.evictExpiredOutcomes(wallClock: Timestamp(milliseconds: Int64.max / 2))
        isDrained = harness.isDrained()
        #expect(isDrained && harness.status(id) == nil)
        #expect(harness.owner.inspector.outcomeSummary.evictedEarly == 0, "the registry has the outcome")
    }

    @Test func inheritedLedgerIsDrainedWhenAllOutcomesAreStored() {
        let harness = Self.makeHarness()
        for number in 1...3 as ClosedRange<UInt64> {
            let isEarly = harness.isDrained()
            #expect(!isEarly)
            let id = Sample.task(number)
            _ = harness.cancel(id)
            if let lease = harness.owner.task(id)?.lease {
                harness.reportOutcome(
                    AttemptID(ledger: Sample.ledger, id: id, token: lease.token), .stopped, from: lease.holder)
            }
            harness.markOutcomeStored(id)
        }
        let isDrained = harness.isDrained()
        #expect(isDrained)

        // The voters may now delete the drained ledger, which would lose any adopted task. The ledger may adopt tasks
        // again in the next view.
        let tail = [LedgerEntry(position: Sample.position(1, 90), event: .accepted(Sample.acceptance(90)))]
        var isAdopted = harness.adoptAndCommit(tail)
        #expect(!isAdopted && harness.status(Sample.task(90)) == nil)
        let copy = harness.stepDown()
        harness.install(view: 3, term: 3, isHome: false, copy: copy)
        isAdopted = harness.adoptAndCommit(tail)
        #expect(isAdopted && harness.status(Sample.task(90)) == .pending)
    }
}
