import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests manual retries of workflows, and groups of workflow steps.
@Suite struct WorkflowRetryAndGroupTests {
    private typealias Harness = WorkflowTests.Harness

    /// Runs tasks until no more tasks start. Tasks named in `failing` fail, and all others complete.
    ///
    /// - Returns: The refs of the steps and the types of other tasks, in the order in which they ran.
    @discardableResult
    private func runUntilIdle(_ harness: Harness, failing: Set<String> = []) throws -> [String] {
        var ran: [String] = []
        while case let starts = harness.startReadySteps().sorted(by: { $0.key < $1.key }), !starts.isEmpty {
            for (name, start) in starts {
                ran.append(name)
                if failing.contains(name) { try harness.fail(start) } else { try harness.complete(start) }
            }
        }
        #expect(harness.node.owner.firstInvariantViolation() == nil)
        return ran
    }

    private func markAllOutcomesStored(_ harness: Harness) {
        for id in harness.node.copy(of: Sample.ledger)?.state.sortedIDs ?? [] { harness.node.markOutcomeStored(id) }
    }

    private func failOver(_ harness: Harness) throws {
        let copy = try #require(harness.node.stepDown())
        harness.node.effects = []
        harness.node.install(view: 2, term: 2, copy: copy)
        harness.node.finishRecoveryScan()
    }

    /// Adds the steps `g0`, `g1`, ... to the group `g` and, unless `join` is nil, a step `sum` that waits for the
    /// group.
    @discardableResult
    private func addGroup(
        _ numbers: Range<Int>, to harness: Harness, join: TaskSpec.Join? = TaskSpec.Join(group: "g")
    ) -> ExtensionDecision {
        var specs = (numbers.map { "g\($0)" } + (join == nil ? [] : ["sum"])).map { ref in
            var spec = TaskSpec(type: "t")
            spec.workflow = WorkflowPart(workflow: harness.root, ref: ref, role: .step)
            spec.group = ref == "sum" ? nil : "g"
            return spec
        }
        if let join { specs[specs.count - 1].join = join }
        let ids = harness.node.owner.makeTaskIDs(for: Sample.ledger, count: specs.count, microsecondsSinceEpoch: 2)
        return harness.node.owner.extendWorkflow(
            harness.root, withSteps: specs, ids: ids, requestID: 2, at: harness.node.now, timestamp: Sample.timestamp)
    }

    @Test(arguments: [false, true]) func workflowRetryRerunsCompensatedSteps(failsOver: Bool) throws {
        let plan = WorkflowPlan(callbacks: [.init(.failure, FollowUp(type: "ill"))])
        let steps = [
            ("a", [], false), ("b", ["a"], true), ("c", ["b"], false), ("d", ["c"], false), ("e", ["d"], false),
        ]
        let harness = try Harness(steps, plan: plan)
        #expect(try runUntilIdle(harness, failing: ["d"]) == ["a", "b", "c", "d", "undo-b", "ill"])
        markAllOutcomesStored(harness)
        #expect(harness.node.applyChange(.retryWithPayloads([]), for: harness.root) == .done)
        if failsOver { try failOver(harness) }
        #expect(try runUntilIdle(harness, failing: ["d"]) == ["b", "c", "d", "undo-b", "ill"])
        #expect(
            harness.node.applyChange(.retryWithPayloads([NewPayload(ref: "a", payload: [0x32])]), for: harness.root)
                == .noSuchFailedStep)
        #expect(
            harness.node.applyChange(.retryWithPayloads([NewPayload(ref: "d", payload: [0x32])]), for: harness.root)
                == .done)
        #expect(try runUntilIdle(harness) == ["b", "c", "d", "e"])
        #expect(harness.status == .completed && harness.refs["d"].flatMap(harness.node.task)?.spec.payload == [0x32])
        #expect(harness.node.applyChange(.retryWithPayloads([]), for: harness.root) == .completed)
    }

    @Test(arguments: [false, true]) func pausedWorkflowCompensatesOnlyWhenCancelled(isCancelled: Bool) throws {
        var plan = WorkflowPlan(stopsOnFailure: false)
        plan.pausesOnFailure = true
        let harness = try Harness([("a", [], true), ("b", ["a"], false), ("c", ["b"], false)], plan: plan)
        #expect(harness.node.applyChange(.retryWithPayloads([]), for: harness.root) == .notEnded)
        #expect(try runUntilIdle(harness, failing: ["b"]) == ["a", "b"] && harness.status == .blocked)
        if isCancelled {
            _ = harness.node.cancel(harness.root)
        } else {
            _ = harness.node.applyChange(.retryWithPayloads([]), for: harness.root)
        }
        #expect(try runUntilIdle(harness) == (isCancelled ? ["undo-a"] : ["b", "c"]))
        #expect(harness.status == (isCancelled ? .cancelled : .completed))
    }

    @Test func workflowWithAPurgedStepCannotBeRetried() throws {
        let harness = try Harness([("a", [], false), ("b", ["a"], false)])
        try runUntilIdle(harness, failing: ["a"])
        markAllOutcomesStored(harness)
        #expect(harness.node.applyChange(.purge, for: try #require(harness.refs["a"])) == .done)
        #expect(harness.node.applyChange(.retryWithPayloads([]), for: harness.root) == .notRetryable)
    }

    @Test func failedWorkflowIsEvictedAfterItsResultTTL() throws {
        let harness = try Harness([("a", [], false), ("b", ["a"], false)])
        try runUntilIdle(harness, failing: ["a"])
        markAllOutcomesStored(harness)
        harness.node.owner.evictExpiredOutcomes(wallClock: Timestamp(milliseconds: 8 * 86_400_000))
        #expect(harness.node.applyChange(.retryWithPayloads([]), for: harness.root) == .unknown)
        #expect(harness.node.owner.firstInvariantViolation() == nil)
    }

    @Test func joinStartsAfterItsGroupAndReceivesItsResults() throws {
        let harness = try Harness([("a", [], false)])
        #expect(addGroup(0..<20, to: harness) == .done)
        #expect(addGroup(19..<21, to: harness, join: nil) == .duplicateRef)
        try failOver(harness)
        var seen = 0
        while case let starts = harness.startReadySteps(), starts["sum"] == nil {
            try #require(!starts.isEmpty)
            seen += starts.count
            for start in starts.values { try harness.complete(start) }
        }
        let sum = try #require(harness.node.workflowRecords(harness.root)?.first { $0.spec.join != nil })
        let page = harness.node.owner.parentPage(of: sum.id, after: nil)
        #expect(seen == 21 && page?.next == nil)
        #expect(page?.parents.map(\.ref) == (0..<20).map { "g\($0)" })
        #expect(page?.parents.allSatisfy { $0.outcome?.result == [0x31] } == true)
    }

    @Test func joinAddedAfterItsGroupFinishedStartsImmediately() throws {
        let harness = try Harness([("a", [], false)])
        addGroup(0..<1, to: harness, join: nil)
        try harness.complete(harness.startReadySteps()["g0"])
        #expect(harness.startReadySteps().isEmpty)
        addGroup(0..<0, to: harness)
        #expect(harness.startReadySteps().keys.sorted() == ["sum"])
    }

    @Test func groupIsCancelledAndRetriedIncrementally() throws {
        let harness = try Harness([("a", [], false)], tasksPerSlice: 16)
        addGroup(0..<40, to: harness)
        let ran = try runUntilIdle(harness, failing: ["g0"])
        let counts = try #require(harness.node.workflowRecords(harness.root)?.first?.groups.first)
        #expect(harness.status == .failed && counts.failed == 1 && counts.cancelled == 41 - ran.count)
        markAllOutcomesStored(harness)
        #expect(harness.node.applyChange(.retryWithPayloads([]), for: harness.root) == .done)
        let again = try runUntilIdle(harness)
        #expect(Set(again).intersection(ran) == ["g0"] && again.last == "sum" && again.count + ran.count == 43)
        #expect(harness.status == .completed)
    }

    @Test func joinStartsWithPartialResultsAfterItsTimeout() throws {
        let harness = try Harness([("a", [], false)])
        addGroup(0..<2, to: harness, join: TaskSpec.Join(group: "g", onFailure: .run, timeoutMilliseconds: 1000))
        try harness.complete(harness.startReadySteps()["g0"])
        #expect(harness.startReadySteps().isEmpty)
        harness.node.now = harness.node.now + .seconds(1)
        harness.node.fireDueTimers()
        let sum = try #require(harness.startReadySteps()["sum"])
        #expect(
            harness.node.owner.parentPage(of: sum.id, after: nil)?.parents.map(\.outcome?.end) == [.completed, nil])
    }

    @Test func largeGroupOfALostLedgerIsAdoptedInBatches() throws {
        let harness = try Harness([("a", [], false)])
        addGroup(0..<600, to: harness)
        let done = harness.startReadySteps().values
        for start in done { try harness.complete(start) }
        let copy = try #require(harness.node.copy(of: Sample.ledger))
        var successor = try Harness([("other", [], false)])
        successor.node = OwnerHarness(slots: 8)
        var orphan = OrphanedCopy()
        var items: [OrphanedCopy.Item] = []
        while !orphan.isDone {
            items += orphan.nextItemsToOffer(from: copy, scanningAtMost: 1000, at: Sample.timestamp)
        }
        #expect(items.count > 3)
        for item in items {
            let tail = item.events.map { LedgerEntry(position: copy.last, event: $0) }
            successor.node.owner.adoptDivergedEntries(
                tail, into: Sample.ledger, orphanOrigin: (LedgerID(77), Sample.timestamp), at: successor.node.now,
                effects: &successor.node.effects)
            successor.node.commitPendingEntries()
            successor.node.owner.advanceWorkflows(
                at: successor.node.now, timestamp: Sample.timestamp, microsecondsSince1970: 3)
        }
        let ran = try runUntilIdle(successor)
        #expect(ran.count + done.count == 602 && ran.last == "sum" && successor.node.status(harness.root) == .completed)
    }
}
