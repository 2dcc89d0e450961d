import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tasks that a client completes, and attempts that end by waiting.
@Suite struct WaitingTests {
    private let node = KeyedSubmissionTests.bench()
    private let value = TaskChange.completeExternally(.value([0x37]), Sample.token(5, term: 0))

    /// What starts so many milliseconds later.
    @discardableResult
    private func starts(after milliseconds: Int64 = 0) -> [Assignment] {
        node.now = node.now + .milliseconds(milliseconds)
        var started: [Assignment] = []
        for _ in 0..<4 {
            node.wake()
            _ = node.owner.takeParentsToPoll(at: node.now, timestamp: Sample.at)
            node.owner.setFreeSlots(4)
            started += node.turn().starts
        }
        #expect(node.owner.firstInvariantViolation() == nil)
        return started
    }

    private func takeOver() throws {
        let copy = try #require(node.stepDown())
        node.effects = []
        node.install(view: 3, term: 2, copy: copy, shards: KeyedSubmissionTests.allShards)
    }

    private func signal(_ number: UInt64, for time: UInt64? = nil) throws -> TaskID {
        let spec = TaskSpec.signal("paid", awaitedFor: time)
        return try node.owner.submit(
            [spec], ids: [Sample.task(number)], isResend: [false], home: Sample.ledger, request: 1, at: node.now)[0]
            .task
    }

    @Test(arguments: [false, true]) func theTimeToAnswerBeginsAtItsTurn(isTakenOver: Bool) throws {
        let before = try node.submit(TaskSpec(type: "t"))[0]
        let dependencies = TaskDependencies(parents: [before])
        let approval = try node.submit(TaskSpec(type: TaskSpec.waitType, expiry: 1000, dependencies: dependencies))[0]
        let start = try #require(starts(after: 5000).first)
        #expect(node.carryOut(value, for: approval) == .dependenciesPending)
        #expect(node.carryOut(value, for: before) == .notExternallyCompletable)
        node.report(start.attempt, .completed([0x31]))
        node.collect()
        _ = node.owner.takeParentsToPoll(at: node.now, timestamp: Sample.at)
        if isTakenOver { try takeOver() }
        #expect(starts().isEmpty && starts(after: 999).isEmpty && node.status(approval) == .blocked)
        starts(after: 1)
        #expect(node.status(approval) == .expired)
    }

    @Test func theFirstValueCountsAndIsThereForLaterWaiters() throws {
        let id = try signal(1, for: 0)
        #expect(try signal(2, for: 3_600_000) == id)
        starts(after: 3_600_000)
        #expect(node.carryOut(value, for: id) == .done)
        starts()
        #expect(node.carryOut(.completeExternally(.value([0x38]), Sample.token(6, term: 0)), for: id) == .ended)
        try takeOver()
        starts(after: Int64(Limits.defaultSignalTTLMilliseconds) - 1)
        #expect(try signal(3) == id && node.task(id)?.result == [0x37])
        starts(after: 1)
        #expect(try signal(4) == Sample.task(4))
    }

    @Test func aPauseUsesNoRetry() throws {
        let id = try node.submit(TaskSpec(type: "t", retry: RetryPolicy(maxRetries: 0)))[0]
        var start = try #require(starts().first)
        for page in UInt8(0x31)...0x33 {
            node.report(start.attempt, .suspended(Suspension(delay: 500, checkpoint: [page])))
            #expect(node.status(id) == .scheduled && starts(after: 499).isEmpty)
            start = try #require(starts(after: 1).first)
            #expect(start.checkpoint == [page] && node.task(id)?.failures == 0)
        }
    }

    @Test(arguments: [false, true]) func itGoesOnWithAllOrAny(isAny: Bool) throws {
        let others = try node.submit(TaskSpec(type: TaskSpec.waitType), TaskSpec(type: TaskSpec.waitType))
        _ = try node.submit(TaskSpec(type: "t"))
        node.report(
            try #require(starts().first).attempt, .suspended(Suspension(delay: 9000, tasks: others, isAny: isAny)))
        try takeOver()
        #expect(starts().isEmpty)
        #expect(node.carryOut(value, for: others[1]) == .done)
        var started = starts()
        #expect(started.count == (isAny ? 1 : 0))
        started += starts(after: 9000)
        #expect(started.map { $0.awaited.map(\.outcome?.result) } == [[nil, [0x37]]])
    }

    @Test(arguments: [0, 1]) func oneRunWaitsForAHundredThings(beyond: UInt64) throws {
        let id = try node.submit(TaskSpec(type: "t"))[0]
        for numbers in [0..<60, 50..<UInt64(Limits.awaited) + beyond] {
            let wait = Suspension(delay: 1, tasks: numbers.map(Sample.task))
            node.report(try #require(starts(after: 1).first).attempt, .suspended(wait))
        }
        #expect(node.status(id) == (beyond == 0 ? .blocked : .failed))
    }

    @Test func whatMayStartOnceCannotWait() throws {
        let id = try node.submit(TaskSpec(type: "t", delivery: .atMostOnce))[0]
        node.report(try #require(starts().first).attempt, .suspended(Suspension(delay: 1)))
        #expect(node.task(id)?.failure?.type == "cannot_wait" && node.status(id) == .failed)
    }

    @Test func aClientEndsAWaitByItsTime() throws {
        let other = try node.submit(TaskSpec(type: TaskSpec.waitType))[0]
        let id = try node.submit(TaskSpec(type: "t"))[0]
        node.report(try #require(starts().first).attempt, .suspended(Suspension(tasks: [other])))
        #expect(node.carryOut(.change(priority: .high, delay: nil), for: id) == .done && starts().isEmpty)
        #expect(node.carryOut(.change(priority: nil, delay: 0), for: id) == .done)
        #expect(starts().map(\.id) == [id])
    }
}
