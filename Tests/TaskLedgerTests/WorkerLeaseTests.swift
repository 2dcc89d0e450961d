import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Leases of workers: what they are given, and when that ends.
@Suite struct WorkerLeaseTests {
    private static let worker = Sample.name("w")
    private static let silence: UInt32 = 30_000

    private static func spec(_ type: String = "t", retries: UInt16 = 0, timeout: UInt32 = 300_000) -> TaskSpec {
        var spec = TaskSpec(type: type, retry: RetryPolicy(maxRetries: retries))
        spec.timeout = timeout
        return spec
    }

    private static func visit(
        _ held: [WorkerLease] = [], wanted: UInt32 = 0, types: [String] = ["t"], silence: UInt32 = silence,
        isAll: Bool = false
    ) -> WorkerLeaseRequest {
        WorkerLeaseRequest(
            worker: worker, leaseMilliseconds: silence, wanted: wanted, taskTypes: types, held: held,
            listsAllLeases: isAll)
    }

    /// Asks for tasks, at a node.
    private static func lease(
        _ bench: OwnerBench, _ visit: WorkerLeaseRequest, secret: UInt64 = 77, at contactNode: NodeName = Sample.me.name
    ) -> [WorkerLease] {
        let holder = NodeID(name: worker, generation: Generation(secret))
        return bench.owner.leaseTasks(
            for: visit, as: holder, at: contactNode, bytes: 1 << 20, now: bench.now, timestamp: Sample.at
        ).map { WorkerLease(attempt: $0.attempt, holder: holder) }
    }

    private static func heard(
        _ bench: OwnerBench, _ visit: WorkerLeaseRequest, at contactNode: NodeName = Sample.me.name
    ) -> [StoppedLease] {
        bench.owner.renewLeases(for: visit, at: contactNode, now: bench.now, timestamp: Sample.at)
    }

    /// A task that the worker has.
    private static func bench(_ spec: TaskSpec = spec()) throws -> (OwnerBench, WorkerLease) {
        let bench = OwnerBench()
        _ = try bench.submit(spec)
        let lease = try #require(lease(bench, visit(wanted: 1)).first)
        return (bench, lease)
    }

    private static func finish(_ bench: OwnerBench, _ lease: WorkerLease, _ outcome: AttemptOutcome) -> Bool {
        let isTaken = bench.owner.receive(
            AttemptReport(attempt: lease.attempt, outcome: outcome), of: lease.holder, request: 9, at: bench.now,
            timestamp: Sample.at, into: &bench.effects)
        bench.collect()
        return isTaken
    }

    @Test func theBestOfItsTypesComesFirstAndWhatNodesServeToo() throws {
        var settings = TaskOwner.Settings(slots: 1)
        settings.taskTypes = ["own"]
        let bench = OwnerBench()
        bench.owner = TaskOwner(me: Sample.me, settings: settings, seed: 1)
        bench.install()
        var urgent = Self.spec("a")
        urgent.priority = .high
        let ids = try bench.submit(Self.spec("a"), Self.spec("b"), urgent, Self.spec("own"), Self.spec("a"))
        #expect(!bench.owner.mayHaveReadyTasks(["c"]) && bench.owner.mayHaveReadyTasks(["c", "b"]))
        let first = Self.lease(bench, Self.visit(wanted: 2, types: ["a", "own"]))
        #expect(first.map(\.attempt.id) == [ids[2], ids[0]])
        let second = Self.lease(bench, Self.visit(wanted: 9, types: ["a", "own"]))
        #expect(second.map(\.attempt.id) == [ids[3], ids[4]])
        #expect(bench.status(ids[1]) == .pending)
        #expect(bench.owner.firstInvariantViolation() == nil)
    }

    @Test func onlyTheQueuesThatItNames() throws {
        let bench = OwnerBench()
        var other = Self.spec()
        other.queue = "mail"
        let ids = try bench.submit(Self.spec(), other)
        var visit = Self.visit(wanted: 5)
        visit.queues = ["mail"]
        #expect(Self.lease(bench, visit).map(\.attempt.id) == [ids[1]])
        #expect(bench.turn().starts.map(\.id) == [ids[0]])
    }

    /// Neither queues nor types that it does not serve stand before what it does, however much is there.
    @Test(arguments: [["t"], ["own"]]) func whatItServesIsFoundBehindAllElse(types: [String]) throws {
        var settings = TaskOwner.Settings(slots: 1)
        settings.taskTypes = ["own"]
        let bench = OwnerBench()
        bench.owner = TaskOwner(me: Sample.me, settings: settings, seed: 1)
        bench.install()
        var other = Self.spec(types[0])
        other.queue = "mail"
        for _ in 0..<300 { _ = try bench.submit(Self.spec(types[0]), Self.spec("u"), Self.spec("own")) }
        let ids = try bench.submit(other, other, other)
        var visit = Self.visit(wanted: 2, types: types)
        visit.queues = ["none", "mail"]
        #expect(Self.lease(bench, visit).map(\.attempt.id) == Array(ids.prefix(2)))
        #expect(Self.lease(bench, Self.visit(wanted: 1000, types: types)).count >= 301)
        #expect(bench.owner.firstInvariantViolation() == nil)
    }

    /// What has expired is no answer, and holds up nothing.
    @Test func whatHasExpiredIsPassedOver() throws {
        let bench = OwnerBench()
        var spec = Self.spec()
        spec.expiry = 1000
        for _ in 0..<100 { _ = try bench.submit(spec) }
        let id = try bench.submit(Self.spec())[0]
        bench.now = bench.now + .seconds(2)
        #expect(Self.lease(bench, Self.visit(wanted: 1)).map(\.attempt.id) == [id])
        #expect(bench.owner.firstInvariantViolation() == nil)
    }

    @Test func silenceEndsALeaseAndASignOfLifeKeepsIt() throws {
        let (bench, lease) = try Self.bench()
        bench.now = bench.now + .seconds(20)
        #expect(Self.heard(bench, Self.visit([lease])).isEmpty)
        bench.now = bench.now + .seconds(29)
        bench.wake()
        #expect(bench.status(lease.attempt.id) == .processing)
        let next = try #require(bench.nextAlarm)
        #expect(next - bench.now == .seconds(1))
        bench.now = next
        bench.wake()
        let record = try #require(bench.task(lease.attempt.id))
        #expect(record.status == .pending && record.interruptions == 1 && record.failures == 0)
        #expect(Self.heard(bench, Self.visit([lease])) == [StoppedLease(lease, .lost)])
        #expect(bench.owner.firstInvariantViolation() == nil)
    }

    /// A closed connection: the worker has less time from then on.
    @Test func silenceCanBeShortened() throws {
        let (bench, lease) = try Self.bench()
        _ = Self.heard(bench, Self.visit([lease], silence: 5000))
        #expect(bench.owner.nextTimerDeadline == bench.now + .seconds(5))
    }

    /// The answer with the lease was lost: nobody ever had it.
    @Test func whatNeverArrivedIsReadyAtOnce() throws {
        let (bench, lease) = try Self.bench()
        _ = Self.heard(bench, Self.visit([], isAll: true))
        let record = try #require(bench.task(lease.attempt.id))
        #expect(record.status == .pending && record.interruptions == 0 && record.startedAttempts == 0)
    }

    /// The answer may be under way, and the visit may have been so for longer: by whichever node.
    @Test(arguments: [Sample.me.name, Sample.name("other")]) func whatMayStartOnlyOnceWaits(contactNode: NodeName)
        throws
    {
        var spec = Self.spec()
        spec.delivery = .atMostOnce
        let (bench, lease) = try Self.bench(spec)
        _ = Self.heard(bench, Self.visit([], isAll: true), at: contactNode)
        #expect(bench.status(lease.attempt.id) == .processing)
        // The worker has it, after all.
        #expect(Self.heard(bench, Self.visit([lease], isAll: true), at: contactNode).isEmpty)
    }

    @Test func whatAWorkerHadAndGaveUpWasInterrupted() throws {
        let (bench, lease) = try Self.bench()
        _ = Self.heard(bench, Self.visit([lease], isAll: true))
        #expect(bench.owner.task(lease.attempt.id)?.startedAttempts == 1)
        _ = Self.heard(bench, Self.visit([], isAll: true))
        let record = try #require(bench.task(lease.attempt.id))
        #expect(record.status == .pending && record.interruptions == 1)
    }

    @Test func theTimeOfAnAttemptIsUpHoweverAliveItsWorkerIs() throws {
        let (bench, lease) = try Self.bench(Self.spec(retries: 1, timeout: 10_000))
        _ = Self.heard(bench, Self.visit([lease]))
        bench.now = bench.now + .seconds(10)
        bench.wake()
        let record = try #require(bench.task(lease.attempt.id))
        #expect(record.status == .scheduled && record.failure?.type == "timeout" && record.failures == 1)
        #expect(Self.heard(bench, Self.visit([lease])) == [StoppedLease(lease, .timeout)])
        // It has to hear of it.
        #expect(bench.owner.takeWorkersToNotify().map(\.workers) == [[Self.worker]])
    }

    @Test func outcomesCountAsThoseOfNodes() throws {
        let (bench, lease) = try Self.bench()
        #expect(Self.finish(bench, lease, .completed([1])))
        #expect(bench.status(lease.attempt.id) == .completed && bench.owner.hasRecordedOutcome(lease.attempt))
        #expect(bench.effects.contains { if case .accepted(request: 9) = $0 { true } else { false } })
        let record = try #require(bench.task(lease.attempt.id))
        #expect(record.startedAttempts == 1 && record.startedAt != nil && record.worker == Self.worker)
        // Nobody is called for what it has said itself.
        #expect(bench.owner.takeWorkersToNotify().isEmpty)
        #expect(Self.finish(bench, lease, .completed([1])))
        #expect(bench.owner.hasRecordedOutcome(lease.attempt) && bench.owner.counters.duplicatesDiscarded == 0)
    }

    @Test func aLateSuccessCountsAndTheOtherWorkerIsCalled() throws {
        let (bench, late) = try Self.bench()
        bench.now = bench.now + .seconds(30)
        bench.wake()
        let present = try #require(Self.lease(bench, Self.visit(wanted: 1), secret: 78).first)
        _ = Self.heard(bench, Self.visit([present]))
        #expect(Self.finish(bench, late, .completed([1])))
        #expect(bench.status(late.attempt.id) == .completed)
        #expect(bench.owner.takeWorkersToNotify().count == 1)
        #expect(Self.heard(bench, Self.visit([present])) == [StoppedLease(present, .lost)])
        #expect(Self.finish(bench, present, .completed([2])))
        #expect(!bench.owner.hasRecordedOutcome(present.attempt) && bench.owner.counters.duplicatesDiscarded == 1)
    }

    /// The token alone proves nothing: another generation was given the lease.
    @Test func whoWasNotGivenALeaseCannotEndIt() throws {
        let (bench, lease) = try Self.bench()
        let other = WorkerLease(
            attempt: lease.attempt, holder: NodeID(name: Self.worker, generation: Generation(78)))
        #expect(Self.finish(bench, other, .completed([1])))
        #expect(bench.status(lease.attempt.id) == .processing && !bench.owner.hasRecordedOutcome(lease.attempt))
        #expect(Self.heard(bench, Self.visit([other])) == [StoppedLease(other, .lost)])
    }

    @Test func aWorkerHearsThatItsTaskIsToBeCancelled() throws {
        let (bench, lease) = try Self.bench()
        #expect(bench.cancel(lease.attempt.id) == .requested)
        let called = bench.owner.takeWorkersToNotify()
        #expect(called.map(\.contactNode) == [Sample.me.name] && called.map(\.workers) == [[Self.worker]])
        #expect(Self.heard(bench, Self.visit([lease])) == [StoppedLease(lease, .cancelled)])
        #expect(Self.finish(bench, lease, .released))
        #expect(bench.status(lease.attempt.id) == .cancelled)
    }

    /// A view does not know workers, and a new owner gives them their whole time again.
    @Test func leasesOutliveTheirOwner() throws {
        let (bench, lease) = try Self.bench()
        bench.now = bench.now + .seconds(29)
        let copy = bench.stepDown()
        bench.effects = []
        bench.install(view: 2, term: 2, members: [Sample.me], isHome: false, copy: copy)
        bench.passAll()
        #expect(bench.status(lease.attempt.id) == .processing && bench.owner.unverifiedLeasesByHolder().isEmpty)
        bench.now = bench.now + .seconds(29)
        bench.wake()
        #expect(bench.status(lease.attempt.id) == .processing)
        #expect(Self.heard(bench, Self.visit([lease])).isEmpty)
        #expect(Self.finish(bench, lease, .completed([1])))
        #expect(bench.status(lease.attempt.id) == .completed)
        #expect(bench.owner.firstInvariantViolation() == nil)
    }

    /// A node without a permit may be the one that is cut off.
    @Test func anOwnerThatMayStartNothingEndsNoLease() throws {
        let (bench, lease) = try Self.bench()
        bench.owner.isPaused = true
        bench.now = bench.now + .seconds(60)
        bench.wake()
        #expect(bench.status(lease.attempt.id) == .processing)
        #expect(bench.owner.nextTimerDeadline.map { $0 > bench.now } == true)
        bench.owner.isPaused = false
        bench.owner.renewAllWorkerLeases(at: bench.now)
        bench.now = bench.now + .seconds(29)
        bench.wake()
        #expect(bench.status(lease.attempt.id) == .processing)
        bench.now = bench.now + .seconds(1)
        bench.wake()
        #expect(bench.status(lease.attempt.id) == .pending)
    }

    @Test func leasesAreTheSameAsTextAndNothingElseIsOne() {
        let lease = WorkerLease(
            attempt: AttemptID(ledger: LedgerID(7), id: Sample.task(5), token: Sample.token(3, term: 4, run: 2)),
            holder: NodeID(name: Sample.name("pdf-1.eu_2"), generation: Generation(.max)))
        #expect(WorkerLease(lease.description) == lease)
        var generator = SeededGenerator(seed: 5)
        for _ in 0..<2000 {
            var bytes = Array(lease.description.utf8)
            bytes[Int.random(in: bytes.indices, using: &generator)] = UInt8.random(in: 0x20...0x7E, using: &generator)
            if Bool.random(using: &generator) { bytes.removeLast(Int.random(in: 0...bytes.count, using: &generator)) }
            let text = String(decoding: bytes, as: UTF8.self)
            // What is read is written alike, but for the case of letters and zeros in front.
            if let read = WorkerLease(text) { #expect(WorkerLease(read.description) == read) }
        }
    }
}
