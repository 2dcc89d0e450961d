import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests that tasks with the same ordering key run one at a time, in the order of their acceptance.
@Suite struct OrderingKeyTests {
    static func makeHarness(_ count: UInt64, delay: UInt64 = 0) throws -> OwnerHarness {
        let harness = KeyedSubmissionTests.makeHarness()
        for number in 1...count {
            _ = try harness.submitKeyed(
                KeyedSubmissionTests.makeSpec(order: "o", delay: number == 1 ? delay : 0), id: Sample.task(100 - number)
            )
        }
        return harness
    }

    private func statuses(_ harness: OwnerHarness, _ count: UInt64) -> [TaskStatus?] {
        (1...count).map { harness.owner.task(Sample.task(100 - $0))?.status }
    }

    @Test func tasksWithOneOrderingKeyRunSequentially() throws {
        let harness = try Self.makeHarness(3)
        #expect(statuses(harness, 3) == [.pending, .blocked, .blocked])
        for number: UInt64 in 1...3 {
            let starts = harness.runTurn().starts
            #expect(starts.map(\.id) == [Sample.task(100 - number)])
            #expect(harness.runTurn().starts.isEmpty)
            harness.reportOutcome(try #require(starts.first).attempt, .completed([]))
            harness.commitPendingEntries()
        }
        #expect(statuses(harness, 3) == [.completed, .completed, .completed])
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    enum Ending: CaseIterable { case failed, cancelled, expired }

    @Test(arguments: Ending.allCases) func nextTaskStartsAfterAFailureCancellationOrExpiry(ending: Ending) throws {
        let harness = KeyedSubmissionTests.makeHarness()
        var first = KeyedSubmissionTests.makeSpec(order: "o")
        if ending == .expired { (first.delay, first.expiry) = (500, 1000) }
        _ = try harness.submitKeyed(first, id: Sample.task(1))
        _ = try harness.submitKeyed(KeyedSubmissionTests.makeSpec(order: "o"), id: Sample.task(2))
        switch ending {
        case .failed:
            harness.reportOutcome(try #require(harness.runTurn().starts.first).attempt, .failed(Sample.finalFailure))
        case .cancelled: _ = harness.cancel(Sample.task(1))
        case .expired:
            harness.now += .seconds(2)
            harness.fireDueTimers()
        }
        harness.commitPendingEntries()
        #expect(harness.owner.task(Sample.task(1))?.status.isFinal == true)
        #expect(harness.runTurn().starts.map(\.id) == [Sample.task(2)])
    }

    @Test func automaticRetryKeepsItsPosition() throws {
        let harness = try Self.makeHarness(2)
        harness.reportOutcome(try #require(harness.runTurn().starts.first).attempt, .failed(Sample.failure))
        harness.commitPendingEntries()
        #expect(statuses(harness, 2) == [.scheduled, .blocked])
        #expect(harness.runTurn().starts.isEmpty)
        harness.now += .seconds(10)
        harness.fireDueTimers()
        #expect(harness.runTurn().starts.map(\.id) == [Sample.task(99)])
    }

    @Test func delayedTaskBlocksLaterTasks() throws {
        let harness = try Self.makeHarness(2, delay: 5000)
        #expect(statuses(harness, 2) == [.scheduled, .blocked])
        #expect(harness.runTurn().starts.isEmpty)
        harness.now += .seconds(6)
        harness.fireDueTimers()
        #expect(harness.runTurn().starts.map(\.id) == [Sample.task(99)])
    }

    /// A replica that is being copied receives tasks both as log entries and as records, in any order.
    @Test func copyBuiltFromEntriesAndRecordsKeepsThePrimarysOrder() throws {
        let entries = (1...3).map { number in
            LedgerEntry(
                position: Sample.position(1, number),
                event: .accepted(Sample.acceptance(number, KeyedSubmissionTests.makeSpec(order: "o"))))
        }
        let primary = LedgerCopyTests.makeCopy(entries)
        var copy = LedgerCopy(id: Sample.ledger, last: Sample.position(1, 2))
        copy.apply(entries[2])
        for number in [2, 1] as [UInt64] { copy.insert(try #require(primary.state[Sample.task(number)])) }
        #expect(primary.state.taskIDs(withOrderingKey: "o") == [1, 2, 3].map { Sample.task($0) })
        #expect(copy.state.taskIDs(withOrderingKey: "o") == primary.state.taskIDs(withOrderingKey: "o"))
        for number in 1...3 as ClosedRange<UInt64> {
            copy.repairOrderingKeyBlocking(of: Sample.task(number))
            #expect(copy.state[Sample.task(number)]?.status == primary.state[Sample.task(number)]?.status)
        }
    }

    @Test func cancelledTaskInTheMiddleIsSkipped() throws {
        let harness = try Self.makeHarness(3)
        _ = harness.cancel(Sample.task(98))
        harness.reportOutcome(try #require(harness.runTurn().starts.first).attempt, .completed([]))
        harness.commitPendingEntries()
        #expect(harness.runTurn().starts.map(\.id) == [Sample.task(97)])
    }

    @Test func manualRetryMovesTheTaskToTheEnd() throws {
        let harness = try Self.makeHarness(2)
        harness.reportOutcome(try #require(harness.runTurn().starts.first).attempt, .failed(Sample.finalFailure))
        harness.commitPendingEntries()
        harness.markOutcomeStored(Sample.task(99))
        #expect(harness.applyChange(.retry, for: Sample.task(99)) == .done)
        #expect(statuses(harness, 2) == [.blocked, .pending])
        #expect(
            harness.owner.waitCause(of: try #require(harness.task(Sample.task(99))))
                == .order(behind: 1))
    }

    /// A full copy preserves the order even though the task IDs descend. A copy made while tasks were finishing still
    /// identifies the first task.
    @Test func orderSurvivesFailoverToAFullCopy() throws {
        let harness = try Self.makeHarness(3)
        harness.stepDown()
        let old = try #require(
            harness.effects.lazy.compactMap { if case .deposed(let copy) = $0 { copy } else { nil } }.first)
        var copy = LedgerCopy(id: old.id, last: old.last, highestTerm: old.highestTerm)
        for id in old.state.sortedIDs { if let record = old.state[id] { copy.insert(record) } }
        var other = KeyedSubmissionTests.makeHarness()
        other.stepDown()
        other.install(view: 3, term: 2, copy: copy, shards: KeyedSubmissionTests.allShards)
        #expect(statuses(other, 3) == [.pending, .blocked, .blocked])

        // The first task finished before its record was copied, and the second task was copied as blocked.
        var late = LedgerCopy(id: old.id, last: old.last, highestTerm: old.highestTerm)
        for number: UInt64 in [97, 98] { if let record = old.state[Sample.task(number)] { late.insert(record) } }
        other = KeyedSubmissionTests.makeHarness()
        other.stepDown()
        other.install(view: 3, term: 2, copy: late, shards: KeyedSubmissionTests.allShards)
        #expect(statuses(other, 3) == [nil, .pending, .blocked])
    }
}
