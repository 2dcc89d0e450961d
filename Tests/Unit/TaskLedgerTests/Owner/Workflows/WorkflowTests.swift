import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests how a workflow reacts to the outcomes of its tasks.
struct WorkflowTests {
    /// Runs a workflow on one node without secondaries, so every entry commits in the turn that creates it.
    struct Harness {
        var node: OwnerHarness
        let root: TaskID
        var refs: [String: TaskID] = [:]
        /// The time used to generate task IDs. Tests change it to simulate another process, which generates different
        /// IDs.
        var microseconds: UInt64 = 1

        /// Submits a workflow.
        ///
        /// - Parameter steps: For each step, its ref, the refs of its parents, and whether it has a compensation.
        init(
            _ steps: [(String, [String], Bool)], plan: WorkflowPlan = WorkflowPlan(), needed: UInt16? = nil,
            hasRegistry: Bool = true, tasksPerSlice: Int = Limits.tasksPerSlice, cachesOutcomes: Bool = true
        ) throws {
            node = OwnerHarness(
                slots: 8, hasRegistry: hasRegistry, tasksPerSlice: tasksPerSlice, cachesOutcomes: cachesOutcomes)
            let ids = node.owner.makeTaskIDs(for: Sample.ledger, count: steps.count + 1, microsecondsSinceEpoch: 1)
            root = ids[0]
            var specs = [TaskSpec(type: "workflow", resultTTL: 7 * 86_400_000)]
            specs[0].workflow = WorkflowPart(workflow: root, ref: "", role: .root(plan))
            for (index, step) in steps.enumerated() {
                refs[step.0] = ids[index + 1]
                let parents = step.1.compactMap { refs[$0] }
                var spec = TaskSpec(type: "t", dependencies: TaskDependencies(parents: parents, onFailure: .cancel))
                if parents.isEmpty { spec.dependencies = .none }
                if step.0 == "gather" { spec.dependencies.needed = needed }
                spec.workflow = WorkflowPart(
                    workflow: root, ref: step.0, role: .step,
                    compensation: step.2 ? FollowUp(type: "undo-" + step.0) : nil)
                specs.append(spec)
            }
            _ = try node.owner.submit(specs, ids: ids, requestID: 1, at: node.now, microsecondsSinceEpoch: 1)
        }

        /// Runs enough turns for the workflow to become idle, and returns the assignments that started.
        func runUntilIdle() -> [Assignment] {
            var started: [Assignment] = []
            for _ in 0..<20 {
                _ = node.owner.takeParentsToPoll(at: node.now, timestamp: Sample.timestamp)
                node.owner.advanceWorkflows(
                    at: node.now, timestamp: Sample.timestamp, microsecondsSince1970: microseconds)
                node.owner.setFreeSlots(8)
                started += node.runTurn().starts
            }
            return started
        }

        /// Runs until idle and returns the started assignments, keyed by ref for steps and by task type for other
        /// tasks.
        func startReadySteps() -> [String: Assignment] {
            var all: [String: Assignment] = [:]
            for assignment in runUntilIdle() {
                let part = assignment.spec.workflow
                all[part?.isStep == true ? part?.ref ?? "" : assignment.spec.type] = assignment
            }
            return all
        }

        func complete(_ assignment: Assignment?, result: [UInt8] = [0x31]) throws {
            node.reportOutcome(try #require(assignment).attempt, .completed(.inline(result)))
        }

        func fail(_ assignment: Assignment?) throws {
            node.reportOutcome(try #require(assignment).attempt, .failed(Sample.finalFailure))
        }

        func status(_ ref: String) -> TaskStatus? { refs[ref].flatMap { node.owner.task($0)?.status } }
        var status: TaskStatus? { node.owner.task(root)?.status }
    }

    @Test func stepsRunInOrderAndTheWorkflowCompletes() throws {
        let plan = WorkflowPlan(callbacks: [
            .init(.success, FollowUp(type: "well")), .init(.failure, FollowUp(type: "ill")),
            .init(.always, FollowUp(type: "over")),
        ])
        let harness = try Harness([("a", [], true), ("b", ["a"], true), ("c", ["a", "b"], false)], plan: plan)
        for ref in ["a", "b", "c"] {
            let starts = harness.startReadySteps()
            #expect(Array(starts.keys) == [ref])
            try harness.complete(starts[ref])
        }
        let callbacks = harness.startReadySteps()
        #expect(callbacks.keys.sorted() == ["over", "well"])
        #expect(harness.status == .blocked)
        // Callbacks receive the results of the final steps.
        #expect(callbacks["well"]?.parents == [ParentOutcome(end: .completed, result: [0x31])])
        try harness.complete(callbacks["over"])
        #expect(harness.startReadySteps().isEmpty)
        try harness.complete(callbacks["well"])
        _ = harness.runUntilIdle()
        #expect(harness.status == .completed)
        #expect(harness.node.owner.firstInvariantViolation() == nil)
    }

    /// The steps have a result TTL of one day, and the workflow has a result TTL of one week.
    @Test func stepsAreRetainedAsLongAsTheirWorkflow() throws {
        let plan = WorkflowPlan(callbacks: [.init(.always, FollowUp(type: "over"))])
        let harness = try Harness([("a", [], false)], plan: plan, hasRegistry: false)
        for ref in ["a", "over"] {
            let starts = harness.startReadySteps()
            try harness.complete(starts[ref])
        }
        _ = harness.runUntilIdle()
        for (days, kept) in [(2, 3), (8, 0)] {
            let time = Timestamp(milliseconds: Sample.timestamp.milliseconds + Int64(days) * 86_400_000)
            for _ in 0..<2 { harness.node.owner.evictExpiredOutcomes(wallClock: time) }
            let count = harness.node.owner.inspector.outcomeSummary.count
            #expect(count == kept)
        }
    }

    @Test func completedStepsAreCompensatedInReverseOrder() throws {
        let harness = try Harness([
            ("a", [], true), ("b", ["a"], true), ("x", ["a"], false), ("c", ["b"], true), ("d", ["c"], true),
            ("e", ["d"], true),
        ])
        try harness.complete(harness.startReadySteps()["a"])
        var starts = harness.startReadySteps()
        #expect(starts.keys.sorted() == ["b", "x"])
        try harness.complete(starts["x"])
        try harness.complete(starts["b"], result: [0x32])
        try harness.complete(harness.startReadySteps()["c"])
        try harness.fail(harness.startReadySteps()["d"])
        for ref in ["c", "b", "a"] {
            starts = harness.startReadySteps()
            #expect(Array(starts.keys) == ["undo-" + ref])
            if ref == "b" { #expect(starts["undo-b"]?.parents == [ParentOutcome(end: .completed, result: [0x32])]) }
            #expect(harness.status == .blocked)
            try harness.complete(starts["undo-" + ref])
        }
        #expect(harness.startReadySteps().isEmpty)
        #expect(harness.status == .failed)
        #expect(harness.status("e") == .cancelled)
        let root = try #require(harness.node.task(harness.root))
        #expect(root.failure?.type == "step_failed")
        #expect(root.failedBy == harness.refs["d"])
        // The failed step is a dead letter, but the workflow is not.
        #expect(harness.node.owner.inspector.deadLetterSummary.count == 1)
        #expect(harness.node.owner.firstInvariantViolation() == nil)
    }

    @Test func failedCompensationIsReportedAndDoesNotStopTheOthers() throws {
        let harness = try Harness([("a", [], true), ("b", ["a"], true), ("c", ["b"], false)])
        try harness.complete(harness.startReadySteps()["a"])
        try harness.complete(harness.startReadySteps()["b"])
        try harness.fail(harness.startReadySteps()["c"])
        try harness.fail(harness.startReadySteps()["undo-b"])
        try harness.complete(harness.startReadySteps()["undo-a"])
        _ = harness.runUntilIdle()
        let failure = try #require(harness.node.task(harness.root)?.failure)
        #expect(failure.type == "compensation_failed")
        #expect(failure.message.hasSuffix("not compensated: b"))
    }

    @Test func failureCancelsAllUnstartedStepsOrOnlyItsDependents() throws {
        for stops in [true, false] {
            let harness = try Harness(
                [("a", [], false), ("b", [], false), ("c", ["b"], false), ("d", ["a"], false)],
                plan: WorkflowPlan(stopsOnFailure: stops))
            let starts = harness.startReadySteps()
            #expect(starts.keys.sorted() == ["a", "b"])
            try harness.fail(starts["a"])
            _ = harness.runUntilIdle()
            // Running steps continue.
            #expect(harness.status("b") == .processing)
            #expect(harness.status("d") == .cancelled)
            #expect(harness.status("c") == (stops ? .cancelled : .blocked))
            #expect(harness.status == .blocked)
            try harness.complete(starts["b"])
            let next = harness.startReadySteps()
            if !stops { try harness.complete(next["c"]) }
            _ = harness.runUntilIdle()
            #expect(harness.status == .failed)
        }
    }

    @Test(arguments: [
        (1 as UInt16?, "sff", TaskStatus.completed), (1, "fff", .failed), (2, "ssf", .completed), (2, "sff", .failed),
        (nil, "ssf", .failed), (nil, "sss", .completed),
    ])
    func gatherStepRunsOnlyIfEnoughParentsSucceed(needed: UInt16?, ends: String, status: TaskStatus) throws {
        let harness = try Harness(
            [("a", [], false), ("b", [], false), ("c", [], false), ("gather", ["a", "b", "c"], false)], needed: needed)
        let starts = harness.startReadySteps()
        var gathered: Assignment?
        for (ref, end) in zip(["a", "b", "c"], ends) {
            if end == "s" { try harness.complete(starts[ref]) } else { try harness.fail(starts[ref]) }
            gathered = harness.startReadySteps()["gather"] ?? gathered
        }
        if status == .completed { try harness.complete(gathered) }
        _ = harness.runUntilIdle()
        #expect(harness.status == status)
    }

    @Test func cancelledWorkflowStartsNoMoreStepsAndIsCompensated() throws {
        let harness = try Harness([("a", [], true), ("b", ["a"], true), ("c", ["b"], true)])
        try harness.complete(harness.startReadySteps()["a"])
        let running = harness.startReadySteps()
        let decision = harness.node.owner.cancel(
            harness.root, requestID: 9, timestamp: Sample.timestamp, into: &harness.node.effects)
        #expect(decision == .requested)
        #expect(harness.startReadySteps().isEmpty)
        #expect(harness.status("c") == .cancelled)
        try harness.complete(running["b"])
        try harness.complete(harness.startReadySteps()["undo-b"])
        try harness.complete(harness.startReadySteps()["undo-a"])
        _ = harness.runUntilIdle()
        #expect(harness.status == .cancelled)
    }

    @Test func failoverDoesNotDuplicateCompensations() throws {
        var harness = try Harness([("a", [], true), ("b", ["a"], true), ("c", ["b"], false)])
        try harness.complete(harness.startReadySteps()["a"])
        try harness.complete(harness.startReadySteps()["b"])
        try harness.fail(harness.startReadySteps()["c"])
        try harness.complete(harness.startReadySteps()["undo-b"])
        // Each successor learns from the ledger which compensations already exist.
        var copy = try #require(harness.node.copy(of: Sample.ledger))
        for term in UInt64(2)...4 {
            let other = OwnerHarness(slots: 8)
            other.owner.stepDown(asPrimaryOf: Sample.ledger, into: &other.effects)
            other.install(view: term, term: term, copy: copy)
            harness.node = other
            harness.microseconds = term * 1_000_000
            _ = harness.runUntilIdle()
            copy = try #require(harness.node.copy(of: Sample.ledger))
        }
        let members = try #require(harness.node.workflowRecords(harness.root))
        var compensations: [String] = []
        for member in members {
            if case .compensation? = member.spec.workflow?.role { compensations.append(member.spec.type) }
        }
        #expect(compensations.sorted() == ["undo-a", "undo-b"])
    }

    @Test func compensableStepsGetStrictlyIncreasingFinishTimes() throws {
        let harness = try Harness([("a", [], true), ("b", [], true), ("c", [], true)])
        let starts = harness.startReadySteps()
        for ref in ["c", "a", "b"] { try harness.complete(starts[ref]) }
        let records = ["c", "a", "b"].compactMap { harness.refs[$0] }.compactMap { harness.node.owner.task($0) }
        let ends = records.compactMap(\.finishedAt?.milliseconds)
        #expect(ends == ends.sorted() && Set(ends).count == 3)
    }

    @Test func compensationCreatedByADeposedPrimaryIsNotAdopted() throws {
        let harness = try Harness([("a", [], true)])
        var spec = TaskSpec(type: "undo-a")
        let step = try #require(harness.refs["a"])
        spec.workflow = WorkflowPart(workflow: harness.root, ref: "a", role: .compensation(step))
        let entry = LedgerEntry(position: Sample.position(1, 99), event: .accepted(Sample.acceptance(77, spec)))
        harness.node.owner.adoptDivergedEntries(
            [entry], into: Sample.ledger, at: harness.node.now, effects: &harness.node.effects)
        #expect(harness.node.owner.task(Sample.task(77)) == nil)
    }

    @Test func stepsAreRetainedUntilTheRegistryStoresTheWorkflow() throws {
        let harness = try Harness([("a", [], false)], cachesOutcomes: false)
        let a = try #require(harness.refs["a"])
        try harness.complete(harness.startReadySteps()["a"])
        let ended = try #require(harness.node.task(a))
        _ = harness.runUntilIdle()
        harness.node.owner.markOutcomeStoredInRegistry(of: a, token: ended.resultToken)
        #expect(harness.node.owner.task(a) != nil)
        let root = try #require(harness.node.task(harness.root))
        #expect(root.status == .completed)
        harness.node.owner.markOutcomeStoredInRegistry(of: harness.root, token: root.resultToken)
        _ = harness.runUntilIdle()
        #expect(harness.node.owner.task(a) == nil)
        #expect(harness.node.owner.task(harness.root) == nil)
    }

    @Test func stepsCanBeAddedOnlyWhileAStepIsUnfinished() throws {
        var harness = try Harness([("a", [], true)])
        let running = harness.startReadySteps()
        func makeSpec(_ ref: String) -> TaskSpec {
            var spec = TaskSpec(type: "t")
            spec.workflow = WorkflowPart(workflow: harness.root, ref: ref, role: .step)
            return spec
        }
        func addSteps(_ refs: String...) -> ExtensionDecision {
            let ids = harness.node.owner.makeTaskIDs(for: Sample.ledger, count: refs.count, microsecondsSinceEpoch: 1)
            for (ref, id) in zip(refs, ids) where harness.refs[ref] == nil { harness.refs[ref] = id }
            return harness.node.owner.extendWorkflow(
                harness.root, withSteps: refs.map(makeSpec), ids: ids, requestID: 3, at: harness.node.now,
                timestamp: Sample.timestamp)
        }
        #expect(addSteps("b", "c") == .done)
        #expect(addSteps("d", "b") == .duplicateRef)
        #expect(harness.node.owner.task(try #require(harness.refs["d"])) == nil)
        try harness.complete(running["a"])
        let more = harness.startReadySteps()
        #expect(more.keys.sorted() == ["b", "c"])
        #expect(harness.status == .blocked)
        try harness.complete(more["b"])
        try harness.fail(more["c"])
        let undo = harness.startReadySteps()
        #expect(Array(undo.keys) == ["undo-a"])
        #expect(addSteps("e") == .closed)
        try harness.complete(undo["undo-a"])
        _ = harness.runUntilIdle()
        #expect(harness.status == .failed)
        #expect(addSteps("f") == .closed)
        #expect(
            harness.node.owner.extendWorkflow(
                Sample.task(7), withSteps: [], ids: [], requestID: 4, at: .zero, timestamp: Sample.timestamp)
                == .unknown)
    }

    /// A caller that finds all its steps already present still needs confirmation that they are committed, even if no
    /// more steps can be added.
    @Test func addingNoStepsIsConfirmedEvenAfterTheWorkflowFinishes() throws {
        let harness = try Harness([("a", [], false)])
        let starts = harness.startReadySteps()
        func addNoSteps() -> ExtensionDecision {
            harness.node.owner.extendWorkflow(
                harness.root, withSteps: [], ids: [], requestID: 9, at: harness.node.now, timestamp: Sample.timestamp)
        }
        func isConfirmed() -> Bool {
            harness.node.runTurn().others.contains { if case .accepted(request: 9) = $0 { true } else { false } }
        }
        #expect(addNoSteps() == .done)
        #expect(isConfirmed())
        try harness.complete(starts["a"])
        _ = harness.runUntilIdle()
        #expect(harness.status == .completed)
        #expect(addNoSteps() == .done)
        #expect(isConfirmed())
    }

    /// An empty workflow results from publishing a message that has an idempotency key but no subscribers.
    @Test func emptyWorkflowCompletesImmediately() throws {
        let harness = try Harness([])
        _ = harness.runUntilIdle()
        #expect(harness.status == .completed)
    }

    @Test func unfinishedWorkflowAndItsStepsCannotBeRetried() throws {
        let harness = try Harness([("a", [], false), ("b", [], false)])
        let starts = harness.startReadySteps()
        try harness.fail(starts["a"])
        _ = harness.runUntilIdle()
        let step = try #require(harness.refs["a"])
        for id in [harness.root, step] {
            let decision = harness.node.owner.applyChange(
                .retry, for: id, requestID: 5, at: harness.node.now, timestamp: Sample.timestamp)
            #expect(decision == .inWorkflow)
        }
    }
}
