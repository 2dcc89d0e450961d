import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests how other ledgers adopt the tasks in a replica of a ledger that no longer exists.
@Suite struct OrphanedCopyTests {
    private static let lostLedger = LedgerID(77)
    private static let origin = (ledger: lostLedger, timestamp: Sample.timestamp)

    /// Returns a copy with a pending task, a delayed task, an at-most-once task, and one task in each final status.
    private static func makeCopyWithMixedTasks() -> LedgerCopy {
        var copy = LedgerCopy(id: lostLedger)
        func appendToCopy(_ event: LedgerEvent) { _ = copy.append(event, in: Term(3)) }
        for number in 1...7 as ClosedRange<UInt64> {
            var acceptance = Sample.acceptance(number)
            if number == 2 { acceptance.due = Sample.instant(90_000) }
            if number == 3 { acceptance.spec.delivery = .atMostOnce }
            appendToCopy(.accepted(acceptance))
        }
        let token = FencingToken(run: 1, term: Term(3), attempt: 1)
        let failure = TaskFailure(type: "t", message: "m", isRetryable: false)
        for number in 4...5 as ClosedRange<UInt64> {
            appendToCopy(
                .leased(
                    Sample.task(number),
                    Lease(token: token, holder: Sample.thief, at: Sample.timestamp, isStarted: true)))
        }
        appendToCopy(
            .completed(Sample.task(4), token, result: .inline([7]), by: Sample.thief.name, at: Sample.timestamp))
        appendToCopy(.failed(Sample.task(5), token, failure, by: Sample.thief.name, at: Sample.timestamp))
        appendToCopy(.cancelled(Sample.task(6), at: Sample.timestamp))
        appendToCopy(.expired(Sample.task(7), at: Sample.timestamp))
        return copy
    }

    private static func adoptionBatches(of copy: LedgerCopy, tasks limit: Int) -> [[LedgerEntry]] {
        var orphan = OrphanedCopy()
        var tails: [[LedgerEntry]] = []
        while !orphan.isDone {
            let items = orphan.nextItemsToOffer(
                from: copy, scanningAtMost: limit, within: .unlimited, at: Sample.timestamp)
            #expect(items.count <= limit)
            if !items.isEmpty {
                tails.append(items.flatMap(\.events).map { LedgerEntry(position: copy.last, event: $0) })
            }
        }
        return tails
    }

    @Test(arguments: [1, 3, 100]) func everyTaskIsAdoptedOnceWithItsStatus(perSlice: Int) {
        let harness = OwnerHarness()
        for _ in 0..<2 {
            for tail in Self.adoptionBatches(of: Self.makeCopyWithMixedTasks(), tasks: perSlice) {
                harness.owner.adoptDivergedEntries(
                    tail, into: Sample.ledger, orphanOrigin: Self.origin, at: harness.now, effects: &harness.effects)
                harness.commitPendingEntries()
            }
        }
        let statuses = (1...7).map { harness.status(Sample.task($0)) }
        #expect(statuses == [.pending, .scheduled, .failed, .completed, .failed, .cancelled, .expired])
        #expect(harness.owner.task(Sample.task(3))?.failure?.type == "interrupted", "the task may have started since")
        #expect(harness.owner.task(Sample.task(4))?.result == .inline([7]))
        #expect(harness.owner.unfinishedCount == 2 && harness.owner.firstInvariantViolation() == nil)
    }

    /// A second replica of the lost ledger may appear long after a shard has moved. The shard's new home knows only the
    /// key bindings that moved with the shard.
    @Test func taskIsNotAdoptedTwiceAfterItsShardMoves() throws {
        var copy = LedgerCopy(id: Self.lostLedger)
        for number in 1...40 as ClosedRange<UInt64> {
            var acceptance = Sample.acceptance(number)
            if number % 4 == 1 { acceptance.spec.orderingKey = "lane \(number)" }
            if number % 4 > 1 {
                acceptance.spec.idempotency = TaskSpec.Idempotency(
                    key: "key \(number)", body: BodyDigest(high: 1, low: number), window: 1000)
            }
            _ = copy.append(.accepted(acceptance), in: Term(1))
        }
        let tails = Self.adoptionBatches(of: copy, tasks: 100)
        let first = OwnerHarness()
        first.install(view: 2, shards: KeyedSubmissionTests.allShards)
        for tail in tails {
            first.owner.adoptDivergedEntries(
                tail, into: Sample.ledger, orphanOrigin: Self.origin, at: first.now, effects: &first.effects)
        }
        #expect(first.owner.unfinishedCount == 40)
        let keys = try #require(first.copy(of: Sample.ledger)).state.keys
        for record in copy.state.tasks {
            let shard = OrphanedCopy.adoptingShard(for: record.id, spec: record.spec)
            let second = OwnerHarness()
            second.install(view: 2, shards: KeyedSubmissionTests.allShards)
            let moved = keys.allBindings(of: shard).filter { $0.name != record.spec.keyName }
            second.owner.adoptDivergedEntries(
                [LedgerEntry(position: copy.last, event: .keysBound(moved))]
                    + tails.flatMap(\.self).filter { $0.event.task == record.id },
                into: Sample.ledger, orphanOrigin: Self.origin, at: second.now, effects: &second.effects)
            #expect(second.owner.unfinishedCount == 0, "\(record.id) is adopted twice")
            // The ledger that adopted the task is lost too, so the task must be adopted again.
            second.owner.adoptDivergedEntries(
                tails.flatMap(\.self).filter { $0.event.task == record.id }, into: Sample.ledger,
                orphanOrigin: (Sample.ledger, Sample.timestamp), at: second.now, effects: &second.effects)
            #expect(second.owner.unfinishedCount == 1, "\(record.id) is lost")
        }
    }

    /// The ledger recovered these tasks earlier, and has since given up their shards and had a forced failover. Any other
    /// ledger would duplicate the task that it still holds.
    @Test func ledgerTakesBackForeignTasksFromItsOwnOutdatedReplica() {
        var copy = LedgerCopy(id: Sample.ledger)
        var keyed = Sample.acceptance(2)
        keyed.spec.orderingKey = "key"
        for acceptance in [Sample.acceptance(1), keyed] { _ = copy.append(.accepted(acceptance), in: Term(1)) }
        let tails = Self.adoptionBatches(of: copy, tasks: 1)
        let harness = OwnerHarness()
        harness.owner.adoptDivergedEntries(
            tails[0], into: Sample.ledger, orphanOrigin: Self.origin, at: harness.now, effects: &harness.effects)
        #expect(harness.owner.unfinishedCount == 1 && keyed.id.ledgerTag != TaskID.tag(of: Sample.ledger))
        harness.owner.adoptDivergedEntries(
            tails.flatMap(\.self), into: Sample.ledger, orphanOrigin: (Sample.ledger, Sample.timestamp), requestID: 1,
            at: harness.now, effects: &harness.effects)
        #expect(harness.owner.unfinishedCount == 2)
    }

    /// A primary was forced while the other replicas were offline. By the time they return, it has already evicted a
    /// newer task.
    @Test func tasksMissedByAForcedFailoverAreAdoptedOnce() throws {
        func taskID(createdAt milliseconds: UInt64) -> TaskID {
            TaskID(high: milliseconds << 16 | 0x7000, low: 1 << 63 | UInt64(TaskID.tag(of: Sample.ledger)) << 42)
        }
        func acceptedEvent(_ id: TaskID) -> LedgerEvent {
            .accepted(Acceptance(id: id, spec: TaskSpec(type: "t"), enqueuedAt: .zero, due: nil, expires: nil))
        }
        let (evicted, known, missed, later) = (
            taskID(createdAt: 1), taskID(createdAt: 2), taskID(createdAt: 5), taskID(createdAt: 9)
        )
        let tail = [evicted, missed].map { LedgerEntry(position: Sample.position(1, 9), event: acceptedEvent($0)) }
        func offerTail(to harness: OwnerHarness) {
            harness.owner.adoptDivergedEntries(
                tail, into: Sample.ledger, orphanOrigin: (Sample.ledger, Sample.timestamp), at: harness.now,
                effects: &harness.effects)
        }
        var copy = LedgerCopy(id: Sample.ledger)
        _ = copy.append(acceptedEvent(known), in: Term(1))
        let harness = OwnerHarness()
        harness.stepDown()
        harness.install(view: 20_000, term: 20_000, copy: copy)
        // Simulates a restart from a snapshot, which records only the newest evicted ID.
        let deposed = harness.stepDown()
        copy = try #require(deposed)
        copy.recordEvictions(upTo: later)
        harness.install(view: 20_001, term: 20_001, copy: copy)
        offerTail(to: harness)
        #expect(harness.status(missed) == .pending && harness.status(known) == .pending)
        #expect(harness.status(evicted) == nil)

        // Another replica offers the same task after the task has run and been evicted.
        let last = harness.stepDown()
        let keys = try #require(last).state.keys
        var bare = LedgerCopy(id: Sample.ledger, last: Sample.position(20_001, 50), highestTerm: Term(20_001))
        for shard in KeyedSubmissionTests.allShards {
            bare.bindKeys(keys.allBindings(of: shard))
        }
        bare.recordEvictions(upTo: later)
        harness.install(view: 20_002, term: 20_002, copy: bare)
        offerTail(to: harness)
        #expect(harness.owner.unfinishedCount == 0, "the task would run twice")
    }

    private static func keyedSpec(_ key: String) -> TaskSpec { KeyedSubmissionTests.makeSpec(key: key) }

    private static func makeWorkflow(_ root: UInt64, key: String) -> [Acceptance] {
        (0..<3 as Range<UInt64>).map { offset in
            var acceptance = Sample.acceptance(root + offset, offset == 0 ? keyedSpec(key) : TaskSpec(type: "t"))
            acceptance.spec.workflow = WorkflowPart(
                workflow: Sample.task(root), ref: "\(offset)", role: offset == 0 ? .root(WorkflowPlan()) : .step)
            return acceptance
        }
    }

    @Test func logLinesDoNotDisplaceTheResultOfAnAtMostOnceStep() {
        var tasks = (1...402 as ClosedRange<UInt64>).map { Sample.acceptance($0, TaskSpec(type: "t")) }
        for index in tasks.indices {
            tasks[index].spec.workflow = WorkflowPart(
                workflow: Sample.task(1), ref: "\(index)", role: index == 0 ? .root(WorkflowPlan()) : .step)
        }
        tasks[401].spec.delivery = .atMostOnce
        let bytes = [UInt8](repeating: 0x31, count: Limits.attemptLogBytes)
        let failure = TaskFailure(type: "e", message: "", isRetryable: false, logs: bytes)
        let success = LedgerEvent.completed(
            tasks[401].id, Sample.token(1), result: .inline(bytes), by: Sample.replica("b").name, at: Sample.timestamp)
        let failures = tasks[1...400].map {
            LedgerEvent.failed($0.id, Sample.token(1), failure, by: nil, at: Sample.timestamp)
        }
        var copy = LedgerCopy(id: Sample.ledger)
        for event in [.acceptedTogether(tasks)] + failures + [success] {
            copy.apply(LedgerEntry(position: LogPosition(term: .first, sequence: copy.last.sequence + 1), event: event))
        }
        #expect(Self.adoptionBatches(of: copy, tasks: 1000).joined().contains { $0.event == success })
    }

    /// The client got an error and may have retried, so the key may already be bound to another task.
    @Test(arguments: [1, 100]) func uncommittedTaskWithAnIdempotencyKeyIsNotOffered(perSlice: Int) throws {
        let harness = KeyedSubmissionTests.makeHarness()
        _ = try harness.submitKeyed(Self.keyedSpec("a"), id: Sample.task(1))
        harness.commitPendingEntries()
        harness.install(view: 3, secondaries: [Sample.replica("b")], shards: KeyedSubmissionTests.allShards)
        _ = try harness.submitKeyed(Self.keyedSpec("b"), id: Sample.task(2))
        let acceptances = Self.makeWorkflow(10, key: "c")
        _ = try harness.owner.submit(
            acceptances.map(\.spec), ids: acceptances.map(\.id), isResend: [false, false, false],
            homeLedger: Sample.ledger,
            requestID: 1, at: harness.now)
        let others = try harness.submit(TaskSpec(type: "t"))
        let other = try #require(others.first)
        let deposedCopy = harness.stepDown()
        let copy = try #require(deposedCopy)
        #expect(copy.state.tasks.count == 6)
        func offeredTaskIDs(_ copy: LedgerCopy) -> Set<TaskID> {
            Set(Self.adoptionBatches(of: copy, tasks: perSlice).flatMap(\.self).compactMap(\.event.task))
        }
        #expect(offeredTaskIDs(copy) == [Sample.task(1), other])
        // A later primary that continued this log may have confirmed the tasks to their clients.
        var followed = copy
        let position = LogPosition(term: copy.last.term.next, sequence: copy.last.sequence + 1)
        followed.apply(LedgerEntry(position: position, event: .accepted(Sample.acceptance(30))))
        let all = [Sample.task(1), Sample.task(2), Sample.task(10), other]
        #expect(offeredTaskIDs(followed) == Set(all + [Sample.task(30)]))
        // A restarted process does not know which entries were committed.
        var recovered = LedgerCopy(id: copy.id)
        for entry in copy.recentEntries { recovered.apply(entry) }
        #expect(offeredTaskIDs(recovered) == Set(all))
    }

    /// An idempotency key must run only one task. A client that looks up the other task sees that it was replaced.
    @Test(arguments: [true, false]) func taskWhoseKeyIsBoundToAnotherTaskIsAdoptedAsReplaced(isOfThisLedger: Bool)
        throws
    {
        // `LedgerID(1 << 20)` has the same ledger tag as the sample task IDs.
        let ledger = isOfThisLedger ? LedgerID(1 << 20) : Sample.ledger
        var copy = LedgerCopy(id: Self.lostLedger)
        for (number, key) in [(1, "a"), (2, "b"), (3, "c")] as [(UInt64, String)] {
            _ = copy.append(.accepted(Sample.acceptance(number, Self.keyedSpec(key))), in: Term(1))
        }
        let firing = TaskSpec(type: "t").makeSpec(
            forFiring: Firing(schedule: "nightly", version: 3, time: Timestamp(milliseconds: 1000)),
            delayMilliseconds: 0)
        _ = copy.append(.accepted(Sample.acceptance(5, firing)), in: Term(1))
        _ = copy.append(.acceptedTogether(Self.makeWorkflow(10, key: "d")), in: Term(1))
        let token = FencingToken(run: 1, term: Term(1), attempt: 1)
        _ = copy.append(
            .completed(Sample.task(2), token, result: .inline([7]), by: Sample.thief.name, at: Sample.timestamp),
            in: Term(1))

        let harness = OwnerHarness()
        harness.stepDown()
        let role = LedgerRole(
            ledger: ledger, term: Term(2), secondaries: [], isHome: true, shards: KeyedSubmissionTests.allShards)
        _ = harness.owner.install(
            viewNumber: 2, roles: [role], members: [Sample.me], at: harness.now, timestamp: Sample.timestamp,
            takeReplica: { LedgerCopy(id: $0) }, into: &harness.effects)
        for (number, key) in [(21, "a"), (22, "b"), (24, "d")] as [(UInt64, String)] {
            _ = try harness.owner.submit(
                [Self.keyedSpec(key)], ids: [Sample.task(number)], isResend: [false], homeLedger: ledger, requestID: 1,
                at: harness.now
            )
        }
        _ = try harness.owner.fireSchedule(
            taskSpec: firing, taskID: Sample.task(25), overlapPolicy: .queue, homeLedger: ledger, requestID: 1,
            at: harness.now,
            timestamp: Sample.timestamp,
            into: &harness.effects)
        for tail in Self.adoptionBatches(of: copy, tasks: 100) {
            harness.owner.adoptDivergedEntries(
                tail, into: ledger, orphanOrigin: Self.origin, at: harness.now, effects: &harness.effects)
        }
        #expect(
            harness.status(Sample.task(25)) == .pending && harness.status(Sample.task(5)) == nil,
            "no client received an acknowledgment")
        let failure = try #require(harness.task(Sample.task(1))?.failure)
        #expect(failure.type == "replaced" && failure.message.contains("\(Sample.task(21))"))
        #expect(
            harness.owner.task(Sample.task(2))?.result == .inline([7]),
            "the task has finished, and a client may request its outcome")
        #expect(harness.status(Sample.task(3)) == .pending, "there is no other one")
        harness.owner.advanceWorkflows(at: harness.now, timestamp: Sample.timestamp, microsecondsSince1970: 1)
        #expect(harness.status(Sample.task(11)) == .cancelled && harness.status(Sample.task(12)) == .cancelled)
        let again = try harness.owner.submit(
            ["a", "b", "c", "d"].map(Self.keyedSpec), ids: (31...34).map { Sample.task($0) },
            isResend: [false, false, false, false], homeLedger: ledger, requestID: 1, at: harness.now)
        #expect(again == [21, 22, 3, 24].map { .repeated(Sample.task($0)) })
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    /// The earlier binding had already expired when the lost ledger accepted its task.
    @Test func expiredKeyBindingDoesNotConflictWithAnAdoptedTask() throws {
        let harness = KeyedSubmissionTests.makeHarness()
        _ = try harness.submitKeyed(KeyedSubmissionTests.makeSpec(key: "a", window: 1000), id: Sample.task(1))
        harness.now += .seconds(5)
        var copy = LedgerCopy(id: Self.lostLedger)
        let acceptance = Acceptance(id: Sample.task(2), spec: Self.keyedSpec("a"), at: harness.now)
        _ = copy.append(.accepted(acceptance), in: Term(1))
        for tail in Self.adoptionBatches(of: copy, tasks: 100) {
            harness.owner.adoptDivergedEntries(
                tail, into: Sample.ledger, orphanOrigin: Self.origin, at: harness.now, effects: &harness.effects)
        }
        #expect(harness.status(Sample.task(2)) == .pending)
        #expect(try harness.submitKeyed(Self.keyedSpec("a"), id: Sample.task(3)) == [.repeated(Sample.task(2))])
    }

    /// If the count were reset, a poison task could crash as many nodes again.
    @Test func adoptedTaskKeepsItsInterruptionCount() {
        var copy = LedgerCopy(id: Self.lostLedger)
        _ = copy.append(.accepted(Sample.acceptance(1)), in: Term(1))
        for attempt in 1...4 as ClosedRange<UInt32> {
            let token = FencingToken(run: 1, term: Term(1), attempt: attempt)
            _ = copy.append(
                .leased(
                    Sample.task(1), Lease(token: token, holder: Sample.thief, at: Sample.timestamp, isStarted: true)),
                in: Term(1))
            guard attempt < 4 else { break }
            _ = copy.append(.interrupted(Sample.task(1), token, isBlamed: true, at: Sample.timestamp), in: Term(1))
        }
        let harness = OwnerHarness()
        for tail in Self.adoptionBatches(of: copy, tasks: 9) {
            harness.owner.adoptDivergedEntries(
                tail, into: Sample.ledger, orphanOrigin: Self.origin, at: harness.now, effects: &harness.effects)
        }
        let task = harness.owner.task(Sample.task(1))
        #expect(task?.status == .pending && task?.interruptions == 4 && task?.isSuspectedPoison == true)
    }

    /// If the workflow were adopted before the step's outcome, the step would start a second time.
    @Test func atMostOnceStepIsAdoptedTogetherWithItsOutcome() {
        var copy = LedgerCopy(id: Self.lostLedger)
        let acceptances = (0..<120 as Range<UInt64>).map { offset in
            var acceptance = Sample.acceptance(10 + offset)
            acceptance.spec.delivery = offset == 1 ? .atLeastOnce : .atMostOnce
            acceptance.spec.workflow = WorkflowPart(
                workflow: Sample.task(10), ref: "\(offset)", role: offset == 0 ? .root(WorkflowPlan()) : .step)
            return acceptance
        }
        _ = copy.append(.acceptedTogether(acceptances), in: Term(1))
        let token = FencingToken(run: 1, term: Term(1), attempt: 1)
        let result = TaskResult.inline(.init(repeating: 1, count: Limits.inlineResultBytes))
        for acceptance in acceptances.dropFirst() {
            _ = copy.append(
                .completed(acceptance.id, token, result: result, by: Sample.thief.name, at: Sample.timestamp),
                in: Term(1))
        }
        var orphan = OrphanedCopy()
        var items: [OrphanedCopy.Item] = []
        while !orphan.isDone {
            items += orphan.nextItemsToOffer(from: copy, scanningAtMost: 500, within: .unlimited, at: Sample.timestamp)
        }
        #expect(
            items.map(\.events.count) == [119, 1], "the workflow with its 118 outcomes, and one standalone outcome")
        #expect(items[0].events.reduce(0) { $0 + $1.cost } < Limits.frameBytes * 3 / 4)
        let harness = OwnerHarness()
        let tail = items[0].events.map { LedgerEntry(position: copy.last, event: $0) }
        harness.owner.adoptDivergedEntries(
            tail, into: Sample.ledger, orphanOrigin: Self.origin, at: harness.now, effects: &harness.effects)
        #expect(harness.status(Sample.task(11)) == .pending)
        #expect((12..<130 as Range<UInt64>).allSatisfy { harness.status(Sample.task($0))?.isFinal == true })
        #expect(harness.status(Sample.task(12)) == .completed)
    }

    @Test func onlyUnfinishedWorkflowsAreAdopted() {
        var copy = LedgerCopy(id: Self.lostLedger)
        func appendToCopy(_ root: UInt64) {
            let acceptances = (0..<3 as Range<UInt64>).map { offset in
                var acceptance = Sample.acceptance(root + offset)
                acceptance.spec.workflow = WorkflowPart(
                    workflow: Sample.task(root), ref: "\(offset)", role: offset == 0 ? .root(WorkflowPlan()) : .step)
                return acceptance
            }
            _ = copy.append(.acceptedTogether(acceptances), in: Term(1))
        }
        appendToCopy(10)
        appendToCopy(20)
        let token = FencingToken(run: 1, term: Term(1), attempt: 1)
        _ = copy.append(
            .completed(Sample.task(11), token, result: .inline([1]), by: Sample.thief.name, at: Sample.timestamp),
            in: Term(1))
        _ = copy.append(.workflowEnded(Sample.task(20), .completed, nil, at: Sample.timestamp), in: Term(1))
        let harness = OwnerHarness()
        for tail in Self.adoptionBatches(of: copy, tasks: 2) {
            harness.owner.adoptDivergedEntries(
                tail, into: Sample.ledger, orphanOrigin: Self.origin, at: harness.now, effects: &harness.effects)
        }
        #expect([10, 11, 12].map { harness.status(Sample.task($0)) } == [.blocked, .completed, .pending])
        #expect([20, 21, 22].allSatisfy { harness.status(Sample.task($0)) == nil })
    }

    @Test(arguments: [false, true]) func adoptionDoesNotDuplicateAWebhookDelivery(isDelivered: Bool) throws {
        let before = OwnerHarness(slots: 8)
        let id = try #require(try before.submit(WebhookTests.makeSpec()).first)
        before.reportOutcome(try #require(WebhookTests.runTurn(before).first).attempt, .completed(.inline([49])))
        WebhookTests.runTurn(before)
        let delivery = try #require(WebhookTests.runTurn(before).first)
        if isDelivered { before.reportOutcome(delivery.attempt, .completed(.inline([49]))) }
        let copy = try #require(before.copy(of: Sample.ledger))
        let harness = OwnerHarness(slots: 8)
        let tails = Self.adoptionBatches(of: copy, tasks: 1)
        #expect(tails.count == 1, "the callback delivery moves with its task")
        for tail in tails {
            harness.owner.adoptDivergedEntries(
                tail, into: Sample.ledger, orphanOrigin: Self.origin, at: harness.now, effects: &harness.effects)
        }
        let starts = (WebhookTests.runTurn(harness) + WebhookTests.runTurn(harness)).map(\.attempt.id)
        #expect(starts == (isDelivered ? [] : [delivery.attempt.id]))
        #expect(WebhookTests.deliveries(harness).map(\.id) == [delivery.attempt.id])
        #expect(harness.owner.task(id)?.hasCallbackDelivery == true && harness.owner.firstInvariantViolation() == nil)
    }

    /// A node must not receive a task that it has no handler for, and tasks that no node serves must not block other
    /// tasks.
    @Test func tasksAreAssignedOnlyToNodesThatServeTheirType() throws {
        var settings = TaskOwner.Settings(slots: 2)
        settings.taskTypes = ["a"]
        let harness = OwnerHarness()
        harness.owner = TaskOwner(me: Sample.me, settings: settings, seed: 1)
        harness.install()
        for type in ["c", "b", "a", "b", "c", "a"] { _ = try harness.submit(TaskSpec(type: type)) }
        #expect(harness.owner.readyCount == 6 && harness.owner.ownReadyCount == 2)
        let own = harness.runTurn().starts.map(\.spec.type)
        #expect(own == ["a", "a"])
        let starts = harness.runTurn().starts
        #expect(starts.isEmpty && harness.owner.ownReadyCount == 0)
        func grantedTypes(_ types: Set<String>) -> [String] {
            _ = harness.owner.grantTasks(
                to: Sample.thief, thiefSlotCount: 64, maxTasks: 10, minimumPriority: .low, maxBytes: 1 << 20,
                at: harness.now,
                timestamp: Sample.timestamp, types: NameSet(types))
            harness.commitPendingEntries()
            defer { harness.effects = [] }
            return harness.effects.flatMap { effect -> [String] in
                if case .grant(let assignments, _) = effect { assignments.map(\.spec.type) } else { [] }
            }
        }
        #expect(grantedTypes(["a"]).isEmpty)
        #expect(grantedTypes(["a", "b"]) == ["b", "b"])
        #expect(harness.owner.readyCount == 2)
        #expect(grantedTypes(["c"]) == ["c", "c"])
        #expect(harness.owner.readyCount == 0 && harness.owner.firstInvariantViolation() == nil)
    }
}
