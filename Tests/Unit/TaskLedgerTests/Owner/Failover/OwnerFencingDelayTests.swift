import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests that inherited tasks start only after no earlier primary can start them (rule R3).
@Suite struct OwnerFencingDelayTests {
    private static let fencingDelay = Duration.milliseconds(2040)

    /// Returns a ledger copy at failover: three ready tasks, one leased to the thief, and one leased to a removed node.
    private static func makeInheritedCopy() -> LedgerCopy {
        var copy = LedgerCopy(id: Sample.ledger)
        for number in 1...5 as ClosedRange<UInt64> {
            _ = copy.append(.accepted(Sample.acceptance(number)), in: Term(1))
        }
        _ = copy.append(.leased(Sample.task(4), Sample.lease(1)), in: Term(1))
        _ = copy.append(.leased(Sample.task(5), Sample.lease(1, at: Sample.node("gone"))), in: Term(1))
        return copy
    }

    private static func makeHarnessAfterFailover(delay: Duration? = fencingDelay, slots: Int = 8) -> OwnerHarness {
        let harness = OwnerHarness(slots: slots)
        harness.stepDown()
        harness.effects = []
        harness.install(view: 2, term: 2, fencedUntil: delay.map { harness.now + $0 }, copy: makeInheritedCopy())
        return harness
    }

    @Test func inheritedTasksAreNotStartedOrGrantedDuringTheFencingDelay() throws {
        let harness = Self.makeHarnessAfterFailover()
        let end = harness.now + Self.fencingDelay
        #expect(harness.owner.fencingDelayEnd(of: Sample.ledger) == end)
        #expect(harness.owner.fencedTaskCount == 4)
        #expect(harness.owner.readyCount == 0)
        #expect(harness.owner.headPriority == nil)
        #expect(harness.runTurn().starts.isEmpty)
        #expect(harness.grantToThief(4).isEmpty)
        #expect(harness.owner.firstInvariantViolation() == nil)

        harness.now = end - .nanoseconds(1)
        harness.fireDueTimers()
        #expect(harness.runTurn().starts.isEmpty)

        #expect(harness.owner.nextTimerDeadline == end)
        harness.now = end
        harness.fireDueTimers()
        #expect(harness.owner.fencedTaskCount == 0)
        #expect(harness.owner.readyCount == 4)
        #expect(harness.owner.firstInvariantViolation() == nil)
        // The thief keeps its lease on task 4.
        let started = harness.runTurn().starts.map(\.id)
        #expect(started == [1, 2, 3, 5].map(Sample.task))
        #expect(harness.status(Sample.task(4)) == .processing)
    }

    @Test func ledgerWithoutAFencingDelayStartsTasksImmediately() {
        for delay in [nil, Duration.zero, .milliseconds(-5)] {
            let harness = Self.makeHarnessAfterFailover(delay: delay)
            let started = harness.runTurn().starts.count
            #expect(started == 4)
            #expect(harness.owner.fencingDelayEnd(of: Sample.ledger) == nil)
        }
    }

    /// Outcomes do not depend on clocks, so they are accepted during the fencing delay. The finished task does not
    /// start afterwards.
    @Test func outcomesAndCancellationsAreAcceptedDuringTheFencingDelay() throws {
        let harness = Self.makeHarnessAfterFailover()
        let removedNodeAttempt = AttemptID(ledger: Sample.ledger, id: Sample.task(5), token: Sample.token(1))
        harness.reportOutcome(removedNodeAttempt, .completed([1]), from: Sample.node("gone"))
        #expect(harness.status(Sample.task(5)) == .completed)
        let decision = harness.cancel(Sample.task(1))
        #expect(decision == .cancelled)
        #expect(harness.owner.firstInvariantViolation() == nil)
        harness.now += Self.fencingDelay
        harness.fireDueTimers()
        #expect(harness.runTurn().starts.map(\.id) == [2, 3].map(Sample.task))
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    /// While the former primary may still start tasks, it may also still report them to clients as waiting.
    @Test(arguments: [false, true])
    func changesBecomeVisibleOnlyAfterTheFencingDelay(isDeposed: Bool) throws {
        let harness = Self.makeHarnessAfterFailover()
        _ = harness.runTurn()
        let removedNodeAttempt = AttemptID(ledger: Sample.ledger, id: Sample.task(5), token: Sample.token(1))
        harness.reportOutcome(removedNodeAttempt, .completed([1]), from: Sample.node("gone"))
        _ = harness.cancel(Sample.task(1))
        _ = harness.applyChange(.change(priority: .high, delay: nil), for: Sample.task(2))
        func reportedEvents(_ effects: [OwnerEffect]) -> [String] {
            effects.compactMap { effect in
                switch effect {
                case .ended(let record): "\(record.id)"
                case .accepted(let request): "request \(request)"
                default: nil
                }
            }
        }
        #expect(reportedEvents(harness.runTurn().others).isEmpty)
        for id in [Sample.task(1), Sample.task(5)] {
            let record = try #require(harness.task(id))
            #expect(record.status.isFinal && !harness.owner.isVisible(record))
        }

        if isDeposed {
            harness.stepDown()
            #expect(harness.owner.uncommittedOutcomes.isEmpty)
            let unconfirmed = harness.effects.count { if case .unconfirmed = $0 { true } else { false } }
            #expect(unconfirmed == 2, "the new primary now reports the outcomes")
            return
        }

        harness.now += Self.fencingDelay
        harness.fireDueTimers()
        let all = ["\(Sample.task(5))", "\(Sample.task(1))", "request 2", "request 3"]
        #expect(Set(reportedEvents(harness.runTurn().others)) == Set(all))
        #expect(harness.owner.uncommittedOutcomes.isEmpty)
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    @Test func tasksThatBecomeReadyDuringTheFencingDelayAreAlsoFenced() throws {
        let harness = Self.makeHarnessAfterFailover()
        // A new task enters the fenced ledger, and the thief releases its task.
        let ids = try harness.submit(TaskOwnerTests.makeSpec())
        let held = AttemptID(ledger: Sample.ledger, id: Sample.task(4), token: Sample.token(1))
        harness.reportOutcome(held, .released, from: Sample.thief)
        #expect(harness.runTurn().starts.isEmpty)
        #expect(harness.owner.fencedTaskCount == 6)
        harness.now += Self.fencingDelay
        harness.fireDueTimers()
        let started = Set(harness.runTurn().starts.map(\.id))
        #expect(started == Set((1...5).map(Sample.task) + ids))
    }

    @Test func taskThatExpiresDuringTheFencingDelayDoesNotStart() throws {
        var copy = LedgerCopy(id: Sample.ledger)
        var acceptance = Sample.acceptance(1)
        acceptance.expires = Sample.instant(1500)
        _ = copy.append(.accepted(acceptance), in: Term(1))
        let harness = OwnerHarness()
        harness.stepDown()
        harness.install(view: 2, term: 2, fencedUntil: harness.now + Self.fencingDelay, copy: copy)
        harness.now = Sample.instant(1500)
        harness.fireDueTimers()
        #expect(harness.status(Sample.task(1)) == .expired)
        harness.now += Self.fencingDelay
        harness.fireDueTimers()
        #expect(harness.runTurn().starts.isEmpty)
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    /// The node's other ledger keeps starting tasks.
    @Test func onlyTheInheritedLedgerIsFenced() throws {
        let harness = OwnerHarness(slots: 8)
        let own = try harness.submit(TaskOwnerTests.makeSpec())
        let other = LedgerID(2)
        var copy = LedgerCopy(id: other)
        _ = copy.append(.accepted(Sample.acceptance(1)), in: Term(1))
        _ = harness.owner.install(
            viewNumber: 2,
            roles: [
                LedgerRole(ledger: Sample.ledger, term: Term(1), secondaries: [], isHome: true),
                LedgerRole(
                    ledger: other, term: Term(2), secondaries: [], isHome: false,
                    fencedUntil: harness.now + Self.fencingDelay),
            ], members: [Sample.me], at: harness.now, timestamp: Sample.timestamp, takeReplica: { _ in copy },
            into: &harness.effects)
        #expect(harness.owner.readyCount == 1)
        #expect(harness.runTurn().starts.map(\.id) == own)
    }

    @Test func fencingDelayCanBeShortenedButNotExtended() {
        let harness = Self.makeHarnessAfterFailover()
        let now = harness.now
        harness.owner.shortenFencingDelays(to: { _ in now + .milliseconds(100) }, at: now)
        #expect(harness.owner.fencingDelayEnd(of: Sample.ledger) == now + .milliseconds(100))
        harness.owner.shortenFencingDelays(to: { _ in now + .seconds(9) }, at: now)
        #expect(
            harness.owner.fencingDelayEnd(of: Sample.ledger) == now + .milliseconds(100),
            "a fencing delay is not extended")
        harness.owner.shortenFencingDelays(to: { _ in nil }, at: now)
        #expect(harness.runTurn().starts.count == 4)
    }

    /// A later view may show that no delay is needed. A ledger that this node already serves never starts a new delay.
    @Test func laterViewInTheSameTermCanEndAFencingDelayButNotStartOne() {
        let harness = Self.makeHarnessAfterFailover()
        harness.install(view: 3, term: 2, fencedUntil: harness.now + .seconds(9))
        #expect(harness.owner.fencingDelayEnd(of: Sample.ledger) == harness.now + Self.fencingDelay)
        harness.install(view: 4, term: 2)
        #expect(harness.owner.fencingDelayEnd(of: Sample.ledger) == nil)
        harness.install(view: 5, term: 2, fencedUntil: harness.now + .seconds(9))
        #expect(harness.owner.fencingDelayEnd(of: Sample.ledger) == nil)
        #expect(harness.runTurn().starts.count == 4)
    }

    @Test func steppingDownFromAFencedLedgerLeavesNoReadyTasks() {
        let harness = Self.makeHarnessAfterFailover()
        harness.stepDown()
        #expect(harness.owner.readyCount == 0)
        #expect(harness.owner.fencedTaskCount == 0)
        harness.now += Self.fencingDelay
        harness.fireDueTimers()
        #expect(harness.runTurn().starts.isEmpty)
        // The ledger returns, and stale ready queue items from its earlier term must not start fenced tasks.
        harness.install(view: 3, term: 3, copy: Self.makeInheritedCopy())
        harness.stepDown()
        harness.install(view: 4, term: 4, fencedUntil: harness.now + Self.fencingDelay, copy: Self.makeInheritedCopy())
        #expect(harness.runTurn().starts.isEmpty)
        harness.now += Self.fencingDelay
        harness.fireDueTimers()
        #expect(harness.runTurn().starts.count == 4)
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    // MARK: Leases

    /// A thief that was removed from the view may still start its leased tasks until its permit expires.
    @Test func onlyTasksLeasedToARemovedMemberAreFenced() throws {
        let harness = OwnerHarness(slots: 8)
        let ids = try harness.submit(TaskOwnerTests.makeSpec(), TaskOwnerTests.makeSpec(), TaskOwnerTests.makeSpec())
        let granted = harness.grantToThief(3)
        #expect(!granted.isEmpty)
        _ = harness.runTurn()
        let until = harness.now + Self.fencingDelay
        harness.install(view: 2, members: [Sample.me], leasesFencedUntil: until)
        #expect(harness.owner.firstInvariantViolation() == nil)
        #expect(harness.runTurn().starts.isEmpty)
        #expect(harness.owner.fencedTaskCount == granted.count)
        #expect(harness.owner.nextTimerDeadline == until)
        let more = try harness.submit(TaskOwnerTests.makeSpec())
        #expect(harness.runTurn().starts.map(\.id) == more, "other tasks of the ledger continue")
        harness.now = until
        harness.fireDueTimers()
        let started = Set(harness.runTurn().starts.map(\.id))
        #expect(started == Set(granted.map(\.id)))
        #expect(started.isSubset(of: ids))
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    @Test(arguments: [true, false]) func taskThatFinishesWhenItsLeaseIsRevokedIsNotCountedAsFenced(isCancelled: Bool)
        throws
    {
        let harness = OwnerHarness(slots: 0)
        let ids = try harness.submit(TaskOwnerTests.makeSpec(delivery: isCancelled ? .atLeastOnce : .atMostOnce))
        #expect(harness.grantToThief(1).count == 1)
        if isCancelled { _ = harness.cancel(ids[0]) }
        harness.install(view: 2, members: [Sample.me], leasesFencedUntil: harness.now + Self.fencingDelay)
        #expect(harness.status(ids[0]) == (isCancelled ? .cancelled : .failed))
        #expect(harness.owner.fencedTaskCount == 0)
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    /// The primary that revoked the lease dies during the fencing delay. The next primary learns of the revoked lease
    /// from the task's history.
    @Test(arguments: [true, false]) func fencingDelayOfARevokedLeaseSurvivesFailover(hasEnded: Bool) throws {
        let harness = OwnerHarness(slots: 8)
        let held = try harness.submit(TaskOwnerTests.makeSpec(delivery: hasEnded ? .atMostOnce : .atLeastOnce))[0]
        #expect(harness.grantToThief(1).count == 1)
        let free = try harness.submit(TaskOwnerTests.makeSpec())[0]
        let until = harness.now + Self.fencingDelay
        harness.install(view: 2, members: [Sample.me], leasesFencedUntil: until)

        let deposed = harness.stepDown()
        let copy = try #require(deposed)
        harness.install(
            view: 3, term: 2, members: [Sample.me], formerHolderDeadline: { $0 == Sample.thief.name ? until : nil },
            copy: copy)
        #expect(harness.owner.firstInvariantViolation() == nil)
        harness.commitPendingEntries()
        if hasEnded { #expect(harness.applyChange(.retry, for: held) == .done) }
        #expect(harness.runTurn().starts.map(\.id) == [free], "only tasks that another node may start are delayed")
        #expect(harness.owner.nextTimerDeadline == until)
        harness.now = until
        harness.fireDueTimers()
        #expect(harness.runTurn().starts.map(\.id) == [held])
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    /// The task passes its expiry while leased, is interrupted, and expires when the fencing delay ends. A manual retry
    /// then starts without delay.
    @Test func taskThatExpiredWhileFencedCanBeRetried() throws {
        let harness = OwnerHarness(slots: 8)
        var spec = TaskOwnerTests.makeSpec()
        spec.expiry = 1000
        let id = try harness.submit(spec)[0]
        #expect(harness.grantToThief(1).count == 1)
        _ = harness.runTurn()
        harness.now += .milliseconds(1500)
        harness.fireDueTimers()
        #expect(harness.status(id) == .processing, "a leased task does not expire")
        let until = harness.now + Self.fencingDelay
        harness.install(view: 2, members: [Sample.me], leasesFencedUntil: until)
        #expect(harness.status(id) == .pending)
        harness.now = until
        harness.fireDueTimers()
        #expect(harness.status(id) == .expired)
        #expect(harness.runTurn().starts.isEmpty)
        #expect(harness.owner.firstInvariantViolation() == nil)
        #expect(harness.applyChange(.retry, for: id) == .done)
        #expect(harness.runTurn().starts.map(\.id) == [id])
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    @Test func revokedLeaseInAFencedLedgerWaitsForTheLongerDelay() {
        for (ledger, lease) in [(500, 900), (900, 500)] {
            let harness = OwnerHarness(slots: 8)
            harness.stepDown()
            let now = harness.now
            harness.install(
                view: 2, term: 2, fencedUntil: now + .milliseconds(ledger),
                leasesFencedUntil: now + .milliseconds(lease), copy: Self.makeInheritedCopy())
            var started: [TaskID: Int] = [:]
            for time in [500, 900] {
                harness.now = now + .milliseconds(time)
                harness.fireDueTimers()
                for start in harness.runTurn().starts { started[start.id] = time }
            }
            #expect(started[Sample.task(1)] == ledger)
            #expect(started[Sample.task(5)] == 900)
            #expect(harness.owner.firstInvariantViolation() == nil)
        }
    }

    /// Fenced tasks cost nothing per turn, because the scheduler does not examine them.
    @Test func largeFencedBacklogDoesNotStallTheEventLoop() throws {
        var copy = LedgerCopy(id: LedgerID(2))
        for number in 1...20_000 as ClosedRange<UInt64> {
            _ = copy.append(.accepted(Sample.acceptance(number)), in: Term(1))
        }
        let harness = OwnerHarness(slots: 1)
        _ = harness.owner.install(
            viewNumber: 2,
            roles: [
                LedgerRole(ledger: Sample.ledger, term: Term(1), secondaries: [], isHome: true),
                LedgerRole(
                    ledger: LedgerID(2), term: Term(2), secondaries: [], isHome: false,
                    fencedUntil: harness.now + Self.fencingDelay),
            ], members: [Sample.me], at: harness.now, timestamp: Sample.timestamp, takeReplica: { _ in copy },
            into: &harness.effects)
        harness.owner.continueRecoveryScan(at: harness.now)
        #expect(harness.owner.fencedTaskCount == Limits.tasksPerSlice, "no slice visits more tasks")
        harness.finishRecoveryScan()
        #expect(harness.owner.fencedTaskCount == 20_000)
        #expect(harness.owner.scheduler.ready.head == nil, "none of these tasks is scheduled")
        harness.now += Self.fencingDelay
        harness.fireDueTimers()
        #expect(harness.owner.readyCount == 20_000)
    }
}
