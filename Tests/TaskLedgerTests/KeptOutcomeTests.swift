import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// What a workflow still needs stays, and holds up nothing else that may be forgotten.
@Suite struct KeptOutcomeTests {
    /// A workflow whose steps but the last have ended, at a node that looks at two tasks in a step.
    private static func bench(
        isFailing: Bool = false, isArchived: Bool = true
    ) throws -> (bench: WorkflowTests.Bench, last: Assignment) {
        let steps = ["a", "b", "c", "d"].map { ($0, [String](), false) } + [("last", [], false)]
        let bench = try WorkflowTests.Bench(steps, plan: WorkflowPlan(stopsOnFailure: false), tasksPerStep: 2)
        let starts = bench.starts()
        for ref in ["a", "b", "c", "d"] {
            if isFailing { try bench.fail(starts[ref]) } else { try bench.complete(starts[ref]) }
        }
        bench.node.collect()
        for ref in ["a", "b", "c", "d"] where isArchived { bench.node.archived(try #require(bench.refs[ref])) }
        return (bench, try #require(starts["last"]))
    }

    private static func end(_ id: TaskID, _ bench: WorkflowTests.Bench) {
        _ = bench.node.cancel(id)
        bench.node.collect()
    }

    private static func finish(_ bench: WorkflowTests.Bench, _ last: Assignment) throws {
        try bench.complete(last)
        _ = bench.settle()
        #expect(bench.status?.isFinal == true)
        bench.node.archived(try #require(bench.refs["last"]))
        bench.node.archived(bench.root)
    }

    /// A ledger that keeps nothing that the registry has.
    @Test func finishedStepsOfAnOpenWorkflowHoldUpNobody() throws {
        let (bench, last) = try Self.bench()
        let others = try bench.node.submit(TaskOwnerTests.spec(), TaskOwnerTests.spec(), TaskOwnerTests.spec())
        bench.node.install(view: 2, isHome: false)
        for id in others {
            Self.end(id, bench)
            bench.node.archived(id)
            #expect(bench.node.status(id) == nil)
        }
        #expect(bench.status("a") == .completed && bench.status("d") == .completed)
        #expect(bench.node.owner.firstInvariantViolation() == nil)
        try Self.finish(bench, last)
        for _ in 0..<5 { _ = bench.node.isDrained() }
        #expect(bench.node.owner.ledgers[0].primary.state.tasks.isEmpty, "they go when the workflow is stored")
        #expect(bench.node.owner.ledgers[0].retainedSteps.isEmpty)
    }

    /// The registry was emptied: steps that stay for their workflow are written again, too.
    @Test func whatStaysApartIsWrittenAgain() throws {
        let (bench, last) = try Self.bench()
        let before = bench.node.owner.unwrittenCount
        bench.node.owner.rewriteOutcomes()
        #expect(bench.node.owner.unwrittenCount == before + 4)
        #expect(bench.node.owner.firstInvariantViolation() == nil)
        bench.node.collect()
        let told = Set(bench.node.effects.compactMap { if case .ended(let record) = $0 { record.id } else { nil } })
        #expect(told.isSuperset(of: ["a", "b", "c", "d"].compactMap { bench.refs[$0] }))
        for ref in ["a", "b", "c", "d"] { bench.node.archived(try #require(bench.refs[ref])) }
        try Self.finish(bench, last)
        #expect(bench.node.owner.unwrittenCount == 0 && bench.node.owner.firstInvariantViolation() == nil)
    }

    /// The nodes that keep large results have room for some.
    @Test(arguments: [false, true]) func outcomesGoByTheBytesOfTheirFiles(hasRegistry: Bool) throws {
        let bench = OwnerBench(slots: 20, hasRegistry: hasRegistry)
        bench.owner.fileQuota = TaskOwner.FileQuota(count: 100, bytes: 30 << 20)
        let small = try bench.submit(TaskOwnerTests.spec())[0]
        let large = try (0..<5).map { _ in try bench.submit(TaskOwnerTests.spec())[0] }.sorted()
        let holder = StoreHolder(name: Sample.me.name, store: StoreID(1))
        for start in bench.turn().starts {
            let result = DetachedResult(byteCount: 10 << 20, checksum: 7, holders: [holder])
            bench.report(start.attempt, .completed(start.id == small ? [0x31] : .detached(result)))
        }
        bench.collect()
        if hasRegistry {
            _ = bench.isDrained()
            #expect(bench.owner.fileUsage.bytes == 50 << 20, "nobody else has them yet")
            for id in [small] + large { bench.archived(id) }
        }
        #expect(large.map(bench.status) == [nil, nil, .completed, .completed, .completed])
        #expect(bench.status(small) == .completed, "it takes no room there")
        #expect(bench.owner.fileUsage == TaskOwner.FileQuota(count: 3, bytes: 30 << 20))
        #expect(bench.owner.outcomeSummary.evictedEarly == (hasRegistry ? 0 : 2))
        bench.owner.fileQuota.count = 1
        _ = bench.isDrained()
        #expect(bench.owner.fileUsage.count == 1 && bench.owner.firstInvariantViolation() == nil)
    }

    /// Nobody takes outcomes, and they are more than may be kept.
    @Test func stepsThatAreNotWrittenHoldUpNobody() throws {
        let (bench, _) = try Self.bench(isArchived: false)
        var spec = TaskOwnerTests.spec()
        spec.payload = Array(repeating: 0x31, count: Limits.payloadBytes)
        let count = Limits.outcomeBytes / Limits.payloadBytes + 10
        for _ in 0..<count { Self.end(try #require(try bench.node.submit(spec).first), bench) }
        for _ in 0..<count { _ = bench.node.isDrained() }
        #expect(
            bench.node.owner.outcomeSummary.cost <= Limits.outcomeBytes
                && bench.node.owner.outcomeSummary.evictedEarly >= 10)
        #expect(bench.status("a") == .completed && bench.node.owner.firstInvariantViolation() == nil)
    }

    @Test func deadLettersOfAnOpenWorkflowHoldUpNobody() throws {
        let (bench, last) = try Self.bench(isFailing: true)
        let ids = try DeadLetterTests.fail(bench.node, 3)
        // The registry does not take the first of them.
        for id in ids.dropFirst() { bench.node.archived(id) }
        let end = Timestamp(milliseconds: Sample.at.milliseconds + 2 * Limits.deadLetterMilliseconds)
        for _ in 0..<10 { bench.node.owner.evictExcessDeadLetters(wallClock: end) }
        #expect(ids.map(bench.node.status) == [.failed, nil, nil])
        #expect(bench.status("a") == .failed && bench.node.owner.deadLetterSummary.count == 5)
        try Self.finish(bench, last)
        // Until then it could be mended.
        bench.node.owner.evictExpiredOutcomes(wallClock: end)
        for _ in 0..<10 { bench.node.owner.evictExcessDeadLetters(wallClock: end) }
        #expect(bench.status("a") == nil && bench.node.owner.firstInvariantViolation() == nil)
    }
}
