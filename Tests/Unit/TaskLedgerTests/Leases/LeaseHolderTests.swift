import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests the executor's state machine for leased tasks.
@Suite struct LeaseHolderTests {
    static func makeAssignment(_ task: UInt64, _ attempt: UInt32 = 1, isIsolated: Bool = false) -> Assignment {
        Assignment(
            ledger: Sample.ledger, id: Sample.task(task), token: Sample.token(attempt), spec: TaskSpec(type: "t"),
            isIsolated: isIsolated)
    }

    var holder = LeaseHolder(slots: 2)
    var effects: [LeaseEffect] = []

    mutating func receiveAssignments(_ assignments: [Assignment]) {
        holder.receive(assignments, timestamp: Sample.timestamp, into: &effects)
    }
    mutating func stopAttempt(_ assignment: Assignment) {
        holder.stopAttempt(assignment.attempt, timestamp: Sample.timestamp, into: &effects)
    }
    mutating func finishAttempt(_ assignment: Assignment, _ outcome: AttemptOutcome = .completed([])) {
        holder.finishAttempt(assignment.attempt, outcome: outcome, timestamp: Sample.timestamp, into: &effects)
    }

    @Test mutating func slotsAreFilledInOrderAndOutcomesKeptUntilSettled() {
        let (a, b, c) = (Self.makeAssignment(1), Self.makeAssignment(2), Self.makeAssignment(3))
        receiveAssignments([a, b, c])
        #expect(effects == [.run(a), .run(b)])
        #expect((holder.freeSlots, holder.heldCount, holder.runningCount) == (0, 1, 2))
        finishAttempt(a)
        #expect(effects.dropFirst(2) == [.reportsReady, .run(c)])
        #expect(holder.unsettledReports == [AttemptReport(attempt: a.attempt, outcome: .completed([]))])
        finishAttempt(a)
        #expect(holder.unsettledReports.count == 1)
        receiveAssignments([a])
        #expect(holder.heldCount == 0, "a finished task is not rerun")
        holder.removeSettledReports([a.attempt])
        #expect(holder.unsettledReports.isEmpty)
        finishAttempt(b)
        finishAttempt(c)
        holder.removeSettledReports([b.attempt, c.attempt])
        #expect(holder.isIdle)
    }

    @Test mutating func attemptReportedAsMissingIsNotRunIfItArrivesLate() {
        let (a, later) = (Self.makeAssignment(1, 2), Self.makeAssignment(1, 3))
        let verification = holder.confirmHeldAndRejectMissing([a.attempt])
        #expect(verification.missing == [a.attempt])
        receiveAssignments([a, Self.makeAssignment(1, 1)])
        #expect(effects.isEmpty)
        receiveAssignments([later])
        #expect(effects == [.run(later)])
        let second = holder.confirmHeldAndRejectMissing([later.attempt])
        #expect(second.held == [later.attempt])
    }

    @Test mutating func rejectedTokenDoesNotBlockATaskThatAnotherLedgerHasAdopted() {
        let adopted = Assignment(
            ledger: LedgerID(Sample.ledger.rawValue + 1), id: Sample.task(1), token: Sample.token(1),
            spec: TaskSpec(type: "t"), isIsolated: false)
        _ = holder.confirmHeldAndRejectMissing([Self.makeAssignment(1, 2).attempt])
        receiveAssignments([adopted])
        #expect(effects == [.run(adopted)])
    }

    @Test mutating func stopHandlesQueuedRunningFinishedAndUnknownAttempts() {
        let (a, b, c, d) = (
            Self.makeAssignment(1), Self.makeAssignment(2), Self.makeAssignment(3), Self.makeAssignment(4)
        )
        receiveAssignments([a, b, c])
        effects = []
        stopAttempt(c)
        #expect(holder.unsettledReports == [AttemptReport(attempt: c.attempt, outcome: .stopped)])
        stopAttempt(a)
        #expect(effects == [.reportsReady, .stop(a.attempt)])
        #expect(holder.running[0]?.isStopped == true)
        finishAttempt(b)
        stopAttempt(b)
        #expect(
            holder.unsettledReports.contains(AttemptReport(attempt: b.attempt, outcome: .completed([]))),
            "an earlier success wins")
        // The grant for d is still in flight. The attempt must not run, and its owner must get a report.
        stopAttempt(d)
        #expect(holder.unsettledReports.contains(AttemptReport(attempt: d.attempt, outcome: .stopped)))
        #expect(Set(holder.takeNewReports().map(\.attempt)) == [b.attempt, c.attempt, d.attempt])
        #expect(holder.takeNewReports().isEmpty, "each is reported as new only once")
        holder.removeSettledReports([d.attempt])
        effects = []
        receiveAssignments([d])
        #expect(effects.isEmpty)
    }

    @Test mutating func isolatedTaskWaitsForAllSlotsAndRunsAlone() {
        let (a, poison, b) = (Self.makeAssignment(1), Self.makeAssignment(2, isIsolated: true), Self.makeAssignment(3))
        receiveAssignments([a, poison, b])
        #expect(effects == [.run(a)])
        finishAttempt(a)
        #expect(effects.last == .run(poison))
        #expect(holder.freeSlots == 0)
        finishAttempt(poison)
        #expect(effects.last == .run(b))
    }

    @Test mutating func noAttemptStartsWhileFenced() {
        let (a, b, c) = (Self.makeAssignment(1), Self.makeAssignment(2), Self.makeAssignment(3))
        receiveAssignments([a])
        holder.setFenced(true, timestamp: Sample.timestamp, into: &effects)
        receiveAssignments([b, c])
        finishAttempt(a)
        #expect(effects == [.run(a), .reportsReady], "running tasks continue, and waiting tasks do not start")
        #expect(holder.heldCount == 2)
        holder.setFenced(false, timestamp: Sample.timestamp, into: &effects)
        #expect(effects.dropFirst(2) == [.run(b), .run(c)])
    }

    @Test mutating func drainReleasesUnstartedAssignments() {
        let (a, b, c) = (Self.makeAssignment(1), Self.makeAssignment(2), Self.makeAssignment(3))
        receiveAssignments([a, b, c])
        holder.releaseHeldAssignments(into: &effects)
        #expect(holder.unsettledReports == [AttemptReport(attempt: c.attempt, outcome: .released)])
        #expect(holder.runningCount == 2)
        effects = []
        holder.releaseHeldAssignments(into: &effects)
        #expect(effects.isEmpty)
    }

    @Test mutating func abandonedAttemptKeepsItsSlotAndIsReportedOnce() {
        let a = Self.makeAssignment(1)
        receiveAssignments([a])
        holder.abandonAttempt(a.attempt, reporting: .failed(Sample.failure), into: &effects)
        holder.abandonAttempt(a.attempt, reporting: .stopped, into: &effects)
        #expect(holder.freeSlots == 1)
        finishAttempt(a)
        #expect(holder.freeSlots == 2)
        #expect(holder.unsettledReports == [AttemptReport(attempt: a.attempt, outcome: .failed(Sample.failure))])
    }

    @Test mutating func oldestRejectedTokenIsEvictedAtTheLimit() {
        for number in 0...UInt64(Limits.rejectedTokens) {
            _ = holder.confirmHeldAndRejectMissing([Self.makeAssignment(number).attempt])
        }
        receiveAssignments([Self.makeAssignment(0), Self.makeAssignment(1)])
        #expect(effects == [.run(Self.makeAssignment(0))], "only the oldest block is evicted")
    }
}
