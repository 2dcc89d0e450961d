import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests tasks that depend on other tasks: how parent outcomes are recorded, and how they affect the child.
struct DependencyTests {
    static let completed = ParentOutcome(end: .completed, result: [0x31])
    static let failed = ParentOutcome(end: .failed, failure: Sample.failure)

    private static func makeBlockedRecord(
        for count: Int, _ policy: TaskDependencies.FailurePolicy = .fail, needed: UInt16? = nil, due: Instant? = nil
    ) -> TaskRecord {
        let parents = (0..<count).map { Sample.task(100 + UInt64($0)) }
        let spec = TaskSpec(
            type: "t", dependencies: TaskDependencies(parents: parents, onFailure: policy, needed: needed))
        return TaskRecord(Sample.acceptance(1, spec, due: due))
    }

    @Test(
        arguments: [
            // Columns: failure policy, parents needed, the outcomes of the two parents in order, and the child's status
            // after each outcome.
            ("fail", nil, "cc", [TaskStatus.blocked, .pending]), ("fail", nil, "cf", [.blocked, .failed]),
            ("fail", nil, "fc", [.failed, .failed]), ("cancel", nil, "fc", [.cancelled, .cancelled]),
            ("cancel", nil, "cx", [.blocked, .cancelled]), ("run", nil, "fc", [.blocked, .pending]),
            ("run", nil, "ff", [.blocked, .pending]), ("fail", 1 as UInt16?, "fc", [.blocked, .pending]),
            ("fail", 1, "ff", [.blocked, .failed]), ("fail", 1, "cf", [.pending, .pending]),
            ("run", 1, "cf", [.pending, .pending]), ("fail", 9, "cc", [.blocked, .pending]),
            ("fail", nil, "cl", [.blocked, .failed]), ("cancel", nil, "ec", [.cancelled, .cancelled]),
        ] as [(String, UInt16?, String, [TaskStatus])])
    func failurePolicyDeterminesTheChildsStatus(policy: String, needed: UInt16?, ends: String, statuses: [TaskStatus])
        throws
    {
        let policy = try #require(TaskDependencies.FailurePolicy.allCases.first { $0.name == policy })
        var record = Self.makeBlockedRecord(for: 2, policy, needed: needed)
        #expect(record.status == .blocked)
        for (index, (code, status)) in zip(ends, statuses).enumerated() {
            let end: ParentOutcome.End =
                switch code {
                case "c": .completed
                case "f": .failed
                case "x": .cancelled
                case "e": .expired
                default: .lost
                }
            record.apply(
                .dependencyEnded(
                    record.id, Sample.task(100 + UInt64(index)), ParentOutcome(end: end), at: Sample.timestamp))
            #expect(record.status == status)
        }
        #expect((record.finishedAt != nil) == record.status.isFinal)
        if record.status == .failed {
            #expect(record.failure?.type == "dependency_failed")
            #expect(record.failure?.isRetryable == false)
        }
    }

    @Test func onlyTheFirstOutcomeOfEachParentIsRecorded() {
        var record = Self.makeBlockedRecord(for: 2)
        record.apply(.dependencyEnded(record.id, Sample.task(100), Self.completed, at: Sample.timestamp))
        record.apply(.dependencyEnded(record.id, Sample.task(100), Self.failed, at: Sample.timestamp))
        record.apply(.dependencyEnded(record.id, Sample.task(7), Self.completed, at: Sample.timestamp))
        #expect(record.parents == [Self.completed, nil])
        #expect(record.pendingParents == [Sample.task(101)])
    }

    private struct Unexpected: Error {}

    @Test func unblockedTaskStillWaitsForItsDueTime() throws {
        let due = Sample.instant(9000)
        var record = Self.makeBlockedRecord(for: 1, due: due)
        record.apply(.dependencyEnded(record.id, Sample.task(100), Self.completed, at: Sample.timestamp))
        #expect(record.status == .scheduled)
        #expect(record.due == due)
        #expect(record.transitions(acceptedBy: nil).map(\.kind) == [.accepted, .released])
        let before = record.historicalState(at: record.id.createdAt, toWallClock: { _ in Sample.timestamp })
        guard case .found(let state) = before else { throw Unexpected() }
        #expect(state.status == .blocked)
    }

    @Test func storedParentResultsAreLimitedInSize() {
        var record = Self.makeBlockedRecord(for: 5, .run)
        for parent in record.spec.dependencies.parents {
            let result = [UInt8](repeating: 0x31, count: Limits.parentResultBytes)
            record.apply(
                .dependencyEnded(
                    record.id, parent, ParentOutcome(end: .completed, result: result), at: Sample.timestamp))
        }
        #expect(record.parents.map { $0?.result != nil } == [true, true, true, true, false])
        #expect(record.parents.last??.resultBytes == UInt32(Limits.parentResultBytes))
        let large = ParentOutcome(
            .completed, result: .inline([UInt8](repeating: 0x31, count: Limits.parentResultBytes + 1)), failure: nil)
        #expect(large?.result == nil)
        #expect(large?.resultBytes == UInt32(Limits.parentResultBytes + 1))
    }

    @Test func manualRetryWaitsAgainForUnsuccessfulParents() {
        var record = Self.makeBlockedRecord(for: 2)
        record.apply(.dependencyEnded(record.id, Sample.task(100), Self.completed, at: Sample.timestamp))
        record.apply(.dependencyEnded(record.id, Sample.task(101), Self.failed, at: Sample.timestamp))
        record.apply(.retried(record.id, run: 2, enqueuedAt: .zero, at: Sample.timestamp))
        #expect(record.status == .blocked)
        #expect(record.pendingParents == [Sample.task(101)])
        record.apply(.dependencyEnded(record.id, Sample.task(101), Self.completed, at: Sample.timestamp))
        #expect(record.status == .pending)
    }

    // MARK: TaskOwner

    private static func childSpec(of parent: TaskID, _ policy: TaskDependencies.FailurePolicy = .fail) -> TaskSpec {
        TaskSpec(type: "t", dependencies: TaskDependencies(parents: [parent], onFailure: policy))
    }

    private func takeParentsToPoll(_ harness: OwnerHarness) -> [TaskID] {
        harness.owner.takeParentsToPoll(at: harness.now, timestamp: Sample.timestamp)
    }

    @Test func localParentUnblocksItsChildWithoutPolling() throws {
        let harness = OwnerHarness(slots: 1)
        let parent = try harness.submit(TaskSpec(type: "t"))[0]
        let child = try harness.submit(Self.childSpec(of: parent))[0]
        let started = harness.runTurn().starts
        #expect(started.map(\.id) == [parent])
        #expect(takeParentsToPoll(harness) == [])
        harness.reportOutcome(started[0].attempt, .completed([0x37]))
        #expect(takeParentsToPoll(harness) == [])
        #expect(harness.owner.task(child)?.status == .blocked)
        // This turn commits the parent's outcome.
        _ = harness.runTurn()
        #expect(harness.owner.hasDueParentPolls(at: harness.now) == true)
        #expect(takeParentsToPoll(harness) == [])
        #expect(harness.owner.task(child)?.status == .pending)
        harness.owner.setFreeSlots(1)
        let next = harness.runTurn().starts
        #expect(next.map(\.id) == [child])
        #expect(next.first?.parents == [ParentOutcome(end: .completed, result: [0x37])])
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    /// Polling a million parents at once would stall the node on every view change.
    @Test func viewChangePollsAllParentsIncrementally() throws {
        let harness = OwnerHarness(tasksPerSlice: 3)
        let parents = (0..<10).map { Sample.task(500 + $0) }
        for parent in parents { _ = try harness.submit(Self.childSpec(of: parent)) }
        #expect(takeParentsToPoll(harness).sorted() == parents)
        harness.owner.handleParentNotFound(parents[0], at: harness.now, timestamp: Sample.timestamp)
        harness.now = harness.now + .milliseconds(10)
        #expect(harness.owner.hasDueParentPolls(at: harness.now) == false)
        harness.install(view: 2)
        var slices: [[TaskID]] = []
        while harness.owner.hasDueParentPolls(at: harness.now), slices.count < 100 {
            slices.append(takeParentsToPoll(harness))
        }
        #expect(slices.allSatisfy { $0.count <= 3 } && slices.count < 10)
        #expect(
            slices.flatMap(\.self).sorted() == Array(parents.dropFirst()), "the unknown dependency has its own timeout")
        #expect(!harness.owner.parents.isRescanning)
        harness.now = harness.now + Limits.parentNotFoundRetryInterval
        #expect(takeParentsToPoll(harness) == [parents[0]])
    }

    /// Each child's ledger entry contains a copy of the parent's result, so writing all entries at once would overload
    /// the journal.
    @Test(arguments: [false, true]) func manyChildrenOfOneParentAreUnblockedIncrementally(isElsewhere: Bool) throws {
        let harness = OwnerHarness(slots: 1, tasksPerSlice: 250)
        let parent = isElsewhere ? Sample.task(9) : try harness.submit(TaskSpec(type: "t"))[0]
        let children = try harness.owner.submit(
            Array(repeating: Self.childSpec(of: parent), count: 300), requestID: 2, at: harness.now,
            microsecondsSinceEpoch: 1)
        let outcome = ParentOutcome(end: .completed, result: Array(repeating: 0x30, count: Limits.parentResultBytes))
        let starts = harness.runTurn().starts
        if let attempt = starts.first?.attempt {
            harness.reportOutcome(attempt, .completed(.inline(outcome.result ?? [])))
        }
        _ = harness.runTurn()
        var slices = 0
        var last = 0
        while harness.owner.hasDueParentPolls(at: harness.now), slices < 100 {
            let polled = takeParentsToPoll(harness)
            if isElsewhere, !polled.isEmpty {
                #expect(polled == [parent])
                harness.owner.recordOutcomeInChildren(ofParent: parent, outcome: outcome, timestamp: Sample.timestamp)
            }
            let unblocked = children.count { harness.owner.task($0)?.status != .blocked }
            #expect((unblocked - last) * Limits.parentResultBytes <= 4 << 20, "one slice")
            last = unblocked
            slices += 1
            _ = harness.runTurn()
        }
        #expect(last == children.count && slices >= 5)
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    @Test func remoteParentIsPolledUntilItFinishes() throws {
        let harness = OwnerHarness(slots: 1)
        let child = try harness.submit(Self.childSpec(of: Sample.task(9)))[0]
        #expect(takeParentsToPoll(harness) == [Sample.task(9)])
        #expect(takeParentsToPoll(harness) == [])
        harness.now = harness.now + Limits.parentPollInterval
        #expect(takeParentsToPoll(harness) == [Sample.task(9)])
        // The new view may have moved the parent to another owner.
        harness.install(view: 2)
        #expect(takeParentsToPoll(harness) == [Sample.task(9)])
        harness.owner.recordOutcomeInChildren(
            ofParent: Sample.task(9), outcome: Self.completed, timestamp: Sample.timestamp)
        #expect(harness.owner.task(child)?.status == .pending)
        harness.now = harness.now + Limits.parentPollInterval
        #expect(takeParentsToPoll(harness) == [])
    }

    @Test func parentIsDeclaredLostOnlyAfterRepeatedNotFoundResponses() throws {
        let harness = OwnerHarness(slots: 1)
        let child = try harness.submit(Self.childSpec(of: Sample.task(9)))[0]
        for poll in 1...Limits.parentNotFoundLimit {
            #expect(takeParentsToPoll(harness) == [Sample.task(9)])
            #expect(harness.owner.task(child)?.status == .blocked)
            harness.owner.handleParentNotFound(Sample.task(9), at: harness.now, timestamp: Sample.timestamp)
            if poll == 1 { harness.owner.resetNotFoundCount(ofParent: Sample.task(9)) }
            if poll == 1 {
                harness.owner.handleParentNotFound(Sample.task(9), at: harness.now, timestamp: Sample.timestamp)
            }
            harness.now = harness.now + Limits.parentNotFoundRetryInterval
        }
        #expect(harness.owner.task(child)?.status == .failed)
        #expect(harness.owner.task(child)?.parents == [ParentOutcome(end: .lost)])
        // The child's failure becomes visible only after it is committed.
        let record = try #require(harness.task(child))
        #expect(harness.owner.isVisible(record) == false)
        let ends = harness.runTurn().others.compactMap { if case .ended(let record) = $0 { record.id } else { nil } }
        #expect(ends == [child])
        #expect(harness.owner.firstInvariantViolation() == nil)
    }

    @Test func newPrimaryTakesOverPollingOfParents() throws {
        let harness = OwnerHarness(slots: 1)
        let child = try harness.submit(Self.childSpec(of: Sample.task(9)))[0]
        _ = takeParentsToPoll(harness)
        let copy = try #require(harness.copy(of: Sample.ledger))
        let other = OwnerHarness(slots: 1)
        other.owner.stepDown(asPrimaryOf: Sample.ledger, into: &other.effects)
        other.install(view: 2, term: 2, copy: copy)
        #expect(other.owner.task(child)?.status == .blocked)
        #expect(takeParentsToPoll(other) == [Sample.task(9)])
        // The old primary stops polling.
        harness.owner.stepDown(asPrimaryOf: Sample.ledger, into: &harness.effects)
        harness.now = harness.now + Limits.parentPollInterval
        #expect(takeParentsToPoll(harness) == [])
    }

    @Test func unblockedTaskDoesNotStartBeforeTheParentOutcomeIsCommitted() throws {
        let harness = OwnerHarness(slots: 1, secondaries: [Sample.replica("b")])
        let child = try harness.submit(Self.childSpec(of: Sample.task(9)))[0]
        harness.owner.recordOutcomeInChildren(
            ofParent: Sample.task(9), outcome: Self.completed, timestamp: Sample.timestamp)
        #expect(harness.owner.task(child)?.status == .pending)
        #expect(harness.runTurn().starts == [])
        #expect(harness.owner.task(child)?.status == .processing)
    }

    @Test func blockedTaskCanBeCancelledChangedOrExpired() throws {
        let harness = OwnerHarness(slots: 1)
        var spec = Self.childSpec(of: Sample.task(9))
        let first = try harness.submit(spec)[0]
        spec.expiry = 1000
        let second = try harness.submit(spec)[0]
        #expect(
            harness.owner.cancel(first, requestID: 5, timestamp: Sample.timestamp, into: &harness.effects) == .cancelled
        )
        let decision = harness.owner.applyChange(
            .change(priority: .high, delay: 500), for: second, requestID: 6, at: harness.now,
            timestamp: Sample.timestamp)
        #expect(decision == .done)
        #expect(harness.owner.task(second)?.status == .blocked)
        #expect(harness.owner.task(second)?.due == harness.now + .milliseconds(500))
        harness.now = harness.now + .seconds(2)
        harness.fireDueTimers()
        #expect(harness.owner.task(second)?.status == .expired)
        #expect(harness.owner.firstInvariantViolation() == nil)
    }
}
