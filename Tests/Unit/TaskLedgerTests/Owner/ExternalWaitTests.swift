import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests external completion, signals, and attempts that suspend their task.
@Suite struct ExternalWaitTests {
    private let node = KeyedSubmissionTests.makeHarness()
    private let completion = TaskChange.completeExternally(.value([0x37]), Sample.token(5, term: 0))

    /// Advances the clock, runs several turns, and returns the assignments that started.
    @discardableResult
    private func startTasks(after milliseconds: Int64 = 0) -> [Assignment] {
        node.now = node.now + .milliseconds(milliseconds)
        var started: [Assignment] = []
        for _ in 0..<4 {
            node.fireDueTimers()
            _ = node.owner.takeParentsToPoll(at: node.now, timestamp: Sample.timestamp)
            node.owner.setFreeSlots(4)
            started += node.runTurn().starts
        }
        #expect(node.owner.firstInvariantViolation() == nil)
        return started
    }

    private func failOver() throws {
        let copy = try #require(node.stepDown())
        node.effects = []
        node.install(view: 3, term: 2, copy: copy, shards: KeyedSubmissionTests.allShards)
    }

    private func submitSignal(_ number: UInt64, for time: UInt64? = nil) throws -> TaskID {
        let spec = TaskSpec.signalTaskSpec(named: "paid", waitMilliseconds: time)
        return try node.owner.submit(
            [spec], ids: [Sample.task(number)], isResend: [false], homeLedger: Sample.ledger, requestID: 1, at: node.now
        )[0]
        .task
    }

    @Test(arguments: [false, true]) func externalCompletionTimeoutStartsWhenDependenciesFinish(failsOver: Bool) throws {
        let before = try node.submit(TaskSpec(type: "t"))[0]
        let dependencies = TaskDependencies(parents: [before])
        let approval = try node.submit(TaskSpec(type: TaskSpec.waitType, expiry: 1000, dependencies: dependencies))[0]
        let start = try #require(startTasks(after: 5000).first)
        #expect(node.applyChange(completion, for: approval) == .dependenciesPending)
        #expect(node.applyChange(completion, for: before) == .notExternallyCompletable)
        node.reportOutcome(start.attempt, .completed([0x31]))
        node.commitPendingEntries()
        _ = node.owner.takeParentsToPoll(at: node.now, timestamp: Sample.timestamp)
        if failsOver { try failOver() }
        #expect(startTasks().isEmpty && startTasks(after: 999).isEmpty && node.status(approval) == .blocked)
        startTasks(after: 1)
        #expect(node.status(approval) == .expired)
    }

    @Test func firstSignalValueWinsAndIsKeptForLaterWaiters() throws {
        let id = try submitSignal(1, for: 0)
        #expect(try submitSignal(2, for: 3_600_000) == id)
        startTasks(after: 3_600_000)
        #expect(node.applyChange(completion, for: id) == .done)
        startTasks()
        #expect(node.applyChange(.completeExternally(.value([0x38]), Sample.token(6, term: 0)), for: id) == .ended)
        try failOver()
        startTasks(after: Int64(Limits.defaultSignalTTLMilliseconds) - 1)
        #expect(try submitSignal(3) == id && node.task(id)?.result == [0x37])
        startTasks(after: 1)
        #expect(try submitSignal(4) == Sample.task(4))
    }

    @Test func suspensionDoesNotConsumeARetry() throws {
        let id = try node.submit(TaskSpec(type: "t", retry: RetryPolicy(maxRetries: 0)))[0]
        var start = try #require(startTasks().first)
        for page in UInt8(0x31)...0x33 {
            node.reportOutcome(start.attempt, .suspended(Suspension(delay: 500, checkpoint: [page])))
            #expect(node.status(id) == .scheduled && startTasks(after: 499).isEmpty)
            start = try #require(startTasks(after: 1).first)
            #expect(start.checkpoint == [page] && node.task(id)?.failures == 0)
        }
    }

    @Test(arguments: [false, true]) func suspendedTaskResumesOnAllOrAnyAwaitedTasksOrItsTimeout(isAny: Bool) throws {
        let others = try node.submit(TaskSpec(type: TaskSpec.waitType), TaskSpec(type: TaskSpec.waitType))
        _ = try node.submit(TaskSpec(type: "t"))
        node.reportOutcome(
            try #require(startTasks().first).attempt, .suspended(Suspension(delay: 9000, tasks: others, isAny: isAny)))
        try failOver()
        #expect(startTasks().isEmpty)
        #expect(node.applyChange(completion, for: others[1]) == .done)
        var started = startTasks()
        #expect(started.count == (isAny ? 1 : 0))
        started += startTasks(after: 9000)
        #expect(started.map { $0.awaited.map(\.outcome?.result) } == [[nil, [0x37]]])
    }

    @Test(arguments: [0, 1]) func taskFailsIfOneRunAwaitsTooManyTasks(beyond: UInt64) throws {
        let id = try node.submit(TaskSpec(type: "t"))[0]
        for numbers in [0..<60, 50..<UInt64(Limits.awaited) + beyond] {
            let wait = Suspension(delay: 1, tasks: numbers.map(Sample.task))
            node.reportOutcome(try #require(startTasks(after: 1).first).attempt, .suspended(wait))
        }
        #expect(node.status(id) == (beyond == 0 ? .blocked : .failed))
    }

    @Test func atMostOnceTaskFailsIfItSuspends() throws {
        let id = try node.submit(TaskSpec(type: "t", delivery: .atMostOnce))[0]
        node.reportOutcome(try #require(startTasks().first).attempt, .suspended(Suspension(delay: 1)))
        #expect(node.task(id)?.failure?.type == "cannot_wait" && node.status(id) == .failed)
    }

    @Test func settingAZeroDelayResumesASuspendedTask() throws {
        let other = try node.submit(TaskSpec(type: TaskSpec.waitType))[0]
        let id = try node.submit(TaskSpec(type: "t"))[0]
        node.reportOutcome(try #require(startTasks().first).attempt, .suspended(Suspension(tasks: [other])))
        #expect(node.applyChange(.change(priority: .high, delay: nil), for: id) == .done && startTasks().isEmpty)
        #expect(node.applyChange(.change(priority: nil, delay: 0), for: id) == .done)
        #expect(startTasks().map(\.id) == [id])
    }
}
