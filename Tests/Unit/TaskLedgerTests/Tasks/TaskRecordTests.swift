import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests applying every ledger event to a task record in every status.
@Suite struct TaskRecordTests {
    static let id = Sample.task(1)
    static let events: [LedgerEvent] = [
        .accepted(Sample.acceptance(1)), .leased(id, Sample.lease(2)),
        .started(id, Sample.token(1), at: Sample.timestamp),
        .completed(id, Sample.token(1), result: [1], by: Sample.name("x"), at: Sample.timestamp),
        .failed(id, Sample.token(1), Sample.failure, by: nil, at: Sample.timestamp),
        .rescheduled(id, Sample.token(1), Sample.failure, due: Sample.instant(5), at: Sample.timestamp),
        .interrupted(id, Sample.token(1), isBlamed: true, at: Sample.timestamp),
        .cancelRequested(id, at: Sample.timestamp),
        .cancelled(id, at: Sample.timestamp),
        .expired(id, at: Sample.timestamp), .duplicateDiscarded(id), .evicted(id),
        .changed(id, .high, due: Sample.instant(9), at: Sample.timestamp),
        .changed(id, .low, due: nil, at: Sample.timestamp),
        .retried(id, run: 2, enqueuedAt: Sample.instant(8), at: Sample.timestamp),
    ]

    /// Returns a record in the given status, with a first attempt if that status requires one.
    static func makeRecord(_ status: TaskStatus) -> TaskRecord {
        var record = TaskRecord(Sample.acceptance(1, due: status == .scheduled ? Sample.instant(3) : nil))
        switch status {
        case .scheduled, .pending, .blocked: break
        case .processing: record.apply(.leased(id, Sample.lease(1)))
        case .completed: record.apply(events[3])
        case .failed: record.apply(events[4])
        case .cancelled: record.apply(events[8])
        case .expired: record.apply(events[9])
        }
        return record
    }

    /// The status after each event for a scheduled, a pending and a processing task. "=" means that the record is
    /// unchanged.
    static let table: [(event: Int, after: [String])] = [
        (0, ["=", "=", "="]), (1, ["processing", "processing", "processing"]), (2, ["=", "=", "processing"]),
        (3, ["completed", "completed", "completed"]), (4, ["failed", "failed", "failed"]),
        (5, ["=", "=", "scheduled"]),
        (6, ["=", "=", "pending"]), (7, ["scheduled", "pending", "processing"]),
        (8, ["cancelled", "cancelled", "cancelled"]), (9, ["expired", "expired", "expired"]),
        (10, ["scheduled", "pending", "processing"]),
        (11, ["=", "=", "="]), (12, ["scheduled", "scheduled", "="]), (13, ["pending", "pending", "="]),
        (14, ["=", "=", "="]),
    ]

    @Test(arguments: table) func eachEventMovesAnUnfinishedTaskToTheExpectedStatus(event: Int, after: [String]) {
        for (status, expected) in zip([TaskStatus.scheduled, .pending, .processing], after) {
            let before = Self.makeRecord(status)
            var record = before
            record.apply(Self.events[event])
            if expected == "=" {
                #expect(record == before)
            } else {
                #expect(record.status.name == expected)
                #expect(record != before)
            }
            #expect((record.lease != nil) == (record.status == .processing))
            #expect((record.due != nil) == (record.status == .scheduled))
            #expect((record.finishedAt != nil) == record.status.isFinal)
        }
    }

    @Test(arguments: [TaskStatus.completed, .failed, .cancelled, .expired])
    func onlyAManualRetryChangesAFinalStatus(status: TaskStatus) {
        for event in Self.events {
            let before = Self.makeRecord(status)
            var record = before
            record.apply(event)
            if case .duplicateDiscarded = event {
                #expect(record.duplicatesDiscarded == 1)
                #expect(record.status == status)
            } else if case .retried = event {
                #expect(record.status == .pending)
                #expect(record.run == 2)
                #expect(record.attempts == 0 && record.failures == 0 && record.finishedAt == nil)
                #expect(record.enqueuedAt == Sample.instant(8))
                #expect(record.resultToken == FencingToken(run: 2, term: Term(0), attempt: 0))
            } else {
                #expect(record == before)
            }
        }
    }

    @Test func eventsOfAnotherAttemptChangeNothing() {
        let before = Self.makeRecord(.processing)
        let late: [LedgerEvent] = [
            .started(Self.id, Sample.token(9), at: Sample.timestamp),
            .interrupted(Self.id, Sample.token(9), isBlamed: true, at: Sample.timestamp),
            .rescheduled(Self.id, Sample.token(9), Sample.failure, due: .zero, at: Sample.timestamp),
        ]
        for event in late {
            var record = before
            record.apply(event)
            #expect(record == before)
        }
    }

    @Test func attemptsFailuresAndInterruptionsAreCountedSeparately() {
        var record = Self.makeRecord(.pending)
        record.apply(.leased(Self.id, Sample.lease(1)))
        record.apply(.rescheduled(Self.id, Sample.token(1), Sample.failure, due: .zero, at: Sample.timestamp))
        record.markPendingIfScheduled()
        record.apply(.leased(Self.id, Sample.lease(2)))
        record.apply(.interrupted(Self.id, Sample.token(2), isBlamed: false, at: Sample.timestamp))
        record.apply(.leased(Self.id, Sample.lease(3)))
        record.apply(.interrupted(Self.id, Sample.token(3), isBlamed: true, at: Sample.timestamp))
        #expect((record.attempts, record.failures, record.interruptions) == (3, 1, 1))
        #expect(!record.isSuspectedPoison)
    }
}

/// Tests the counters that a ledger maintains as it applies events.
@Suite struct LedgerStateTests {
    @Test func countsTrackEveryEventAndEmptyQueuesAreRemoved() {
        var state = LedgerState()
        state.apply(.accepted(Sample.acceptance(1)))
        state.apply(.accepted(Sample.acceptance(1)))
        state.apply(.accepted(Sample.acceptance(2, due: .zero)))
        #expect(state.usage.unfinishedCount == 2)
        #expect(state.queues.statusCounts["default"] == [1, 0, 1, 0, 0, 0, 0, 0])
        state.markDue(Sample.task(2))
        state.apply(.leased(Sample.task(1), Sample.lease(1)))
        #expect(state.leased == [Sample.task(1)])
        #expect(state.queues.statusCounts["default"] == [0, 0, 1, 1, 0, 0, 0, 0])
        state.apply(
            .completed(Sample.task(1), Sample.token(1), result: [1, 2], by: Sample.name("x"), at: Sample.timestamp))
        #expect(state.leased.isEmpty)
        #expect(state.usage.unfinishedCount == 1)
        state.apply(.evicted(Sample.task(2)))
        #expect(state[Sample.task(2)] != nil, "an unfinished task is not evicted")
        state.apply(.evicted(Sample.task(1)))
        state.apply(.expired(Sample.task(2), at: Sample.timestamp))
        state.apply(.evicted(Sample.task(2)))
        #expect(state.queues.statusCounts.isEmpty)
        #expect(state.usage.cost == 0)
        #expect(state.usage.unfinishedCount == 0)
    }

    @Test func snapshotRecordReplacesTheExistingRecord() {
        var state = LedgerState()
        state.apply(.accepted(Sample.acceptance(1)))
        var record = TaskRecord(Sample.acceptance(1))
        record.apply(.leased(Sample.task(1), Sample.lease(1)))
        state.insert(record)
        #expect(state.queues.statusCounts["default"]?[Int(TaskStatus.pending.rawValue)] == 0)
        #expect(state.leased == [Sample.task(1)])
        #expect(state.usage.unfinishedCount == 1)
    }
}
