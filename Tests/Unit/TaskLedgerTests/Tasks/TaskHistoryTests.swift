import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests that a task's history is reconstructed accurately from its record alone.
@Suite struct TaskHistoryTests {
    private static let id = Sample.task(1)

    private static func timestamp(_ milliseconds: Int64) -> Timestamp { Timestamp(milliseconds: milliseconds) }

    private static func leaseEvent(_ attempt: UInt32, run: UInt32 = 1, at: Int64, isStarted: Bool) -> LedgerEvent {
        .leased(
            id,
            Lease(
                token: Sample.token(attempt, run: run), holder: Sample.thief, at: Self.timestamp(at),
                isStarted: isStarted))
    }

    private static func describeTransitions(_ events: [LedgerEvent]) -> [String] {
        var record = TaskRecord(Sample.acceptance(1))
        for event in events {
            record.apply(event)
            record.markPendingIfScheduled()
        }
        return record.transitions(acceptedBy: Sample.me.name).map { transition in
            "\(transition.kind.rawValue) \(transition.node?.rawValue ?? "-") \(transition.run)/"
                + "\(transition.attempt.map(String.init) ?? "-") \(transition.at.milliseconds)"
                + (transition.failure.map { " " + $0.type } ?? "")
        }
    }

    @Test func successfulTaskListsEachTransition() {
        #expect(Self.describeTransitions([]) == ["accepted me 1/- 0"])
        let events = [
            Self.leaseEvent(1, at: 5, isStarted: false), .started(Self.id, Sample.token(1), at: Self.timestamp(6)),
            .completed(Self.id, Sample.token(1), result: [], by: Sample.thief.name, at: Self.timestamp(9)),
        ]
        #expect(
            Self.describeTransitions(events) == [
                "accepted me 1/- 0", "leased thief 1/1 5", "started thief 1/1 6", "completed thief 1/1 9",
            ])
        #expect(Self.describeTransitions(Array(events.prefix(1))) == ["accepted me 1/- 0", "leased thief 1/1 5"])
    }

    @Test func historyIncludesEveryAttemptAndRun() {
        let failure = Sample.failure
        let events: [LedgerEvent] = [
            Self.leaseEvent(1, at: 5, isStarted: true),
            .rescheduled(Self.id, Sample.token(1), failure, due: .zero, at: Self.timestamp(6)),
            Self.leaseEvent(2, at: 7, isStarted: false),
            .interrupted(Self.id, Sample.token(2), isBlamed: false, at: Self.timestamp(8)),
            .changed(Self.id, .high, due: nil, at: Self.timestamp(9)),
            Self.leaseEvent(3, at: 10, isStarted: true), .cancelRequested(Self.id, at: Self.timestamp(11)),
            .failed(Self.id, Sample.token(3), failure, by: Sample.thief.name, at: Self.timestamp(12)),
            .retried(Self.id, run: 2, enqueuedAt: .zero, at: Self.timestamp(13)),
            .cancelled(Self.id, at: Self.timestamp(14)),
            .retried(Self.id, run: 3, enqueuedAt: .zero, at: Self.timestamp(15)),
            Self.leaseEvent(1, run: 3, at: 16, isStarted: true),
        ]
        #expect(
            Self.describeTransitions(events) == [
                "accepted me 1/- 0", "leased thief 1/1 5", "started thief 1/1 5", "attempt_failed thief 1/1 6 e",
                "leased thief 1/2 7", "interrupted thief 1/2 8", "changed - 1/- 9", "cancel_requested - 1/- 11",
                "leased thief 1/3 10", "started thief 1/3 10", "failed thief 1/3 12 e", "retried - 2/- 13",
                "cancelled - 2/- 14", "retried - 3/- 15", "leased thief 3/1 16", "started thief 3/1 16",
            ])
    }

    /// An attempt whose owner died succeeds while a second attempt is running. Each attempt is listed once, with its
    /// own node.
    @Test func lateSuccessOfAnInterruptedAttemptIsAttributedToItsNode() {
        let events: [LedgerEvent] = [
            Self.leaseEvent(1, at: 5, isStarted: true),
            .interrupted(Self.id, Sample.token(1), isBlamed: false, at: Self.timestamp(6)),
            .leased(
                Self.id,
                Lease(token: Sample.token(2), holder: Sample.me, at: Self.timestamp(7), isStarted: true)),
            .completed(Self.id, Sample.token(1), result: [], by: Sample.thief.name, at: Self.timestamp(9)),
        ]
        #expect(
            Self.describeTransitions(events) == [
                "accepted me 1/- 0", "leased thief 1/1 5", "started thief 1/1 5", "interrupted thief 1/1 6",
                "leased me 1/2 7", "started me 1/2 7", "interrupted me 1/2 9", "completed thief 1/1 9",
            ])
    }

    @Test func historyKeepsTheNewestEntriesAndCountsTruncatedEntries() {
        var record = TaskRecord(Sample.acceptance(1))
        for attempt in 1...UInt32(Limits.historyEntries + 5) {
            record.apply(Self.leaseEvent(attempt, at: Int64(attempt), isStarted: true))
            record.apply(
                .rescheduled(
                    Self.id, Sample.token(attempt), Sample.failure, due: .zero, at: Self.timestamp(Int64(attempt))))
            record.markPendingIfScheduled()
        }
        #expect(record.history.entries.count == Limits.historyEntries)
        #expect(record.history.truncatedCount == 5)
        #expect(record.history.entries.first?.token?.attempt == 6)
    }

    @Test func longErrorsAreTruncatedAtACharacterBoundary() {
        var failure = Sample.failure
        failure.message = String(repeating: "\u{E9}", count: 2000)
        let short = failure.truncated
        #expect((Limits.historyErrorBytes - 1...Limits.historyErrorBytes).contains(short.message.utf8.count))
        #expect(failure.message.hasPrefix(short.message))
        #expect(Sample.failure.truncated == Sample.failure)
    }

    @Test func historyCountsTowardTheLedgersSize() {
        var state = LedgerState()
        state.apply(.accepted(Sample.acceptance(1)))
        let before = state.usage.cost
        state.apply(Self.leaseEvent(1, at: 1, isStarted: true))
        state.apply(.rescheduled(Self.id, Sample.token(1), Sample.failure, due: .zero, at: Self.timestamp(2)))
        #expect(state.usage.cost > before)
        state.apply(.cancelled(Self.id, at: Self.timestamp(3)))
        state.apply(.evicted(Self.id))
        #expect(state.usage.cost == 0)
    }
}

/// Tests the reported reason why a task is not running.
@Suite struct WaitCauseTests {
    private static func waitCause(_ harness: OwnerHarness, _ id: TaskID) throws -> WaitCause {
        harness.owner.waitCause(of: try #require(harness.task(id)))
    }

    @Test func waitCauseMatchesTheTasksState() throws {
        let harness = OwnerHarness(slots: 1)
        var late = TaskOwnerTests.makeSpec()
        late.delay = 1000
        let ids = try harness.submit(
            TaskOwnerTests.makeSpec(5, retries: 1), TaskOwnerTests.makeSpec(5), TaskOwnerTests.makeSpec(7), late)
        #expect(
            try ids.map { try Self.waitCause(harness, $0) } == [
                .behind(1, isMore: false), .behind(2, isMore: false), .next, .notDue,
            ])
        harness.owner.isPaused = true
        #expect(try Self.waitCause(harness, ids[2]) == .ownerPaused)
        harness.owner.isPaused = false
        let start = try #require(harness.runTurn().starts.first)
        #expect(try Self.waitCause(harness, start.id) == .running)
        harness.reportOutcome(start.attempt, .completed([]))
        #expect(try Self.waitCause(harness, start.id) == .ended)
        let grant = try #require(harness.grantToThief().first)
        #expect(try Self.waitCause(harness, grant.id) == .granted)
        harness.reportOutcome(grant.attempt, .failed(Sample.failure), from: Sample.thief)
        #expect([.retryBackoff, .ended].contains(try Self.waitCause(harness, grant.id)))
        #expect(harness.owner.readyCount == 1)
    }

    @Test func inheritedTaskReportsTheFencingDelay() throws {
        let harness = OwnerHarness()
        harness.stepDown()
        var copy = LedgerCopy(id: Sample.ledger)
        _ = copy.append(.accepted(Sample.acceptance(1)), in: Term(1))
        let end = harness.now + .seconds(2)
        harness.install(view: 2, term: 2, fencedUntil: end, copy: copy)
        #expect(try Self.waitCause(harness, Sample.task(1)) == .fence(until: end))
    }

    @Test func countOfTasksAheadIsCapped() throws {
        let harness = OwnerHarness(maxQueued: 100_000)
        let ahead = Array(repeating: TaskOwnerTests.makeSpec(8), count: Limits.countedAhead + 1)
        _ = try harness.owner.submit(ahead, requestID: 2, at: harness.now, microsecondsSinceEpoch: 1)
        let id = try #require(try harness.submit(TaskOwnerTests.makeSpec(1)).first)
        #expect(try Self.waitCause(harness, id) == .behind(Limits.countedAhead, isMore: true))
    }
}
