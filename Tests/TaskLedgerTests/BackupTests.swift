import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// What one ledger tells a backup, and takes in from one.
@Suite struct BackupTests {
    private static let last = TaskID(high: .max, low: .max)

    private func bench() -> OwnerBench {
        let bench = OwnerBench(maxQueued: 10_000)
        bench.install(view: 2, shards: KeyedSubmissionTests.allShards)
        return bench
    }

    @discardableResult private func restore(_ entries: [BackupEntry], into bench: OwnerBench) -> RestoreDecision {
        bench.owner.restore(entries, into: Sample.ledger, request: 99, at: bench.now, timestamp: Sample.at)
    }

    private func parts(of bench: OwnerBench, newest: TaskID = last) throws -> [[BackupEntry]] {
        var parts: [[BackupEntry]] = []
        var place: BackupPosition? = .start
        while let after = place {
            let request = ExportRequest(
                ledger: Sample.ledger, view: 2, after: after, upTo: .after(newest), newest: newest)
            let told = bench.owner.export(request, request: 98, at: bench.now, timestamp: Sample.at)
            parts.append(try #require(told).entries)
            place = told?.stoppedAt
        }
        return parts
    }

    private func task(_ number: UInt64, _ change: (inout TaskSpec) -> Void = { _ in }) -> TaskRecord {
        var spec = TaskSpec(type: "t")
        change(&spec)
        return TaskRecord(Sample.acceptance(number, spec))
    }

    private var root: TaskRecord {
        task(1) { $0.workflow = WorkflowPart(workflow: Sample.task(1), ref: "w", role: .root(WorkflowPlan())) }
    }

    private func step(_ number: UInt64) -> TaskRecord {
        task(number) { spec in
            spec.workflow = WorkflowPart(workflow: Sample.task(1), ref: "\(number)", role: .step)
            if number % 5 != 0 { spec.group = "g\(number % 2)" }
        }
    }

    private func key(_ text: String, for number: UInt64, _ bench: OwnerBench) -> KeyBinding {
        KeyBinding(
            name: KeyName(key: text), body: BodyDigest(high: 1, low: 1), task: Sample.task(number),
            expiresAt: bench.now + .seconds(60))
    }

    private func advance(_ bench: OwnerBench) {
        bench.collect()
        bench.owner.advanceWorkflows(at: bench.now, timestamp: Sample.at, microseconds: 1)
    }

    @Test(arguments: [1997, 1998, 1999, 4500] as [UInt64])
    func aWorkflowOfAnySizeIsToldWholeAndOnce(steps: UInt64) throws {
        let bench = bench()
        let entries: [BackupEntry] =
            [.key(key("k", for: 9000, bench)), .workflowHeader(root)] + (2..<2 + steps).map { .step(step($0)) }
            + [.workflowTrailer(root.id, root), .task(task(9000))]
        restore(entries, into: bench)
        let parts = try parts(of: bench)
        #expect(parts.flatMap(\.self) == entries)
        #expect(parts.allSatisfy { $0.count <= Limits.tasksPerStep })
    }

    @Test func whatCameAfterItsBeginningIsLeftOutWithItsKey() throws {
        let bench = bench()
        restore([.key(key("late", for: 3, bench)), .task(task(2)), .task(task(3))], into: bench)
        #expect(try parts(of: bench, newest: Sample.task(2)).flatMap(\.self) == [.task(task(2))])
    }

    @Test(arguments: [3, 4] as [UInt64]) func aWaitForWhatCameAfterItsBeginningBeginsAgain(awaited: UInt64) throws {
        let bench = bench()
        var waiting = task(2)
        waiting.suspend(Suspension(tasks: [Sample.task(awaited)]), until: bench.now + .seconds(60))
        restore([.task(waiting)], into: bench)
        let told = try parts(of: bench, newest: Sample.task(3)).flatMap(\.self).first?.record
        #expect(told?.status == (awaited == 3 ? .blocked : .pending))
        #expect(told?.awaited.count == (awaited == 3 ? 1 : 0))
    }

    @Test func aWorkflowDecidesNothingBeforeItsClosingAlsoAfterATakeover() {
        let bench = bench()
        restore([.workflowHeader(root)], into: bench)
        advance(bench)
        bench.install(view: 3, term: 2, shards: KeyedSubmissionTests.allShards)
        bench.passAll()
        advance(bench)
        #expect(bench.status(root.id) == .blocked)
        restore([.workflowTrailer(root.id, root)], into: bench)
        advance(bench)
        #expect(bench.status(root.id) == .completed)
        restore([.workflowHeader(root), .step(step(2)), .workflowTrailer(root.id, root)], into: bench)
        #expect(bench.status(root.id) == .completed && bench.status(Sample.task(2)) == nil)
    }

    @Test func aWorkflowThatWasForgottenMeanwhileDoesNotGoOn() {
        let bench = bench()
        restore([.workflowHeader(root), .workflowTrailer(root.id, nil)], into: bench)
        #expect(bench.status(root.id) == .cancelled)
    }

    @Test func whatRanIsReadyOrEndsAsItsClientWanted() {
        let bench = bench()
        var running = [task(2), task(3), task(4) { $0.delivery = .atMostOnce }]
        for place in running.indices { running[place].apply(.leased(running[place].id, Sample.lease(1))) }
        running[0].apply(.checkpointSaved(Sample.task(2), Sample.token(1), [7]))
        running[1].apply(.cancelRequested(Sample.task(3), at: Sample.at))
        restore(running.map { .task($0) }, into: bench)
        #expect(running.map { bench.status($0.id) } == [.pending, .cancelled, .failed])
        let ready = bench.owner.task(Sample.task(2))
        #expect(ready?.checkpoint == [7] && ready?.failures == 0 && ready?.interruptions == 0)
        #expect(bench.owner.firstInvariantViolation() == nil)
    }

    @Test func aTaskWhoseKeyStandsForAnotherOneFails() {
        let bench = bench()
        let keyed = task(2) { $0.idempotency = TaskSpec.Idempotency(key: "k", body: BodyDigest(high: 1, low: 1)) }
        restore([.key(key("k", for: 5, bench))], into: bench)
        restore([.key(key("k", for: 2, bench)), .task(keyed)], into: bench)
        #expect(bench.owner.task(keyed.id)?.failure?.type == "replaced")
        #expect(bench.copy(of: Sample.ledger)?.state.keys[KeyName(key: "k")]?.task == Sample.task(5))
    }

    @Test func tasksWithAnOrderingKeyJoinTheirLane() {
        let bench = bench()
        var behind = task(2) { $0.orderingKey = "a" }
        behind.block()
        restore([.task(behind), .task(task(3) { $0.orderingKey = "a" })], into: bench)
        #expect([2, 3].map { bench.status(Sample.task($0)) } == [.pending, .blocked])
    }

    @Test func aParentThatIsStillToComeIsNotLostForAnHour() {
        let bench = bench()
        restore([.task(task(3) { $0.dependencies.parents = [Sample.task(2)] })], into: bench)
        func ask(from start: Duration) {
            for round in 0..<2 * Limits.parentNotFoundLimit {
                bench.owner.handleParentNotFound(
                    Sample.task(2), at: bench.now + start + .seconds(round), timestamp: Sample.at)
            }
        }
        ask(from: Limits.restoreGracePeriod - .seconds(10))
        #expect(bench.status(Sample.task(3)) == .blocked)
        ask(from: Limits.restoreGracePeriod)
        #expect(bench.status(Sample.task(3)) == .failed)
    }

    @Test func onlyTheHomeTakesATaskInAndNobodyAdoptsIt() {
        let bench = OwnerBench()
        #expect(restore([.task(task(2))], into: bench) == .retryLater)
        let tail = [LedgerEntry(position: Sample.place(1, 9), event: .restored(task(2)))]
        bench.owner.adopt(tail, into: Sample.ledger, at: bench.now, effects: &bench.effects)
        #expect(bench.status(Sample.task(2)) == nil)
    }
}
