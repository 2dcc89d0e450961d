import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// What a copy of a ledger that is none any more leaves to others.
@Suite struct BequestTests {
    private static let other = LedgerID(77)
    private static let origin = (ledger: other, timestamp: Sample.at)

    /// A pending task, a delayed one, one that may start once, and one of each end.
    private static func copy() -> LedgerCopy {
        var copy = LedgerCopy(id: other)
        func add(_ event: LedgerEvent) { _ = copy.append(event, in: Term(3)) }
        for number in 1...7 as ClosedRange<UInt64> {
            var acceptance = Sample.acceptance(number)
            if number == 2 { acceptance.due = Sample.instant(90_000) }
            if number == 3 { acceptance.spec.delivery = .atMostOnce }
            add(.accepted(acceptance))
        }
        let token = FencingToken(run: 1, term: Term(3), attempt: 1)
        let failure = TaskFailure(type: "t", message: "m", isRetryable: false)
        for number in 4...5 as ClosedRange<UInt64> {
            add(.leased(Sample.task(number), Lease(token: token, holder: Sample.thief, at: Sample.at, isStarted: true)))
        }
        add(.completed(Sample.task(4), token, result: .inline([7]), by: Sample.thief.name, at: Sample.at))
        add(.failed(Sample.task(5), token, failure, by: Sample.thief.name, at: Sample.at))
        add(.cancelled(Sample.task(6), at: Sample.at))
        add(.expired(Sample.task(7), at: Sample.at))
        return copy
    }

    private static func tails(of copy: LedgerCopy, tasks limit: Int) -> [[LedgerEntry]] {
        var bequest = OrphanedCopy()
        var tails: [[LedgerEntry]] = []
        while !bequest.isDone {
            let items = bequest.nextItems(of: copy, tasks: limit, within: .unlimited, at: Sample.at)
            #expect(items.count <= limit)
            if !items.isEmpty {
                tails.append(items.flatMap(\.events).map { LedgerEntry(position: copy.last, event: $0) })
            }
        }
        return tails
    }

    @Test(arguments: [1, 3, 100]) func allOfItIsAdoptedOnceAsItWas(perStep: Int) {
        let bench = OwnerBench()
        for _ in 0..<2 {
            for tail in Self.tails(of: Self.copy(), tasks: perStep) {
                bench.owner.adopt(tail, into: Sample.ledger, from: Self.origin, at: bench.now, effects: &bench.effects)
                bench.collect()
            }
        }
        let statuses = (1...7).map { bench.status(Sample.task($0)) }
        #expect(statuses == [.pending, .scheduled, .failed, .completed, .failed, .cancelled, .expired])
        #expect(bench.owner.task(Sample.task(3))?.failure?.type == "interrupted", "it may have started since")
        #expect(bench.owner.task(Sample.task(4))?.result == .inline([7]))
        #expect(bench.owner.unfinishedCount == 2 && bench.owner.firstInvariantViolation() == nil)
    }

    /// A second copy of the lost ledger may come long after the shard has another home, which knows only what came with the shard.
    @Test func aTaskIsKnownWhereverItsKeyHasGone() throws {
        var copy = LedgerCopy(id: Self.other)
        for number in 1...40 as ClosedRange<UInt64> {
            var acceptance = Sample.acceptance(number)
            if number % 4 == 1 { acceptance.spec.orderingKey = "lane \(number)" }
            if number % 4 > 1 {
                acceptance.spec.idempotency = TaskSpec.Idempotency(
                    key: "key \(number)", body: BodyDigest(high: 1, low: number), window: 1000)
            }
            _ = copy.append(.accepted(acceptance), in: Term(1))
        }
        let tails = Self.tails(of: copy, tasks: 100)
        let first = OwnerBench()
        first.install(view: 2, shards: KeyedSubmissionTests.allShards)
        for tail in tails {
            first.owner.adopt(tail, into: Sample.ledger, from: Self.origin, at: first.now, effects: &first.effects)
        }
        #expect(first.owner.unfinishedCount == 40)
        let keys = try #require(first.copy(of: Sample.ledger)).state.keys
        for record in copy.state.tasks {
            let shard = OrphanedCopy.shard(of: record.id, record.spec)
            let second = OwnerBench()
            second.install(view: 2, shards: KeyedSubmissionTests.allShards)
            let moved = keys.all(of: shard).filter { $0.name != record.spec.keyName }
            second.owner.adopt(
                [LedgerEntry(position: copy.last, event: .keysBound(moved))]
                    + tails.flatMap(\.self).filter { $0.event.task == record.id },
                into: Sample.ledger, from: Self.origin, at: second.now, effects: &second.effects)
            #expect(second.owner.unfinishedCount == 0, "\(record.id) is taken in twice")
            // The ledger that had it is lost as well.
            second.owner.adopt(
                tails.flatMap(\.self).filter { $0.event.task == record.id }, into: Sample.ledger,
                from: (Sample.ledger, Sample.at), at: second.now, effects: &second.effects)
            #expect(second.owner.unfinishedCount == 1, "\(record.id) is lost")
        }
    }

    /// A primary took over by force while the others were away. It has forgotten a later task by the time they come back.
    @Test func whatATakeoverByForceHasMissedIsTakenInOnce() throws {
        func task(at milliseconds: UInt64) -> TaskID {
            TaskID(high: milliseconds << 16 | 0x7000, low: 1 << 63 | UInt64(TaskID.tag(of: Sample.ledger)) << 42)
        }
        func accepted(_ id: TaskID) -> LedgerEvent {
            .accepted(Acceptance(id: id, spec: TaskSpec(type: "t"), enqueuedAt: .zero, due: nil, expires: nil))
        }
        let (forgotten, known, missed, later) = (task(at: 1), task(at: 2), task(at: 5), task(at: 9))
        let tail = [forgotten, missed].map { LedgerEntry(position: Sample.place(1, 9), event: accepted($0)) }
        func offer(to bench: OwnerBench) {
            bench.owner.adopt(
                tail, into: Sample.ledger, from: (Sample.ledger, Sample.at), at: bench.now, effects: &bench.effects)
        }
        var copy = LedgerCopy(id: Sample.ledger)
        _ = copy.append(accepted(known), in: Term(1))
        let bench = OwnerBench()
        bench.stepDown()
        bench.install(view: 20_000, term: 20_000, copy: copy)
        // A restart from a snapshot, which has only the newest id of what is forgotten.
        let deposed = bench.stepDown()
        copy = try #require(deposed)
        copy.recordEvictions(upTo: later)
        bench.install(view: 20_001, term: 20_001, copy: copy)
        offer(to: bench)
        #expect(bench.status(missed) == .pending && bench.status(known) == .pending)
        #expect(bench.status(forgotten) == nil)

        // Another copy has it as well, and comes when it has run and is forgotten.
        let last = bench.stepDown()
        let keys = try #require(last).state.keys
        var bare = LedgerCopy(id: Sample.ledger, last: Sample.place(20_001, 50), highestTerm: Term(20_001))
        for shard in KeyedSubmissionTests.allShards {
            bare.bind(keys.all(of: shard))
        }
        bare.recordEvictions(upTo: later)
        bench.install(view: 20_002, term: 20_002, copy: bare)
        offer(to: bench)
        #expect(bench.owner.unfinishedCount == 0, "it would run twice")
    }

    private static func keyed(_ key: String) -> TaskSpec { KeyedSubmissionTests.spec(key: key) }

    private static func workflow(_ root: UInt64, key: String) -> [Acceptance] {
        (0..<3 as Range<UInt64>).map { offset in
            var acceptance = Sample.acceptance(root + offset, offset == 0 ? keyed(key) : TaskSpec(type: "t"))
            acceptance.spec.workflow = WorkflowPart(
                workflow: Sample.task(root), ref: "\(offset)", role: offset == 0 ? .root(WorkflowPlan()) : .step)
            return acceptance
        }
    }

    /// Its client was told to ask again, and may have another task under the key by now.
    @Test(arguments: [1, 100]) func aTaskWithAKeyThatWasNeverCommittedStaysBehind(perStep: Int) throws {
        let bench = KeyedSubmissionTests.bench()
        _ = try bench.submitKeyed(Self.keyed("a"), id: Sample.task(1))
        bench.collect()
        bench.install(view: 3, backups: [Sample.replica("b")], shards: KeyedSubmissionTests.allShards)
        _ = try bench.submitKeyed(Self.keyed("b"), id: Sample.task(2))
        let acceptances = Self.workflow(10, key: "c")
        _ = try bench.owner.submit(
            acceptances.map(\.spec), ids: acceptances.map(\.id), isResend: [false, false, false], home: Sample.ledger,
            request: 1, at: bench.now)
        let others = try bench.submit(TaskSpec(type: "t"))
        let other = try #require(others.first)
        let remains = bench.stepDown()
        let copy = try #require(remains)
        #expect(copy.state.tasks.count == 6)
        func offered(_ copy: LedgerCopy) -> Set<TaskID> {
            Set(Self.tails(of: copy, tasks: perStep).flatMap(\.self).compactMap(\.event.task))
        }
        #expect(offered(copy) == [Sample.task(1), other])
        // A later primary that goes on from there may have told.
        var followed = copy
        let place = LogPosition(term: copy.last.term.next, sequence: copy.last.sequence + 1)
        followed.apply(LedgerEntry(position: place, event: .accepted(Sample.acceptance(30))))
        let all = [Sample.task(1), Sample.task(2), Sample.task(10), other]
        #expect(offered(followed) == Set(all + [Sample.task(30)]))
        // A process that has started since does not know what was committed.
        var recovered = LedgerCopy(id: copy.id)
        for entry in copy.recentEntries { recovered.apply(entry) }
        #expect(offered(recovered) == Set(all))
    }

    /// One request makes one task, and whoever asks for the other one hears of it.
    @Test(arguments: [true, false]) func aTaskWhoseKeyStandsForAnotherIsThereAndDoesNotRun(isOfThisLedger: Bool) throws
    {
        // The tag of which is that of the sample tasks.
        let ledger = isOfThisLedger ? LedgerID(1 << 20) : Sample.ledger
        var copy = LedgerCopy(id: Self.other)
        for (number, key) in [(1, "a"), (2, "b"), (3, "c")] as [(UInt64, String)] {
            _ = copy.append(.accepted(Sample.acceptance(number, Self.keyed(key))), in: Term(1))
        }
        let firing = TaskSpec(type: "t").task(
            of: Firing(schedule: "nightly", version: 3, time: Timestamp(milliseconds: 1000)), delay: 0)
        _ = copy.append(.accepted(Sample.acceptance(5, firing)), in: Term(1))
        _ = copy.append(.acceptedTogether(Self.workflow(10, key: "d")), in: Term(1))
        let token = FencingToken(run: 1, term: Term(1), attempt: 1)
        _ = copy.append(
            .completed(Sample.task(2), token, result: .inline([7]), by: Sample.thief.name, at: Sample.at), in: Term(1))

        let bench = OwnerBench()
        bench.stepDown()
        let role = LedgerRole(
            ledger: ledger, term: Term(2), backups: [], isHome: true, shards: KeyedSubmissionTests.allShards)
        _ = bench.owner.install(
            viewNumber: 2, roles: [role], members: [Sample.me], at: bench.now, timestamp: Sample.at,
            copies: { LedgerCopy(id: $0) }, into: &bench.effects)
        for (number, key) in [(21, "a"), (22, "b"), (24, "d")] as [(UInt64, String)] {
            _ = try bench.owner.submit(
                [Self.keyed(key)], ids: [Sample.task(number)], isResend: [false], home: ledger, request: 1,
                at: bench.now
            )
        }
        _ = try bench.owner.fire(
            firing, id: Sample.task(25), overlap: .queue, home: ledger, request: 1, at: bench.now, timestamp: Sample.at,
            into: &bench.effects)
        for tail in Self.tails(of: copy, tasks: 100) {
            bench.owner.adopt(tail, into: ledger, from: Self.origin, at: bench.now, effects: &bench.effects)
        }
        #expect(bench.status(Sample.task(25)) == .pending && bench.status(Sample.task(5)) == nil, "nobody was told")
        let failure = try #require(bench.task(Sample.task(1))?.failure)
        #expect(failure.type == "replaced" && failure.message.contains("\(Sample.task(21))"))
        #expect(bench.owner.task(Sample.task(2))?.result == .inline([7]), "it has ended, and somebody may ask how")
        #expect(bench.status(Sample.task(3)) == .pending, "there is no other one")
        bench.owner.advanceWorkflows(at: bench.now, timestamp: Sample.at, microseconds: 1)
        #expect(bench.status(Sample.task(11)) == .cancelled && bench.status(Sample.task(12)) == .cancelled)
        let again = try bench.owner.submit(
            ["a", "b", "c", "d"].map(Self.keyed), ids: (31...34).map { Sample.task($0) },
            isResend: [false, false, false, false], home: ledger, request: 1, at: bench.now)
        #expect(again == [21, 22, 3, 24].map { .repeated(Sample.task($0)) })
        #expect(bench.owner.firstInvariantViolation() == nil)
    }

    /// The key was free again when the lost ledger accepted its task.
    @Test func anEarlierTaskUnderTheKeyIsNoOtherOne() throws {
        let bench = KeyedSubmissionTests.bench()
        _ = try bench.submitKeyed(KeyedSubmissionTests.spec(key: "a", window: 1000), id: Sample.task(1))
        bench.now += .seconds(5)
        var copy = LedgerCopy(id: Self.other)
        let acceptance = Acceptance(id: Sample.task(2), spec: Self.keyed("a"), at: bench.now)
        _ = copy.append(.accepted(acceptance), in: Term(1))
        for tail in Self.tails(of: copy, tasks: 100) {
            bench.owner.adopt(tail, into: Sample.ledger, from: Self.origin, at: bench.now, effects: &bench.effects)
        }
        #expect(bench.status(Sample.task(2)) == .pending)
        #expect(try bench.submitKeyed(Self.keyed("a"), id: Sample.task(3)) == [.repeated(Sample.task(2))])
    }

    /// It would take as many nodes down again.
    @Test func nodesThatWereLostWithATaskAreRemembered() {
        var copy = LedgerCopy(id: Self.other)
        _ = copy.append(.accepted(Sample.acceptance(1)), in: Term(1))
        for attempt in 1...4 as ClosedRange<UInt32> {
            let token = FencingToken(run: 1, term: Term(1), attempt: attempt)
            _ = copy.append(
                .leased(Sample.task(1), Lease(token: token, holder: Sample.thief, at: Sample.at, isStarted: true)),
                in: Term(1))
            guard attempt < 4 else { break }
            _ = copy.append(.interrupted(Sample.task(1), token, isBlamed: true, at: Sample.at), in: Term(1))
        }
        let bench = OwnerBench()
        for tail in Self.tails(of: copy, tasks: 9) {
            bench.owner.adopt(tail, into: Sample.ledger, from: Self.origin, at: bench.now, effects: &bench.effects)
        }
        let task = bench.owner.task(Sample.task(1))
        #expect(task?.status == .pending && task?.interruptions == 4 && task?.isSuspectedPoison == true)
    }

    /// It would start again if its workflow came first.
    @Test func aStepThatMayStartOnceComesWithItsEnd() {
        var copy = LedgerCopy(id: Self.other)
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
                .completed(acceptance.id, token, result: result, by: Sample.thief.name, at: Sample.at), in: Term(1))
        }
        var bequest = OrphanedCopy()
        var items: [OrphanedCopy.Item] = []
        while !bequest.isDone { items += bequest.nextItems(of: copy, tasks: 500, within: .unlimited, at: Sample.at) }
        #expect(items.map(\.events.count) == [119, 1], "the workflow with 118 ends, and one end by itself")
        #expect(items[0].events.reduce(0) { $0 + $1.cost } < Limits.frameBytes * 3 / 4)
        let bench = OwnerBench()
        let tail = items[0].events.map { LedgerEntry(position: copy.last, event: $0) }
        bench.owner.adopt(tail, into: Sample.ledger, from: Self.origin, at: bench.now, effects: &bench.effects)
        #expect(bench.status(Sample.task(11)) == .pending)
        #expect((12..<130 as Range<UInt64>).allSatisfy { bench.status(Sample.task($0))?.isFinal == true })
        #expect(bench.status(Sample.task(12)) == .completed)
    }

    @Test func anOpenWorkflowGoesOnAndOneThatHasEndedIsNotDecidedAgain() {
        var copy = LedgerCopy(id: Self.other)
        func add(_ root: UInt64) {
            let acceptances = (0..<3 as Range<UInt64>).map { offset in
                var acceptance = Sample.acceptance(root + offset)
                acceptance.spec.workflow = WorkflowPart(
                    workflow: Sample.task(root), ref: "\(offset)", role: offset == 0 ? .root(WorkflowPlan()) : .step)
                return acceptance
            }
            _ = copy.append(.acceptedTogether(acceptances), in: Term(1))
        }
        add(10)
        add(20)
        let token = FencingToken(run: 1, term: Term(1), attempt: 1)
        _ = copy.append(
            .completed(Sample.task(11), token, result: .inline([1]), by: Sample.thief.name, at: Sample.at), in: Term(1))
        _ = copy.append(.workflowEnded(Sample.task(20), .completed, nil, at: Sample.at), in: Term(1))
        let bench = OwnerBench()
        for tail in Self.tails(of: copy, tasks: 2) {
            bench.owner.adopt(tail, into: Sample.ledger, from: Self.origin, at: bench.now, effects: &bench.effects)
        }
        #expect([10, 11, 12].map { bench.status(Sample.task($0)) } == [.blocked, .completed, .pending])
        #expect([20, 21, 22].allSatisfy { bench.status(Sample.task($0)) == nil })
    }

    @Test(arguments: [false, true]) func whoWasToldOfAnEndIsNotToldAgain(isDelivered: Bool) throws {
        let before = OwnerBench(slots: 8)
        let id = try #require(try before.submit(CallbackTests.spec()).first)
        before.report(try #require(CallbackTests.turn(before).first).attempt, .completed(.inline([49])))
        CallbackTests.turn(before)
        let delivery = try #require(CallbackTests.turn(before).first)
        if isDelivered { before.report(delivery.attempt, .completed(.inline([49]))) }
        let copy = try #require(before.copy(of: Sample.ledger))
        let bench = OwnerBench(slots: 8)
        let tails = Self.tails(of: copy, tasks: 1)
        #expect(tails.count == 1, "the delivery goes with its task")
        for tail in tails {
            bench.owner.adopt(tail, into: Sample.ledger, from: Self.origin, at: bench.now, effects: &bench.effects)
        }
        let starts = (CallbackTests.turn(bench) + CallbackTests.turn(bench)).map(\.attempt.id)
        #expect(starts == (isDelivered ? [] : [delivery.attempt.id]))
        #expect(CallbackTests.deliveries(bench).map(\.id) == [delivery.attempt.id])
        #expect(bench.owner.task(id)?.hasCallbackDelivery == true && bench.owner.firstInvariantViolation() == nil)
    }

    /// Nobody may run what he has no handler for, and what nobody has one for holds up nothing.
    @Test func tasksGoOnlyToThoseWhoServeThem() throws {
        var settings = TaskOwner.Settings(slots: 2)
        settings.taskTypes = ["a"]
        let bench = OwnerBench()
        bench.owner = TaskOwner(me: Sample.me, settings: settings, seed: 1)
        bench.install()
        for type in ["c", "b", "a", "b", "c", "a"] { _ = try bench.submit(TaskSpec(type: type)) }
        #expect(bench.owner.readyCount == 6 && bench.owner.ownReadyCount == 2)
        let own = bench.turn().starts.map(\.spec.type)
        #expect(own == ["a", "a"])
        let starts = bench.turn().starts
        #expect(starts.isEmpty && bench.owner.ownReadyCount == 0)
        func grant(_ types: Set<String>) -> [String] {
            _ = bench.owner.grantTasks(
                to: Sample.thief, slots: 64, limit: 10, minimumPriority: .low, bytes: 1 << 20, at: bench.now,
                timestamp: Sample.at, serves: types.contains)
            bench.collect()
            defer { bench.effects = [] }
            return bench.effects.flatMap { effect -> [String] in
                if case .grant(let assignments, _) = effect { assignments.map(\.spec.type) } else { [] }
            }
        }
        #expect(grant(["a"]).isEmpty)
        #expect(grant(["a", "b"]) == ["b", "b"])
        #expect(bench.owner.readyCount == 2)
        #expect(grant(["c"]) == ["c", "c"])
        #expect(bench.owner.readyCount == 0 && bench.owner.firstInvariantViolation() == nil)
    }
}
