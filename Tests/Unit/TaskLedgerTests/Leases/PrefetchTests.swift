import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests which tasks an owner leases beyond a worker's free slots, and what happens if they never start.
@Suite struct PrefetchTests {
    private let harness = OwnerHarness()
    private let holder = NodeID(name: Sample.name("w"), generation: Generation(7))
    private static let plain = TaskSpec(type: "t", retry: RetryPolicy(maxRetries: 0))

    private func lease(wanted: UInt32 = 1, prefetch: UInt32 = 0, preferring ids: [TaskID] = []) -> [Assignment] {
        var request = WorkerLeaseRequest(
            worker: holder.name, leaseMilliseconds: 30_000, wanted: wanted, taskTypes: ["t", "u"])
        request.prefetch = prefetch
        request.preferredTasks = ids
        defer { harness.commitPendingEntries() }
        return harness.deliverTasks(for: request, as: holder)
    }

    private func report(_ assignment: Assignment, _ outcome: AttemptOutcome) {
        _ = harness.owner.receive(
            AttemptReport(attempt: assignment.attempt, outcome: outcome), fromWorker: holder,
            at: harness.now,
            timestamp: Sample.timestamp, into: &harness.effects)
        harness.commitPendingEntries()
    }

    private func advance(by duration: Duration) {
        harness.now = harness.now + duration
        harness.fireDueTimers()
        harness.commitPendingEntries()
    }

    @Test func workerGetsAtMostTheRequestedNumber() throws {
        let ids = try harness.submit(Self.plain, Self.plain, Self.plain, Self.plain, Self.plain)
        #expect(lease(wanted: 0, prefetch: 0).isEmpty)
        #expect(lease(wanted: 0, prefetch: 1).map(\.id) == [ids[0]])
        #expect(lease(wanted: 1, prefetch: 2).map(\.id) == Array(ids[1...3]))
    }

    @Test(arguments: ["at most once", "short timeout", "expiring", "type limit", "breaker"])
    func prefetchStopsAtATaskThatDoesNotQualify(reason: String) throws {
        var special = Self.plain
        special.type = "u"
        switch reason {
        case "at most once": special.delivery = .atMostOnce
        case "short timeout": special.timeout = 999
        case "expiring": special.expiry = 999
        case "type limit": harness.owner.setTypeRules(["u": TypeRules(concurrency: 5)])
        default: harness.owner.setTypeRules(["u": TypeRules(breaker: .init(failures: 3, cooldown: .seconds(1)))])
        }
        let ids = try harness.submit(Self.plain, Self.plain, special, Self.plain)
        #expect(lease(prefetch: 9).map(\.id) == [ids[0], ids[1]])
        #expect(lease(prefetch: 9).map(\.id) == [ids[2], ids[3]])
    }

    /// A node selects the first two tasks for one worker and the third for another.
    @Test func taskThatWasNotPrefetchedIsNotOvertaken() throws {
        var once = Self.plain
        once.delivery = .atMostOnce
        let ids = try harness.submit(Self.plain, once)
        advance(by: .seconds(2))
        let newer = try harness.submit(Self.plain)
        #expect(lease(prefetch: 1, preferring: ids).map(\.id) == [ids[0]])
        #expect(lease(preferring: newer).map(\.id) == [ids[1]])
    }

    @Test func deadWorkersPrefetchedTaskIsNotChargedOrPrefetchedAgain() throws {
        let ids = try harness.submit(Self.plain, Self.plain)
        #expect(lease(prefetch: 1).count == 2)
        advance(by: .seconds(30))
        let task = try #require(harness.task(ids[1]))
        #expect(task.status == .pending && task.failures == 0 && task.interruptions == 0)
        #expect(lease(prefetch: 1).map(\.id) == [ids[0]])
        #expect(lease().map(\.isSuspect) == [false])
    }

    @Test(arguments: [false, true]) func shortTimeoutUsesNoRetryOnADeadWorker(afterFailover: Bool) throws {
        var spec = Self.plain
        spec.timeout = 1000
        let ids = try harness.submit(spec, spec)
        #expect(lease(wanted: 0, prefetch: 2).count == 2)
        if afterFailover {
            harness.install(view: 2, term: 2, copy: harness.stepDown())
            harness.finishRecoveryScan()
        }
        for _ in 0..<40 { advance(by: .seconds(1)) }
        #expect(ids.map(harness.status) == [.pending, .pending])
    }

    @Test func timeoutOfAPrefetchedTaskCountsFromItsReportedStart() throws {
        var spec = Self.plain
        spec.timeout = 1000
        _ = try harness.submit(spec)
        let held = lease(wanted: 0, prefetch: 1).map { WorkerLease(attempt: $0.attempt, holder: holder) }
        func stopReasons() -> [StoppedLease.Reason] {
            let request = WorkerLeaseRequest(worker: holder.name, leaseMilliseconds: 30_000, held: held)
            return harness.owner.renewLeases(
                for: request, via: Sample.me.name, at: harness.now, timestamp: Sample.timestamp
            )
            .map(\.reason)
        }
        advance(by: .milliseconds(200))
        #expect(stopReasons() == [])
        advance(by: .milliseconds(999))
        #expect(stopReasons() == [])
        advance(by: .milliseconds(1))
        #expect(stopReasons() == [.timeout])
    }

    /// After a pause, the owner extends its leases, so that the timeout can come first.
    @Test func timeoutOfAPrefetchedTaskThatNeverStartedUsesNoRetry() throws {
        var spec = Self.plain
        spec.timeout = 30_000
        let ids = try harness.submit(spec, spec)
        let started = lease(prefetch: 1)[0].attempt
        harness.owner.recordAttemptsStarted([started], at: harness.now, timestamp: Sample.timestamp)
        harness.commitPendingEntries()
        // A new owner does not know which leases were prefetched.
        harness.install(view: 2, term: 2, copy: harness.stepDown())
        harness.finishRecoveryScan()
        advance(by: .seconds(10))
        harness.owner.extendWorkerLeases(by: .seconds(10), at: harness.now)
        advance(by: .seconds(20))
        advance(by: .seconds(10))
        #expect(ids.map(harness.status) == [.failed, .pending])
    }

    @Test func returnedLeaseIsNoAttemptAndNoEvidenceOfACrash() throws {
        let ids = try harness.submit(Self.plain, Self.plain)
        let first = lease(prefetch: 1)
        report(first[0], .completed(.inline([0x31])))
        report(first[1], .released)
        let next = try #require(lease().first)
        #expect(next.attemptNumber == 1 && next.wasReturnedUnstarted)
        advance(by: .seconds(30))
        #expect(harness.task(ids[1])?.interruptions == 0)
        report(try #require(lease().first), .completed(.inline([0x31])))
        #expect(harness.owner.firstInvariantViolation() == nil)
    }
}
