import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests which tasks are leased to workers, and when worker leases end.
@Suite struct WorkerLeaseTests {
    private static let worker = Sample.name("w")
    private static let defaultLeaseMilliseconds: UInt32 = 30_000

    private static func makeSpec(_ type: String = "t", retries: UInt16 = 0, timeout: UInt32 = 300_000) -> TaskSpec {
        var spec = TaskSpec(type: type, retry: RetryPolicy(maxRetries: retries))
        spec.timeout = timeout
        return spec
    }

    private static func makeRequest(
        _ held: [WorkerLease] = [], wanted: UInt32 = 0, types: NameSet = ["t"],
        leaseMilliseconds: UInt32 = defaultLeaseMilliseconds,
        listsAllLeases: Bool = false
    ) -> WorkerLeaseRequest {
        WorkerLeaseRequest(
            worker: worker, leaseMilliseconds: leaseMilliseconds, wanted: wanted, taskTypes: types, held: held,
            listsAllLeases: listsAllLeases)
    }

    /// Requests tasks for the worker through `contactNode`, and returns the new leases.
    private static func leaseTasks(
        _ harness: OwnerHarness, _ request: WorkerLeaseRequest, secret: UInt64 = 77,
        at contactNode: NodeName = Sample.me.name
    ) -> [WorkerLease] {
        let holder = NodeID(name: worker, generation: Generation(secret))
        return harness.deliverTasks(for: request, as: holder, via: contactNode).map {
            WorkerLease(attempt: $0.attempt, holder: holder)
        }
    }

    private static func renewLeases(
        _ harness: OwnerHarness, _ request: WorkerLeaseRequest, at contactNode: NodeName = Sample.me.name
    ) -> [StoppedLease] {
        harness.owner.renewLeases(for: request, via: contactNode, at: harness.now, timestamp: Sample.timestamp)
    }

    /// Returns a harness with one task that is leased to the worker.
    private static func makeHarnessWithLease(_ spec: TaskSpec = makeSpec()) throws -> (OwnerHarness, WorkerLease) {
        let harness = OwnerHarness()
        _ = try harness.submit(spec)
        let lease = try #require(leaseTasks(harness, makeRequest(wanted: 1)).first)
        harness.commitPendingEntries()
        return (harness, lease)
    }

    private static func reportOutcome(_ harness: OwnerHarness, _ lease: WorkerLease, _ outcome: AttemptOutcome) -> Bool
    {
        let isTaken = harness.owner.receive(
            AttemptReport(attempt: lease.attempt, outcome: outcome), fromWorker: lease.holder,
            at: harness.now,
            timestamp: Sample.timestamp, into: &harness.effects)
        if isTaken { harness.owner.acknowledgeAfterCommit(requestID: 9, in: lease.attempt.ledger) }
        harness.commitPendingEntries()
        return isTaken
    }

    @Test func workerLeasesItsTypesInPriorityOrderIncludingBuiltInTypes() throws {
        var settings = TaskOwner.Settings(slots: 1)
        settings.taskTypes = ["own"]
        let harness = OwnerHarness()
        harness.owner = TaskOwner(me: Sample.me, settings: settings, seed: 1)
        harness.install()
        var urgent = Self.makeSpec("a")
        urgent.priority = .high
        let ids = try harness.submit(
            Self.makeSpec("a"), Self.makeSpec("b"), urgent, Self.makeSpec("own"), Self.makeSpec("a"))
        #expect(
            !harness.owner.mayHaveReadyTasks(ofTypes: ["c"]) && harness.owner.mayHaveReadyTasks(ofTypes: ["c", "b"]))
        let first = Self.leaseTasks(harness, Self.makeRequest(wanted: 2, types: ["a", "own"]))
        #expect(first.map(\.attempt.id) == [ids[2], ids[0]])
        let second = Self.leaseTasks(harness, Self.makeRequest(wanted: 9, types: ["a", "own"]))
        #expect(second.map(\.attempt.id) == [ids[3], ids[4]])
        #expect(harness.status(ids[1]) == .pending)
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    @Test func workerLeasesOnlyFromTheRequestedQueues() throws {
        let harness = OwnerHarness()
        var other = Self.makeSpec()
        other.queue = "mail"
        let ids = try harness.submit(Self.makeSpec(), other)
        var request = Self.makeRequest(wanted: 5)
        request.queues = ["mail"]
        #expect(Self.leaseTasks(harness, request).map(\.attempt.id) == [ids[1]])
        #expect(harness.runTurn().starts.map(\.id) == [ids[0]])
    }

    /// A backlog in other queues or of other types must not hide matching tasks, however large the backlog is.
    @Test(arguments: [["t"], ["own"]]) func matchingTasksAreFoundBehindABacklogOfOtherTasks(types: [String]) throws {
        var settings = TaskOwner.Settings(slots: 1)
        settings.taskTypes = ["own"]
        let harness = OwnerHarness()
        harness.owner = TaskOwner(me: Sample.me, settings: settings, seed: 1)
        harness.install()
        var other = Self.makeSpec(types[0])
        other.queue = "mail"
        for _ in 0..<300 { _ = try harness.submit(Self.makeSpec(types[0]), Self.makeSpec("u"), Self.makeSpec("own")) }
        let ids = try harness.submit(other, other, other)
        var request = Self.makeRequest(wanted: 2, types: NameSet(types))
        request.queues = ["none", "mail"]
        #expect(Self.leaseTasks(harness, request).map(\.attempt.id) == Array(ids.prefix(2)))
        #expect(Self.leaseTasks(harness, Self.makeRequest(wanted: 1000, types: NameSet(types))).count >= 301)
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    /// Expired tasks are not leased, and do not block the tasks behind them.
    @Test func expiredTasksAreSkipped() throws {
        let harness = OwnerHarness()
        var spec = Self.makeSpec()
        spec.expiry = 1000
        for _ in 0..<100 { _ = try harness.submit(spec) }
        let id = try harness.submit(Self.makeSpec())[0]
        harness.now = harness.now + .seconds(2)
        #expect(Self.leaseTasks(harness, Self.makeRequest(wanted: 1)).map(\.attempt.id) == [id])
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    @Test func leaseExpiresUnlessItIsRenewed() throws {
        let (harness, lease) = try Self.makeHarnessWithLease()
        harness.now = harness.now + .seconds(20)
        #expect(Self.renewLeases(harness, Self.makeRequest([lease])).isEmpty)
        harness.now = harness.now + .seconds(29)
        harness.fireDueTimers()
        #expect(harness.status(lease.attempt.id) == .processing)
        let next = try #require(harness.nextTimerDeadline)
        #expect(next - harness.now == .seconds(1))
        harness.now = next
        harness.fireDueTimers()
        let record = try #require(harness.task(lease.attempt.id))
        #expect(record.status == .pending && record.interruptions == 1 && record.failures == 0)
        #expect(Self.renewLeases(harness, Self.makeRequest([lease])) == [StoppedLease(lease, .lost)])
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    @Test func leaseRunsFromItsDeliveryHoweverLongThePayloadTakes() throws {
        let harness = OwnerHarness()
        var spec = Self.makeSpec()
        spec.delivery = .atMostOnce
        let (id, grantedAt) = (try harness.submit(spec)[0], harness.now)
        let tasks = harness.owner.leaseTasks(
            for: Self.makeRequest(wanted: 1), as: Sample.thief, via: Sample.me.name, maxBytes: 1 << 20, at: grantedAt,
            timestamp: Sample.timestamp)
        harness.commitPendingEntries()
        harness.now += .seconds(31)
        harness.fireDueTimers()
        #expect(harness.status(id) == .processing)
        harness.owner.recordDelivery(of: tasks, grantedAt: grantedAt, at: harness.now)
        #expect(harness.nextTimerDeadline == harness.now + .seconds(30))
    }

    /// A worker gets a shorter lease duration once its connection has closed.
    @Test func renewalCanShortenTheLeaseDuration() throws {
        let (harness, lease) = try Self.makeHarnessWithLease()
        _ = Self.renewLeases(harness, Self.makeRequest([lease], leaseMilliseconds: 5000))
        #expect(harness.owner.nextTimerDeadline == harness.now + .seconds(5))
    }

    /// The response that carried the lease was lost, so the worker never had the task.
    @Test func taskThatNeverReachedItsWorkerIsRequeuedImmediately() throws {
        let (harness, lease) = try Self.makeHarnessWithLease()
        _ = Self.renewLeases(harness, Self.makeRequest([], listsAllLeases: true))
        let record = try #require(harness.task(lease.attempt.id))
        #expect(record.status == .pending && record.interruptions == 0 && record.startedAttempts == 0)
    }

    /// The response with the lease may still be in flight, and the request that omits it may be older. This holds for
    /// any contact node.
    @Test(arguments: [Sample.me.name, Sample.name("other")]) func unlistedLeaseOfAnAtMostOnceTaskIsNotRevoked(
        contactNode: NodeName
    ) throws {
        var spec = Self.makeSpec()
        spec.delivery = .atMostOnce
        let (harness, lease) = try Self.makeHarnessWithLease(spec)
        _ = Self.renewLeases(harness, Self.makeRequest([], listsAllLeases: true), at: contactNode)
        #expect(harness.status(lease.attempt.id) == .processing)
        // The worker did receive the lease.
        #expect(Self.renewLeases(harness, Self.makeRequest([lease], listsAllLeases: true), at: contactNode).isEmpty)
    }

    @Test func leaseDroppedByItsWorkerCountsAsAnInterruption() throws {
        let (harness, lease) = try Self.makeHarnessWithLease()
        _ = Self.renewLeases(harness, Self.makeRequest([lease], listsAllLeases: true))
        #expect(harness.owner.task(lease.attempt.id)?.startedAttempts == 1)
        _ = Self.renewLeases(harness, Self.makeRequest([], listsAllLeases: true))
        let record = try #require(harness.task(lease.attempt.id))
        #expect(record.status == .pending && record.interruptions == 1)
    }

    /// Returns a harness whose task has just exceeded its timeout, although its lease was renewed.
    private static func makeHarnessWithTimeout() throws -> (OwnerHarness, WorkerLease) {
        let (harness, lease) = try makeHarnessWithLease(makeSpec(retries: 1, timeout: 10_000))
        _ = renewLeases(harness, makeRequest([lease]))
        harness.now += .seconds(10)
        harness.fireDueTimers()
        #expect(harness.owner.takeWorkersToNotify().map(\.workers) == [[worker]])
        return (harness, lease)
    }

    @Test(arguments: [(true, Limits.timeoutGracePeriod), (false, Limits.timeoutNoticePeriod)])
    func timedOutAttemptKeepsItsLeaseForABoundedTime(isRenewed: Bool, period: Duration) throws {
        let (harness, lease) = try Self.makeHarnessWithTimeout()
        if isRenewed {
            #expect(Self.renewLeases(harness, Self.makeRequest([lease])) == [StoppedLease(lease, .timeout)])
        }
        harness.now += period - .milliseconds(1)
        harness.fireDueTimers()
        #expect(harness.status(lease.attempt.id) == .processing)
        harness.now += .milliseconds(1)
        harness.fireDueTimers()
        let record = try #require(harness.task(lease.attempt.id))
        #expect(record.status == .scheduled && record.failure?.type == "timeout" && record.failures == 1)
        #expect(Self.renewLeases(harness, Self.makeRequest([lease])) == [StoppedLease(lease, .timeout)])
    }

    @Test(arguments: [AttemptOutcome.released, .stopped, .failed(Sample.finalFailure), .completed([1])])
    func onlyAResultReplacesATimeout(outcome: AttemptOutcome) throws {
        let (harness, lease) = try Self.makeHarnessWithTimeout()
        #expect(Self.reportOutcome(harness, lease, outcome))
        let record = try #require(harness.task(lease.attempt.id))
        if case .completed = outcome {
            #expect(record.status == .completed)
        } else {
            #expect(record.status == .scheduled && record.failure?.type == "timeout")
        }
    }

    /// The task may wait in its worker for longer than its timeout, and another task may crash the worker meanwhile.
    @Test func waitingLeaseNeitherTimesOutNorIsBlamed() throws {
        let (harness, lease) = try Self.makeHarnessWithLease(Self.makeSpec(timeout: 10_000))
        var request = Self.makeRequest()
        request.waiting = [lease]
        for _ in 0..<3 {
            #expect(Self.renewLeases(harness, request).isEmpty)
            harness.now += .seconds(20)
            harness.fireDueTimers()
        }
        #expect(harness.status(lease.attempt.id) == .processing)
        harness.now += .seconds(10)
        harness.fireDueTimers()
        let record = try #require(harness.task(lease.attempt.id))
        #expect(record.status == .pending && record.interruptions == 0 && record.failures == 0)
    }

    @Test func workerOutcomeIsRecordedOnce() throws {
        let (harness, lease) = try Self.makeHarnessWithLease()
        #expect(Self.reportOutcome(harness, lease, .completed([1])))
        #expect(harness.status(lease.attempt.id) == .completed && harness.owner.hasRecordedOutcome(lease.attempt))
        #expect(harness.effects.contains { if case .accepted(request: 9) = $0 { true } else { false } })
        let record = try #require(harness.task(lease.attempt.id))
        #expect(record.startedAttempts == 1 && record.startedAt != nil && record.worker == Self.worker)
        // A worker is not notified of an outcome that it reported itself.
        #expect(harness.owner.takeWorkersToNotify().isEmpty)
        #expect(Self.reportOutcome(harness, lease, .completed([1])))
        #expect(harness.owner.hasRecordedOutcome(lease.attempt) && harness.owner.counters.duplicatesDiscarded == 0)
    }

    @Test func lateSuccessIsAcceptedAndTheCurrentHolderIsNotified() throws {
        let (harness, late) = try Self.makeHarnessWithLease()
        harness.now = harness.now + .seconds(30)
        harness.fireDueTimers()
        let current = try #require(Self.leaseTasks(harness, Self.makeRequest(wanted: 1), secret: 78).first)
        _ = Self.renewLeases(harness, Self.makeRequest([current]))
        #expect(Self.reportOutcome(harness, late, .completed([1])))
        #expect(harness.status(late.attempt.id) == .completed)
        #expect(harness.owner.takeWorkersToNotify().count == 1)
        #expect(Self.renewLeases(harness, Self.makeRequest([current])) == [StoppedLease(current, .lost)])
        #expect(Self.reportOutcome(harness, current, .completed([2])))
        #expect(!harness.owner.hasRecordedOutcome(current.attempt) && harness.owner.counters.duplicatesDiscarded == 1)
    }

    /// The fencing token alone is not sufficient, because the lease was issued to another generation.
    @Test func outcomeFromAnotherLeaseHolderIsIgnored() throws {
        let (harness, lease) = try Self.makeHarnessWithLease()
        let other = WorkerLease(
            attempt: lease.attempt, holder: NodeID(name: Self.worker, generation: Generation(78)))
        #expect(Self.reportOutcome(harness, other, .completed([1])))
        #expect(harness.status(lease.attempt.id) == .processing && !harness.owner.hasRecordedOutcome(lease.attempt))
        #expect(Self.renewLeases(harness, Self.makeRequest([other])) == [StoppedLease(other, .lost)])
    }

    @Test func workerIsNotifiedOfACancelRequest() throws {
        let (harness, lease) = try Self.makeHarnessWithLease()
        #expect(harness.cancel(lease.attempt.id) == .requested)
        let notifications = harness.owner.takeWorkersToNotify()
        #expect(notifications.map(\.contactNode) == [Sample.me.name] && notifications.map(\.workers) == [[Self.worker]])
        #expect(Self.renewLeases(harness, Self.makeRequest([lease])) == [StoppedLease(lease, .cancelled)])
        #expect(Self.reportOutcome(harness, lease, .released))
        #expect(harness.status(lease.attempt.id) == .cancelled)
    }

    /// Views do not list workers, so their leases stay valid, and the new owner restarts the full lease duration.
    @Test func workerLeasesSurviveFailover() throws {
        let (harness, lease) = try Self.makeHarnessWithLease()
        harness.now = harness.now + .seconds(29)
        let copy = harness.stepDown()
        harness.effects = []
        harness.install(view: 2, term: 2, members: [Sample.me], isHome: false, copy: copy)
        harness.finishRecoveryScan()
        #expect(harness.status(lease.attempt.id) == .processing && harness.owner.unverifiedLeasesByHolder().isEmpty)
        harness.now = harness.now + .seconds(29)
        harness.fireDueTimers()
        #expect(harness.status(lease.attempt.id) == .processing)
        #expect(Self.renewLeases(harness, Self.makeRequest([lease])).isEmpty)
        #expect(Self.reportOutcome(harness, lease, .completed([1])))
        #expect(harness.status(lease.attempt.id) == .completed)
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    /// A node without a permit may itself be partitioned from its workers.
    @Test func pausedOwnerDoesNotExpireLeases() throws {
        let (harness, lease) = try Self.makeHarnessWithLease()
        harness.owner.isPaused = true
        harness.now = harness.now + .seconds(60)
        harness.fireDueTimers()
        #expect(harness.status(lease.attempt.id) == .processing)
        #expect(harness.owner.nextTimerDeadline.map { $0 > harness.now } == true)
        harness.owner.isPaused = false
        harness.owner.extendWorkerLeases(by: .seconds(60), at: harness.now)
        harness.now = harness.now + .seconds(29)
        harness.fireDueTimers()
        #expect(harness.status(lease.attempt.id) == .processing)
        harness.now = harness.now + .seconds(1)
        harness.fireDueTimers()
        #expect(harness.status(lease.attempt.id) == .pending)
    }

    @Test func leaseRoundTripsThroughItsStringForm() {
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
            // Any string that parses must round-trip, apart from letter case and leading zeros.
            if let read = WorkerLease(text) { #expect(WorkerLease(read.description) == read) }
        }
    }
}
