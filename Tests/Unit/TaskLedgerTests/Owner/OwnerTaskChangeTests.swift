import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests each change that a client can request (priority, delay, retry, purge) against each task status.
@Suite struct OwnerTaskChangeTests {
    enum State: CaseIterable { case pending, scheduled, processing, completed, failed, cancelled, expired }

    /// Returns a harness with one task in the given state. If the task has finished, its outcome is committed and
    /// stored in the registry.
    static func makeHarness(_ state: State) throws -> (bench: OwnerHarness, id: TaskID) {
        let harness = OwnerHarness(slots: 1)
        var spec = TaskOwnerTests.makeSpec()
        if state == .scheduled { spec.delay = 5000 }
        if state == .expired { spec.expiry = 1000 }
        let id = try #require(try harness.submit(spec).first)
        switch state {
        case .pending, .scheduled: break
        case .processing: _ = harness.runTurn()
        case .completed, .failed:
            let attempt = try #require(harness.runTurn().starts.first).attempt
            harness.reportOutcome(attempt, state == .completed ? .completed([1]) : .failed(Sample.finalFailure))
        case .cancelled: _ = harness.cancel(id)
        case .expired:
            harness.now += .seconds(2)
            harness.fireDueTimers()
        }
        harness.commitPendingEntries()
        harness.markOutcomeStored(id)
        harness.effects = []
        return (harness, id)
    }

    static let table: [(change: TaskChange, decisions: [TaskChangeDecision])] = [
        (.change(priority: .high, delay: nil), [.done, .done, .running, .ended, .ended, .ended, .ended]),
        (.change(priority: nil, delay: 9000), [.done, .done, .running, .ended, .ended, .ended, .ended]),
        (.retry, [.notEnded, .notEnded, .notEnded, .completed, .done, .done, .done]),
        (
            .purge,
            [.notDeadLetter, .notDeadLetter, .notDeadLetter, .notDeadLetter, .done, .notDeadLetter, .notDeadLetter]
        ),
    ]

    @Test(arguments: table.indices) func eachChangeGetsTheExpectedDecisionInEveryState(row: Int) throws {
        let (requestedChange, decisions) = Self.table[row]
        for (state, expected) in zip(State.allCases, decisions) {
            let (harness, id) = try Self.makeHarness(state)
            let before = harness.owner.task(id)
            let decision = harness.applyChange(requestedChange, for: id)
            #expect(decision == expected, "\(requestedChange) of a task that is \(state)")
            harness.commitPendingEntries()
            let isConfirmed = harness.effects.contains { if case .accepted(request: 3) = $0 { true } else { false } }
            #expect(isConfirmed == (expected == .done))
            if expected != .done { #expect(harness.owner.task(id) == before) }
            #expect(harness.owner.firstInvariantViolation() == nil)
            #expect(harness.owner.unwrittenCount == 0)
        }
    }

    @Test func changeToAnUnknownTaskReturnsUnknown() {
        let harness = OwnerHarness()
        for requestedChange in [TaskChange.retry, .purge, .change(priority: .low, delay: nil)] {
            let decision = harness.applyChange(requestedChange, for: Sample.task(9))
            #expect(decision == .unknown)
        }
    }

    @Test func changingPriorityReordersTheQueue() throws {
        let harness = OwnerHarness(slots: 1)
        let ids = try harness.submit(TaskOwnerTests.makeSpec(5), TaskOwnerTests.makeSpec(5), TaskOwnerTests.makeSpec(5))
        let high = harness.applyChange(.change(priority: .critical, delay: nil), for: ids[2])
        // Changes the priority and changes it back, to check that a stale queue item is not mistaken for the current
        // item.
        for priority in [Priority.critical, .normal, .low] {
            let decision = harness.applyChange(.change(priority: priority, delay: nil), for: ids[0])
            #expect(decision == .done)
        }
        #expect(high == .done)
        #expect(harness.owner.readyCount == 3)
        var order: [TaskID] = []
        while let start = harness.runTurn().starts.first {
            order.append(start.id)
            #expect(start.spec.priority == harness.owner.task(start.id)?.spec.priority)
            harness.reportOutcome(start.attempt, .completed([]))
            harness.owner.setFreeSlots(1)
        }
        #expect(order == [ids[2], ids[1], ids[0]])
        #expect(harness.owner.readyCount == 0)
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    @Test func taskStartsOnlyAfterItsChangedDelay() throws {
        let harness = OwnerHarness(slots: 1)
        let id = try #require(try harness.submit(TaskOwnerTests.makeSpec()).first)
        let later = harness.applyChange(.change(priority: nil, delay: 5000), for: id)
        #expect(later == .done)
        #expect(harness.status(id) == .scheduled)
        #expect(harness.runTurn().starts.isEmpty)
        let evenLater = harness.applyChange(.change(priority: nil, delay: 9000), for: id)
        #expect(evenLater == .done)
        harness.now += .seconds(6)
        harness.fireDueTimers()
        #expect(harness.runTurn().starts.isEmpty, "the earlier timer is ignored")
        harness.now += .seconds(3)
        harness.fireDueTimers()
        #expect(harness.runTurn().starts.map(\.id) == [id])
    }

    @Test func zeroDelaySkipsTheRetryBackoff() throws {
        let harness = OwnerHarness(slots: 1)
        let id = try #require(try harness.submit(TaskOwnerTests.makeSpec(retries: 3)).first)
        let first = try #require(harness.runTurn().starts.first)
        harness.reportOutcome(first.attempt, .failed(Sample.failure))
        harness.owner.setFreeSlots(1)
        #expect(harness.status(id) == .scheduled)
        let decision = harness.applyChange(.change(priority: nil, delay: 0), for: id)
        #expect(decision == .done)
        #expect(harness.runTurn().starts.map(\.token.attempt) == [2])
        #expect(harness.owner.task(id)?.failures == 1, "the retry is still consumed")
    }

    @Test func delayPastTheExpiryIsRejected() throws {
        let harness = OwnerHarness()
        var spec = TaskOwnerTests.makeSpec()
        spec.expiry = 5000
        let id = try #require(try harness.submit(spec).first)
        let beyond = harness.applyChange(.change(priority: nil, delay: 5000), for: id)
        #expect(beyond == .wouldExpire)
        let before = harness.applyChange(.change(priority: nil, delay: 4999), for: id)
        #expect(before == .done)
    }

    @Test func manualRetryResetsTheCountersAndEnqueueTime() throws {
        let (harness, id) = try Self.makeHarness(.failed)
        harness.now += .seconds(100)
        let decision = harness.applyChange(.retry, for: id)
        #expect(decision == .done)
        let record = try #require(harness.task(id))
        #expect(record.status == .pending)
        #expect(record.enqueuedAt == harness.now, "the task does not overtake new tasks")
        #expect((record.run, record.attempts, record.failures, record.interruptions) == (2, 0, 0, 0))
        harness.owner.setFreeSlots(1)
        let start = try #require(harness.runTurn().starts.first)
        #expect(start.token == FencingToken(run: 2, term: .first, attempt: 1))
        harness.reportOutcome(start.attempt, .completed([2]))
        harness.commitPendingEntries()
        #expect(harness.status(id) == .completed)
        #expect(harness.owner.unwrittenCount == 1)
    }

    /// The executor of the first run may repeat its report or send it late. Neither report is an outcome of the second
    /// run.
    @Test func outcomesOfAnEarlierRunAreIgnored() throws {
        let (harness, id) = try Self.makeHarness(.failed)
        let decision = harness.applyChange(.retry, for: id)
        #expect(decision == .done)
        let first = AttemptID(ledger: Sample.ledger, id: id, token: Sample.token(1))
        harness.reportOutcome(first, .failed(Sample.finalFailure))
        #expect(harness.owner.task(id)?.duplicatesDiscarded == 0, "a repeated report is not a second outcome")
        harness.reportOutcome(AttemptID(ledger: Sample.ledger, id: id, token: Sample.token(2)), .completed([9]))
        #expect(harness.status(id) == .pending)
        #expect(harness.owner.task(id)?.duplicatesDiscarded == 1)
        harness.commitPendingEntries()
        let isSettled = harness.effects.contains { if case .settled([first], for: _) = $0 { true } else { false } }
        #expect(isSettled)
    }

    /// The registry has stored the outcome of the first run, but the outcome of the second run still has to be written.
    @Test func storingAnOldOutcomeDoesNotMarkTheNewOutcomeAsWritten() throws {
        let (harness, id) = try Self.makeHarness(.failed)
        let old = try #require(harness.task(id)).resultToken
        let decision = harness.applyChange(.retry, for: id)
        #expect(decision == .done)
        harness.owner.setFreeSlots(1)
        let start = try #require(harness.runTurn().starts.first)
        harness.reportOutcome(start.attempt, .completed([2]))
        harness.commitPendingEntries()
        harness.owner.markOutcomeStoredInRegistry(of: id, token: old)
        #expect(harness.owner.unwrittenCount == 1)
        harness.markOutcomeStored(id)
        #expect(harness.owner.unwrittenCount == 0)
    }

    /// The task failed because its executor was removed, but that node may still start the task until the fencing delay
    /// ends (rule R3).
    @Test func manualRetryWaitsForTheFencingDelayOfThePreviousRun() throws {
        let harness = OwnerHarness(slots: 1)
        let id = try #require(try harness.submit(TaskOwnerTests.makeSpec(delivery: .atMostOnce)).first)
        _ = try #require(harness.grantToThief().first)
        let end = harness.now + .seconds(2)
        harness.install(view: 2, members: [Sample.me], leasesFencedUntil: end)
        harness.commitPendingEntries()
        #expect(harness.status(id) == .failed)
        let decision = harness.applyChange(.retry, for: id)
        #expect(decision == .done)
        #expect(harness.runTurn().starts.isEmpty)
        let change = harness.applyChange(.change(priority: nil, delay: 60_000), for: id)
        #expect(change == .unsettled)
        #expect(harness.owner.firstInvariantViolation() == nil)
        harness.now = end
        harness.fireDueTimers()
        #expect(harness.runTurn().starts.map(\.token.run) == [2])
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    @Test func manualRetryIsRejectedWhenTheNodeIsFull() throws {
        let harness = OwnerHarness(slots: 1, maxQueued: 1)
        let id = try #require(try harness.submit(TaskOwnerTests.makeSpec()).first)
        let start = try #require(harness.runTurn().starts.first)
        harness.reportOutcome(start.attempt, .failed(Sample.finalFailure))
        harness.commitPendingEntries()
        let other = try #require(try harness.submit(TaskOwnerTests.makeSpec()).first)
        let early = harness.applyChange(.retry, for: id)
        #expect(early == .full)
        _ = harness.cancel(other)
        let decision = harness.applyChange(.retry, for: id)
        #expect(decision == .done)
    }

    @Test func manualRetryIsRejectedUntilTheOutcomeIsCommitted() throws {
        let harness = OwnerHarness(slots: 1)
        let id = try #require(try harness.submit(TaskOwnerTests.makeSpec()).first)
        let start = try #require(harness.runTurn().starts.first)
        harness.reportOutcome(start.attempt, .failed(Sample.finalFailure))
        let decision = harness.applyChange(.retry, for: id)
        #expect(decision == .unsettled)
    }
}
