import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// A ledger that is taken over is gone through in steps, and everything may happen in between.
@Suite struct PassageTests {
    /// 10 tasks: a delayed one, one that has ended, urgent ones at the end, and the rest ready.
    private static func taken(perStep count: Int, restsUntil: Instant? = nil) -> OwnerBench {
        var copy = LedgerCopy(id: Sample.ledger)
        for number in 1...10 as ClosedRange<UInt64> {
            var acceptance = Sample.acceptance(number)
            if number == 2 { acceptance.due = Sample.instant(5000) }
            if number == 8 { acceptance.spec.priority = .high }
            if number == 9 { acceptance.spec.priority = .critical }
            _ = copy.append(.accepted(acceptance), in: Term(1))
        }
        _ = copy.append(.cancelled(Sample.task(3), at: Sample.at), in: Term(1))
        let bench = OwnerBench(slots: 1, tasksPerStep: count)
        bench.stepDown()
        bench.effects = []
        bench.install(view: 2, term: 2, restsUntil: restsUntil, copy: copy)
        return bench
    }

    @Test func urgentTasksAreReachedFirst() {
        let bench = Self.taken(perStep: 1)
        var order: [TaskID] = []
        while bench.owner.isRecovering {
            for start in bench.turn().starts {
                order.append(start.id)
                bench.report(start.attempt, .completed([1]))
                bench.owner.setFreeSlots(1)
            }
            #expect(bench.owner.firstInvariantViolation() == nil)
            bench.owner.continueRecoveryScan(at: bench.now)
        }
        #expect(order == [9, 8, 1, 4, 5, 6, 7, 10].map(Sample.task))
    }

    /// Whatever comes first, the step or the event, the end is the same.
    @Test(arguments: 1...10) func whatHappensMeanwhileIsDoneOnce(count: Int) throws {
        let bench = Self.taken(perStep: count)
        #expect(bench.cancel(Sample.task(7)) == .cancelled)
        #expect(bench.carryOut(.change(priority: .critical, delay: nil), for: Sample.task(6)) == .done)
        #expect(bench.carryOut(.change(priority: .low, delay: nil), for: Sample.task(9)) == .done)
        #expect(bench.carryOut(.change(priority: nil, delay: 0), for: Sample.task(2)) == .done)
        #expect(bench.owner.firstInvariantViolation() == nil)
        bench.passAll()
        #expect(bench.owner.firstInvariantViolation() == nil)
        #expect(bench.owner.readyCount == 8)
        bench.collect()
        let ended = bench.effects.compactMap { if case .ended(let record) = $0 { record.id } else { nil } }
        #expect(ended.sorted() == [3, 7].map(Sample.task), "each is told once")
        #expect(bench.owner.unwrittenCount == 2)
    }

    @Test func anEndIsNotToldBeforeItIsReached() throws {
        let bench = Self.taken(perStep: 1)
        let record = try #require(bench.task(Sample.task(3)))
        #expect(record.status == .cancelled && !bench.owner.isVisible(record))
        bench.passAll()
        bench.collect()
        #expect(bench.owner.isVisible(record) == true)
    }

    @Test func aLedgerMayLeaveInBetween() {
        for steps in 0...10 {
            let bench = Self.taken(perStep: 1, restsUntil: steps % 2 == 0 ? nil : Sample.instant(3000))
            for _ in 0..<steps { bench.owner.continueRecoveryScan(at: bench.now) }
            bench.stepDown()
            #expect(
                bench.owner.readyCount == 0 && bench.owner.ready.count == 0 && bench.owner.readyCountByQueue.isEmpty)
            #expect(bench.owner.uncommittedOutcomes.isEmpty)
        }
    }

    /// A million urgent tasks are looked at a second time, among all others: that takes its steps as well.
    @Test func eachStepLooksAtSoManyTasks() {
        var copy = LedgerCopy(id: Sample.ledger)
        for number in 1...100 as ClosedRange<UInt64> {
            var acceptance = Sample.acceptance(number)
            acceptance.spec.priority = .high
            _ = copy.append(.accepted(acceptance), in: Term(1))
        }
        let bench = OwnerBench(slots: 1, tasksPerStep: 10)
        bench.stepDown()
        bench.install(view: 2, term: 2, copy: copy)
        var steps = 1
        while bench.owner.isRecovering {
            bench.owner.continueRecoveryScan(at: bench.now)
            steps += 1
        }
        #expect(bench.owner.readyCount == 100 && steps >= 20)
    }

    /// After its disk hung a node installs many views in one turn of its loop: that turn has to stay a short one.
    @Test func viewsGoThroughNothing() {
        var copy = LedgerCopy(id: Sample.ledger)
        for number in 1...20 as ClosedRange<UInt64> {
            _ = copy.append(.accepted(Sample.acceptance(number)), in: Term(1))
        }
        let bench = OwnerBench(tasksPerStep: 5)
        bench.stepDown()
        for view in 2...9 as ClosedRange<UInt64> { bench.install(view: view, term: 2, copy: copy, isPassed: false) }
        #expect(bench.owner.isRecovering && bench.owner.readyCount == 0)
        bench.owner.continueRecoveryScan(at: bench.now)
        #expect(bench.owner.readyCount == 5)
    }

    /// What ends a task of a workflow has to wait until all of its tasks are known; nothing is gone through at once for it.
    @Test func aTailThatConcernsAWorkflowIsAdoptedLater() {
        var copy = LedgerCopy(id: Sample.ledger)
        let ids = (1...4).map { Sample.task($0) }
        let acceptances = ids.map { id in
            var acceptance = Sample.acceptance(UInt64(ids.firstIndex(of: id) ?? 0) + 1)
            acceptance.spec.workflow = WorkflowPart(
                workflow: ids[0], ref: "\(id)", role: id == ids[0] ? .root(WorkflowPlan()) : .step)
            return acceptance
        }
        _ = copy.append(.acceptedTogether(acceptances), in: Term(1))
        let bench = OwnerBench(slots: 1, tasksPerStep: 1)
        bench.stepDown()
        bench.install(view: 2, term: 2, copy: copy)
        let end = LedgerEvent.completed(
            ids[1], FencingToken(run: 1, term: Term(1), attempt: 1), result: .inline([1]), by: Sample.thief.name,
            at: Sample.at
        )
        let tail = [LedgerEntry(position: Sample.place(1, 9), event: end)]
        bench.adopt(tail)
        #expect(bench.owner.isRecovering && bench.status(ids[1]) == .pending)
        let isAdopted = bench.isAdopted(tail)
        #expect(!isAdopted, "who offers it tries again")
        bench.passAll()
        bench.owner.performMaintenance(
            candidates: [], copies: 1, at: bench.now, isLinked: { _ in true }, into: &bench.effects)
        #expect(bench.status(ids[1]) == .completed)
    }
}
