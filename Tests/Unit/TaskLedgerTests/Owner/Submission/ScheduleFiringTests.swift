import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests that a schedule's home ledger creates one task per firing, however many times and by whichever node the firing
/// is submitted.
@Suite struct ScheduleFiringTests {
    private static let spec = TaskSpec(type: "t", payload: Array("1".utf8))

    private static func makeFiring(_ second: Int64, version: UInt64 = 3) -> Firing {
        Firing(schedule: "nightly", version: version, time: Timestamp(milliseconds: second * 1000))
    }

    private static func fire(
        _ harness: OwnerHarness, _ firing: Firing, _ number: UInt64, _ overlap: OverlapPolicy = .queue
    ) throws -> FiringDecision {
        let spec = spec.makeSpec(forFiring: firing, delayMilliseconds: 0)
        return try harness.owner.fireSchedule(
            taskSpec: spec, taskID: Sample.task(number), overlapPolicy: overlap, homeLedger: Sample.ledger,
            requestID: number, at: harness.now,
            timestamp: Sample.timestamp, into: &harness.effects)
    }

    @Test func firingIsEncodedInReservedKeys() throws {
        let firing = Firing(schedule: "a.b-c", version: .max, time: Timestamp(milliseconds: 1_700_000_000_123))
        let task = Self.spec.makeSpec(forFiring: firing, delayMilliseconds: 500)
        #expect(task.firing == firing)
        #expect(task.delay == 500 && task.idempotency?.window == Limits.firingKeyMilliseconds)
        #expect(TaskSpec.isReserved(key: try #require(task.orderingKey)))
        #expect(TaskSpec.isReserved(key: try #require(task.idempotency?.key)))
        #expect(Self.spec.firing == nil)
        #expect(KeyedSubmissionTests.makeSpec(key: "3/5", order: "schedule/a").firing == nil)
        let later = Self.spec.makeSpec(forFiring: Self.makeFiring(1), delayMilliseconds: 0)
        #expect(later.homeShard == Self.spec.makeSpec(forFiring: Self.makeFiring(2), delayMilliseconds: 0).homeShard)
        var expiring = Self.spec
        expiring.expiry = 1000
        #expect(
            expiring.makeSpec(forFiring: firing, delayMilliseconds: 500).expiry == 1500,
            "the delay does not shorten the expiry")
    }

    @Test func eachFiringTimeAndVersionCreatesOneTask() throws {
        let harness = KeyedSubmissionTests.makeHarness()
        #expect(try Self.fire(harness, Self.makeFiring(1), 1) == .decided(.fired(Sample.task(1))))
        #expect(try Self.fire(harness, Self.makeFiring(1), 2) == .decided(.fired(Sample.task(1))), "again")
        #expect(try Self.fire(harness, Self.makeFiring(2), 3) == .decided(.fired(Sample.task(3))))
        #expect(try Self.fire(harness, Self.makeFiring(1, version: 4), 4) == .decided(.fired(Sample.task(4))))
        #expect(harness.owner.unfinishedCount == 3)
    }

    @Test func lastFiringIsTheLatestTimeForEachVersion() throws {
        let harness = KeyedSubmissionTests.makeHarness()
        func lastFiringSecond(_ version: UInt64) -> Int64? {
            harness.owner.lastFiring(ofSchedule: "nightly", version: version, in: Sample.ledger).map {
                $0.milliseconds / 1000
            }
        }
        #expect(lastFiringSecond(3) == nil)
        _ = try Self.fire(harness, Self.makeFiring(5), 1)
        _ = try Self.fire(harness, Self.makeFiring(9), 2, .skip)
        _ = try Self.fire(harness, Self.makeFiring(7, version: 4), 3)
        #expect(lastFiringSecond(3) == 9 && lastFiringSecond(4) == 7)
        _ = try Self.fire(harness, Self.makeFiring(6), 4)
        #expect(lastFiringSecond(3) == 9, "an earlier time changes nothing")
        // The firing marker still records the time long after the firing's idempotency key has expired.
        harness.now += .seconds(86_400)
        for second in 0..<UInt64(5) {
            _ = try Self.fire(harness, Self.makeFiring(100 + Int64(second), version: 4), 9 + second)
        }
        #expect(lastFiringSecond(3) == 9 && lastFiringSecond(4) == 104)
    }

    @Test func firingOfAnEarlierPrimaryIsAdoptedUnlessALaterFiringExists() throws {
        for (decided, adopts) in [(Int64(1), true), (3, false)] {
            let harness = KeyedSubmissionTests.makeHarness()
            _ = try Self.fire(harness, Self.makeFiring(decided), 1)
            let spec = Self.spec.makeSpec(forFiring: Self.makeFiring(2), delayMilliseconds: 0)
            harness.owner.adoptDivergedEntries(
                [LedgerEntry(position: Sample.position(1, 9), event: .accepted(Sample.acceptance(7, spec)))],
                into: Sample.ledger, at: harness.now, effects: &harness.effects)
            #expect((harness.owner.task(Sample.task(7)) != nil) == adopts)
        }
    }

    @Test func firingDecisionsSurviveFailover() throws {
        let harness = KeyedSubmissionTests.makeHarness()
        _ = try Self.fire(harness, Self.makeFiring(1), 1)
        _ = try Self.fire(harness, Self.makeFiring(2), 2, .skip)
        harness.install(view: 3, term: 2, shards: KeyedSubmissionTests.allShards)
        #expect(try Self.fire(harness, Self.makeFiring(1), 5) == .decided(.fired(Sample.task(1))))
        #expect(try Self.fire(harness, Self.makeFiring(2), 6, .queue) == .decided(.skipped(Sample.task(1))))
        #expect(harness.owner.unfinishedCount == 1)
    }

    @Test(arguments: [
        (OverlapPolicy.skip, FiringRecord.Outcome.skipped(Sample.task(1)), 1),
        (.queue, .fired(Sample.task(2)), 2), (.replace, .fired(Sample.task(2)), 1),
    ])
    func overlappingFiringFollowsTheOverlapPolicy(
        overlap: OverlapPolicy, outcome: FiringRecord.Outcome, unfinishedCount: Int
    ) throws {
        let harness = KeyedSubmissionTests.makeHarness(slots: 0)
        _ = try Self.fire(harness, Self.makeFiring(1), 1, overlap)
        #expect(try Self.fire(harness, Self.makeFiring(2), 2, overlap) == .decided(outcome))
        #expect(harness.owner.unfinishedCount == unfinishedCount)
        let second = harness.owner.task(Sample.task(2))
        switch overlap {
        case .skip: #expect(second == nil)
        case .queue: #expect(second?.status == .blocked)
        case .replace:
            #expect(second?.status == .pending)
            #expect(harness.owner.task(Sample.task(1))?.status == .cancelled)
        }
    }

    @Test func replacePolicyCancelsTheRunningTaskAndBlocksTheNext() throws {
        let harness = KeyedSubmissionTests.makeHarness(slots: 1)
        _ = try Self.fire(harness, Self.makeFiring(1), 1, .replace)
        _ = harness.runTurn()
        #expect(harness.owner.task(Sample.task(1))?.status == .processing)
        _ = try Self.fire(harness, Self.makeFiring(2), 2, .replace)
        #expect(harness.owner.task(Sample.task(1))?.isCancelRequested == true)
        #expect(harness.owner.task(Sample.task(2))?.status == .blocked)
    }

    @Test func firingIsRejectedIfItsShardIsElsewhereOrMoving() throws {
        let harness = KeyedSubmissionTests.makeHarness()
        harness.install(view: 3, shards: [])
        #expect(throws: KeyedRejection.notHome) { try Self.fire(harness, Self.makeFiring(1), 1) }
        let shard = try #require(Self.spec.makeSpec(forFiring: Self.makeFiring(1), delayMilliseconds: 0).homeShard)
        harness.install(
            view: 4, shards: KeyedSubmissionTests.allShards, moves: [ShardMove(shard: shard, to: LedgerID(9))])
        #expect(throws: KeyedRejection.moving) { try Self.fire(harness, Self.makeFiring(1), 1) }
    }

    @Test func fullQueueRejectsAFiringWithoutCancellingThePreviousTask() throws {
        let harness = KeyedSubmissionTests.makeHarness(slots: 0)
        _ = try Self.fire(harness, Self.makeFiring(1), 1, .replace)
        harness.owner.setQueueRules(["default": QueueRules(maxLength: 1)])
        #expect(try Self.fire(harness, Self.makeFiring(2), 2, .replace) == .queueFull)
        #expect(harness.owner.task(Sample.task(1))?.status == .pending)
        // Skipping a firing needs no queue capacity.
        #expect(try Self.fire(harness, Self.makeFiring(2), 2, .skip) == .decided(.skipped(Sample.task(1))))
    }
}
