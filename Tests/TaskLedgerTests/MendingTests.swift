import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Workflows that are run again, and groups of steps.
@Suite struct MendingTests {
    private typealias Bench = WorkflowTests.Bench

    /// Runs until nothing starts any more.
    ///
    /// - Returns: the refs of steps, and the types of other tasks, in the order in which they ran.
    @discardableResult
    private func run(_ bench: Bench, failing: Set<String> = []) throws -> [String] {
        var ran: [String] = []
        while case let starts = bench.starts().sorted(by: { $0.key < $1.key }), !starts.isEmpty {
            for (name, start) in starts {
                ran.append(name)
                if failing.contains(name) { try bench.fail(start) } else { try bench.complete(start) }
            }
        }
        #expect(bench.node.owner.firstInvariantViolation() == nil)
        return ran
    }

    private func archiveAll(_ bench: Bench) {
        for id in bench.node.copy(of: Sample.ledger)?.state.sortedIDs ?? [] { bench.node.archived(id) }
    }

    private func takeOver(_ bench: Bench) throws {
        let copy = try #require(bench.node.stepDown())
        bench.node.effects = []
        bench.node.install(view: 2, term: 2, copy: copy)
        bench.node.passAll()
    }

    /// - Returns: the decision about steps `g0`, `g1` and so on of the group `g`, and about `sum`, which waits for them.
    @discardableResult
    private func addGroup(
        _ numbers: Range<Int>, to bench: Bench, join: TaskSpec.Join? = TaskSpec.Join(group: "g")
    ) -> ExtensionDecision {
        var specs = (numbers.map { "g\($0)" } + (join == nil ? [] : ["sum"])).map { ref in
            var spec = TaskSpec(type: "t")
            spec.workflow = WorkflowPart(workflow: bench.root, ref: ref, role: .step)
            spec.group = ref == "sum" ? nil : "g"
            return spec
        }
        if let join { specs[specs.count - 1].join = join }
        let ids = bench.node.owner.makeIDs(for: Sample.ledger, count: specs.count, microseconds: 2)
        return bench.node.owner.extendWorkflow(
            bench.root, specs, ids: ids, request: 2, at: bench.node.now, timestamp: Sample.at)
    }

    @Test(arguments: [false, true]) func whatWasUndoneRunsAgainAndIsUndoneAgain(isTakenOver: Bool) throws {
        let plan = WorkflowPlan(callbacks: [.init(.failure, FollowUp(type: "ill"))])
        let steps = [
            ("a", [], false), ("b", ["a"], true), ("c", ["b"], false), ("d", ["c"], false), ("e", ["d"], false),
        ]
        let bench = try Bench(steps, plan: plan)
        #expect(try run(bench, failing: ["d"]) == ["a", "b", "c", "d", "undo-b", "ill"])
        archiveAll(bench)
        #expect(bench.node.carryOut(.retryWithPayloads([]), for: bench.root) == .done)
        if isTakenOver { try takeOver(bench) }
        #expect(try run(bench, failing: ["d"]) == ["b", "c", "d", "undo-b", "ill"])
        #expect(
            bench.node.carryOut(.retryWithPayloads([NewPayload(ref: "a", payload: [0x32])]), for: bench.root)
                == .noSuchFailedStep)
        #expect(
            bench.node.carryOut(.retryWithPayloads([NewPayload(ref: "d", payload: [0x32])]), for: bench.root) == .done)
        #expect(try run(bench) == ["b", "c", "d", "e"])
        #expect(bench.status == .completed && bench.refs["d"].flatMap(bench.node.task)?.spec.payload == [0x32])
        #expect(bench.node.carryOut(.retryWithPayloads([]), for: bench.root) == .completed)
    }

    @Test(arguments: [false, true]) func aPausedWorkflowUndoesNothingUntilItIsCancelled(isCancelled: Bool) throws {
        var plan = WorkflowPlan(stopsOnFailure: false)
        plan.pausesOnFailure = true
        let bench = try Bench([("a", [], true), ("b", ["a"], false), ("c", ["b"], false)], plan: plan)
        #expect(bench.node.carryOut(.retryWithPayloads([]), for: bench.root) == .notEnded)
        #expect(try run(bench, failing: ["b"]) == ["a", "b"] && bench.status == .blocked)
        if isCancelled {
            _ = bench.node.cancel(bench.root)
        } else {
            _ = bench.node.carryOut(.retryWithPayloads([]), for: bench.root)
        }
        #expect(try run(bench) == (isCancelled ? ["undo-a"] : ["b", "c"]))
        #expect(bench.status == (isCancelled ? .cancelled : .completed))
    }

    @Test func aWorkflowThatLacksAStepIsNotMended() throws {
        let bench = try Bench([("a", [], false), ("b", ["a"], false)])
        try run(bench, failing: ["a"])
        archiveAll(bench)
        #expect(bench.node.carryOut(.purge, for: try #require(bench.refs["a"])) == .done)
        #expect(bench.node.carryOut(.retryWithPayloads([]), for: bench.root) == .notRetryable)
    }

    @Test func aFailedWorkflowGoesWhenItsTimeIsOver() throws {
        let bench = try Bench([("a", [], false), ("b", ["a"], false)])
        try run(bench, failing: ["a"])
        archiveAll(bench)
        bench.node.owner.evictExpiredOutcomes(wallClock: Timestamp(milliseconds: 8 * 86_400_000))
        #expect(bench.node.carryOut(.retryWithPayloads([]), for: bench.root) == .unknown)
        #expect(bench.node.owner.firstInvariantViolation() == nil)
    }

    @Test func aJoinBeginsAfterItsGroupAndReadsItsResults() throws {
        let bench = try Bench([("a", [], false)])
        #expect(addGroup(0..<20, to: bench) == .done)
        #expect(addGroup(19..<21, to: bench, join: nil) == .duplicateRef)
        try takeOver(bench)
        var seen = 0
        while case let starts = bench.starts(), starts["sum"] == nil {
            try #require(!starts.isEmpty)
            seen += starts.count
            for start in starts.values { try bench.complete(start) }
        }
        let sum = try #require(bench.node.workflow(bench.root)?.first { $0.spec.join != nil })
        let page = bench.node.owner.pagedParents(of: sum.id, after: nil)
        #expect(seen == 21 && page?.next == nil)
        #expect(page?.parents.map(\.ref) == (0..<20).map { "g\($0)" })
        #expect(page?.parents.allSatisfy { $0.outcome?.result == [0x31] } == true)
    }

    @Test func aJoinThatComesAfterItsGroupBegins() throws {
        let bench = try Bench([("a", [], false)])
        addGroup(0..<1, to: bench, join: nil)
        try bench.complete(bench.starts()["g0"])
        #expect(bench.starts().isEmpty)
        addGroup(0..<0, to: bench)
        #expect(bench.starts().keys.sorted() == ["sum"])
    }

    @Test func aGroupIsCancelledAndMendedInSteps() throws {
        let bench = try Bench([("a", [], false)], tasksPerStep: 16)
        addGroup(0..<40, to: bench)
        let ran = try run(bench, failing: ["g0"])
        let counts = try #require(bench.node.workflow(bench.root)?.first?.groups.first)
        #expect(bench.status == .failed && counts.failed == 1 && counts.cancelled == 41 - ran.count)
        archiveAll(bench)
        #expect(bench.node.carryOut(.retryWithPayloads([]), for: bench.root) == .done)
        let again = try run(bench)
        #expect(Set(again).intersection(ran) == ["g0"] && again.last == "sum" && again.count + ran.count == 43)
        #expect(bench.status == .completed)
    }

    @Test func aJoinWithPatienceBeginsWithWhatIsThere() throws {
        let bench = try Bench([("a", [], false)])
        addGroup(0..<2, to: bench, join: TaskSpec.Join(group: "g", onFailure: .run, timeoutMilliseconds: 1000))
        try bench.complete(bench.starts()["g0"])
        #expect(bench.starts().isEmpty)
        bench.node.now = bench.node.now + .seconds(1)
        bench.node.wake()
        let sum = try #require(bench.starts()["sum"])
        #expect(
            bench.node.owner.pagedParents(of: sum.id, after: nil)?.parents.map(\.outcome?.end) == [.completed, nil])
    }

    @Test func aLostLedgerLeavesItsGroupsPartByPart() throws {
        let bench = try Bench([("a", [], false)])
        addGroup(0..<600, to: bench)
        let done = bench.starts().values
        for start in done { try bench.complete(start) }
        let copy = try #require(bench.node.copy(of: Sample.ledger))
        var successor = try Bench([("other", [], false)])
        successor.node = OwnerBench(slots: 8)
        var bequest = OrphanedCopy()
        var items: [OrphanedCopy.Item] = []
        while !bequest.isDone { items += bequest.nextItems(of: copy, tasks: 1000, at: Sample.at) }
        #expect(items.count > 3)
        for item in items {
            let tail = item.events.map { LedgerEntry(position: copy.last, event: $0) }
            successor.node.owner.adopt(
                tail, into: Sample.ledger, from: (LedgerID(77), Sample.at), at: successor.node.now,
                effects: &successor.node.effects)
            successor.node.collect()
            successor.node.owner.advanceWorkflows(at: successor.node.now, timestamp: Sample.at, microseconds: 3)
        }
        let ran = try run(successor)
        #expect(ran.count + done.count == 602 && ran.last == "sum" && successor.node.status(bench.root) == .completed)
    }
}
