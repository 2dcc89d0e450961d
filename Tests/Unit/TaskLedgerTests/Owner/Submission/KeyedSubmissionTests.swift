import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests whether a key's home ledger accepts, deduplicates or rejects submissions with idempotency and ordering keys.
@Suite struct KeyedSubmissionTests {
    static let allShards = Set((0..<Limits.keyShards).map { KeyShard(rawValue: $0) })

    static func makeHarness(slots: Int = 4, secondaries: [StoreHolder] = []) -> OwnerHarness {
        let harness = OwnerHarness(slots: slots, secondaries: secondaries)
        harness.install(view: 2, secondaries: secondaries, shards: allShards)
        return harness
    }

    static func makeSpec(
        key: String? = nil, body: UInt64 = 1, order: String? = nil, window: UInt64 = 60_000, delay: UInt64 = 0,
        expiry: UInt64? = nil
    ) -> TaskSpec {
        var spec = TaskSpec(type: "t")
        spec.idempotency = key.map { .init(key: $0, body: BodyDigest(high: 0, low: body), window: window) }
        spec.orderingKey = order
        spec.delay = delay
        spec.expiry = expiry
        return spec
    }

    struct Step: Sendable {
        var spec: TaskSpec
        /// Time since the previous step, in milliseconds.
        var delayMilliseconds: Int64 = 0
        var expected: KeyedDecision
    }

    static let table: [(title: String, steps: [Step])] = [
        (
            "a repeated request, and a different request",
            [
                Step(spec: makeSpec(key: "k"), expected: .accepted(Sample.task(0))),
                Step(spec: makeSpec(key: "k"), expected: .repeated(Sample.task(0))),
                Step(spec: makeSpec(key: "k", body: 2), expected: .conflict(Sample.task(0))),
                Step(spec: makeSpec(key: "l", body: 2), expected: .accepted(Sample.task(3))),
            ]
        ),
        (
            "the key is free again after it expires",
            [
                Step(spec: makeSpec(key: "k", window: 1000), expected: .accepted(Sample.task(0))),
                Step(spec: makeSpec(key: "k", body: 2), delayMilliseconds: 999, expected: .conflict(Sample.task(0))),
                Step(spec: makeSpec(key: "k", body: 2), delayMilliseconds: 1, expected: .accepted(Sample.task(2))),
                Step(spec: makeSpec(key: "k"), expected: .conflict(Sample.task(2))),
            ]
        ),
        (
            "the key's lifetime starts when the task is due",
            [
                Step(spec: makeSpec(key: "k", window: 1000, delay: 5000), expected: .accepted(Sample.task(0))),
                Step(
                    spec: makeSpec(key: "k", window: 1000, delay: 5000), delayMilliseconds: 5999,
                    expected: .repeated(Sample.task(0))),
            ]
        ),
        (
            "a request that is sent again after it would have expired, and a new one that comes too late",
            [
                Step(spec: makeSpec(key: "k", expiry: 1000), expected: .accepted(Sample.task(0))),
                Step(spec: makeSpec(key: "k", expiry: 0), delayMilliseconds: 2000, expected: .repeated(Sample.task(0))),
                Step(spec: makeSpec(key: "l", expiry: 0), expected: .late(Sample.task(2))),
            ]
        ),
        (
            "the same key with a different ordering key is a different key",
            [
                Step(spec: makeSpec(key: "k", order: "a"), expected: .accepted(Sample.task(0))),
                Step(spec: makeSpec(key: "k", order: "b"), expected: .accepted(Sample.task(1))),
                Step(spec: makeSpec(key: "k", order: "a"), expected: .repeated(Sample.task(0))),
            ]
        ),
        (
            "ordering keys create no bindings",
            [
                Step(spec: makeSpec(order: "a"), expected: .accepted(Sample.task(0))),
                Step(spec: makeSpec(order: "a"), expected: .accepted(Sample.task(1))),
            ]
        ),
    ]

    @Test(arguments: table.indices) func submissionSequencesGetTheExpectedDecisions(row: Int) throws {
        let (title, steps) = Self.table[row]
        let harness = Self.makeHarness()
        for (number, step) in steps.enumerated() {
            harness.now += .milliseconds(step.delayMilliseconds)
            let decisions = try harness.submitKeyed(step.spec, id: Sample.task(UInt64(number)))
            #expect(decisions == [step.expected], "\(title), step \(number)")
        }
    }

    @Test func duplicateTaskIDIsNotAcceptedTwice() throws {
        let harness = Self.makeHarness()
        _ = try harness.submitKeyed(Self.makeSpec(order: "a"), id: Sample.task(1))
        #expect(try harness.submitKeyed(Self.makeSpec(order: "a"), id: Sample.task(1)) == [.repeated(Sample.task(1))])
        #expect(harness.owner.unfinishedCount == 1)
    }

    /// A ledger copy does not list its evicted tasks. It records only that tasks up to a certain ID may have been
    /// evicted.
    @Test func idOlderThanEvictedTasksIsAcceptedUnlessResentWithoutAKey() throws {
        var copy = LedgerCopy(id: Sample.ledger)
        copy.recordEvictions(upTo: Sample.task(1000))
        let harness = OwnerHarness()
        harness.stepDown()
        harness.install(view: 3, term: 2, copy: copy, shards: Self.allShards)
        #expect(try harness.submitKeyed(Self.makeSpec(order: "a"), id: Sample.task(7)) == [.accepted(Sample.task(7))])
        #expect(
            try harness.submitKeyed(Self.makeSpec(order: "a"), id: Sample.task(8), isResend: true) == [
                .unknown(Sample.task(8))
            ])
        #expect(
            try harness.submitKeyed(Self.makeSpec(key: "k"), id: Sample.task(9), isResend: true) == [
                .accepted(Sample.task(9))
            ]
        )
    }

    @Test func submissionIsRejectedOutsideTheKeysHomeLedger() {
        let harness = Self.makeHarness()
        let spec = Self.makeSpec(key: "k")
        harness.install(view: 3, shards: Self.allShards.subtracting([KeyShard(of: "k", in: .idempotency)]))
        #expect(throws: KeyedRejection.notHome) { try harness.submitKeyed(spec, id: Sample.task(1)) }
        #expect(throws: KeyedRejection.notHome) {
            try harness.owner.submit(
                [spec], ids: [Sample.task(1)], isResend: [false], homeLedger: LedgerID(9), requestID: 1, at: harness.now
            )
        }
        #expect(harness.owner.unfinishedCount == 0)
    }

    @Test func submissionIsNotConfirmedBeforeItsKeyBindingIsCommitted() throws {
        let secondary = Sample.replica("b")
        let harness = Self.makeHarness(secondaries: [secondary])
        _ = try harness.submitKeyed(Self.makeSpec(key: "k"), id: Sample.task(1))
        _ = try harness.submitKeyed(Self.makeSpec(key: "k"), id: Sample.task(2))
        harness.commitPendingEntries()
        #expect(!harness.effects.contains { if case .accepted = $0 { true } else { false } })
    }

    @Test func idempotencyKeysSurviveFailover() throws {
        let harness = Self.makeHarness()
        _ = try harness.submitKeyed(Self.makeSpec(key: "k"), id: Sample.task(1))
        let attempt = try #require(harness.runTurn().starts.first).attempt
        harness.reportOutcome(attempt, .completed([]))
        harness.commitPendingEntries()
        harness.effects = []
        harness.stepDown()
        let copy = try #require(
            harness.effects.lazy.compactMap { if case .deposed(let copy) = $0 { copy } else { nil } }.first)
        let other = Self.makeHarness()
        other.stepDown()
        other.install(view: 3, term: 2, copy: copy, shards: Self.allShards)
        #expect(try other.submitKeyed(Self.makeSpec(key: "k"), id: Sample.task(5)) == [.repeated(Sample.task(1))])
        #expect(
            try other.submitKeyed(Self.makeSpec(key: "k", body: 7), id: Sample.task(5)) == [.conflict(Sample.task(1))])
    }

    @Test func uncommittedTaskIsNotAdoptedIfItsKeyIsAlreadyBound() throws {
        let harness = Self.makeHarness()
        _ = try harness.submitKeyed(Self.makeSpec(key: "k"), id: Sample.task(1))
        for (id, spec, isAdopted) in [
            (Sample.task(2), Self.makeSpec(key: "k"), false), (Sample.task(3), Self.makeSpec(key: "l"), true),
        ] {
            let acceptance = Acceptance(id: id, spec: spec, at: harness.now)
            harness.adopt([LedgerEntry(position: Sample.position(1, 9), event: .accepted(acceptance))])
            #expect((harness.owner.task(id) != nil) == isAdopted)
        }
        harness.install(view: 3, shards: [])
        let acceptance = Acceptance(id: Sample.task(4), spec: Self.makeSpec(key: "m"), at: harness.now)
        harness.adopt([LedgerEntry(position: Sample.position(1, 9), event: .accepted(acceptance))])
        #expect(harness.owner.task(Sample.task(4)) == nil, "another ledger may have bound the key")
    }

    /// The idempotency key of a workflow covers all of its tasks.
    @Test func workflowIsAcceptedOncePerIdempotencyKey() throws {
        func makeWorkflowSpecs(_ root: UInt64, body: UInt64 = 1) -> (specs: [TaskSpec], ids: [TaskID]) {
            let ids = (0..<3).map { Sample.task(root + $0) }
            var specs = [Self.makeSpec(key: "k", body: body), TaskSpec(type: "t"), TaskSpec(type: "t")]
            for index in specs.indices {
                specs[index].workflow = WorkflowPart(
                    workflow: ids[0], ref: "\(index)", role: index == 0 ? .root(WorkflowPlan()) : .step)
            }
            return (specs, ids)
        }
        func submit(_ harness: OwnerHarness, _ root: UInt64, body: UInt64 = 1) throws -> [KeyedDecision] {
            let (specs, ids) = makeWorkflowSpecs(root, body: body)
            return try harness.owner.submit(
                specs, ids: ids, isResend: [false, false, false], homeLedger: Sample.ledger, requestID: 1,
                at: harness.now)
        }
        let harness = Self.makeHarness()
        #expect(try submit(harness, 10) == [.accepted(Sample.task(10))])
        #expect(harness.owner.unfinishedCount == 3)
        #expect(try submit(harness, 20) == [.repeated(Sample.task(10))])
        #expect(try submit(harness, 20, body: 2) == [.conflict(Sample.task(10))])
        #expect(try harness.submitKeyed(Self.makeSpec(key: "k"), id: Sample.task(30)) == [.repeated(Sample.task(10))])

        // An uncommitted workflow from an earlier primary is not adopted, because the key is already bound.
        let (late, ids) = makeWorkflowSpecs(40)
        let acceptances = zip(ids, late).map { Acceptance(id: $0, spec: $1, at: harness.now) }
        harness.adopt([LedgerEntry(position: Sample.position(1, 9), event: .acceptedTogether(acceptances))])
        #expect(harness.owner.task(Sample.task(40)) == nil && harness.owner.unfinishedCount == 3)

        harness.owner.setQueueRules(["default": QueueRules(maxLength: 3)])
        let other = Self.makeHarness()
        other.owner.setQueueRules(["default": QueueRules(maxLength: 2)])
        #expect(try submit(other, 10) == [.queueFull(Sample.task(10))])
        #expect(other.owner.unfinishedCount == 0)
        #expect(try submit(harness, 50) == [.repeated(Sample.task(10))], "a known key needs no capacity")
    }

    /// A full node still responds to known keys, but rejects new tasks.
    @Test func fullNodeStillRecognizesRepeatedSubmissions() throws {
        let harness = OwnerHarness(maxQueued: 1)
        harness.install(view: 2, shards: Self.allShards)
        _ = try harness.submitKeyed(Self.makeSpec(key: "k"), id: Sample.task(1))
        #expect(try harness.submitKeyed(Self.makeSpec(key: "k"), id: Sample.task(2)) == [.repeated(Sample.task(1))])
        #expect(
            try harness.submitKeyed(Self.makeSpec(key: "k", body: 2), id: Sample.task(2)) == [.conflict(Sample.task(1))]
        )
        #expect(throws: KeyedRejection.full) { try harness.submitKeyed(Self.makeSpec(key: "l"), id: Sample.task(2)) }
    }

    /// Expired keys must be pruned to free capacity, even though no key has been bound since they expired.
    @Test func fullKeyTableAcceptsNewKeysAfterOldKeysExpire() throws {
        var settings = TaskOwner.Settings(slots: 1)
        settings.maxKeyBytes = 2 * KeyBindings.estimatedBytes(of: .key(""))
        let harness = OwnerHarness()
        harness.owner = TaskOwner(me: Sample.me, settings: settings, seed: 1)
        harness.install(view: 2, shards: Self.allShards)
        for number: UInt64 in 1...2 {
            _ = try harness.submitKeyed(Self.makeSpec(key: "\(number)", window: 1000), id: Sample.task(number))
        }
        #expect(throws: KeyedRejection.keysFull) {
            try harness.submitKeyed(Self.makeSpec(key: "3"), id: Sample.task(3))
        }
        #expect(try harness.submitKeyed(Self.makeSpec(key: "1"), id: Sample.task(3)) == [.repeated(Sample.task(1))])
        #expect(try harness.submitKeyed(Self.makeSpec(order: "o"), id: Sample.task(4)) == [.accepted(Sample.task(4))])
        harness.now += .seconds(31)
        #expect(harness.owner.secondsUntilKeyCapacity(in: Sample.ledger, at: harness.now) == 30)
        harness.now += .seconds(31)
        #expect(harness.owner.secondsUntilKeyCapacity(in: Sample.ledger, at: harness.now) == 1)
        #expect(try harness.submitKeyed(Self.makeSpec(key: "3"), id: Sample.task(3)) == [.accepted(Sample.task(3))])
    }
}

extension OwnerHarness {
    func submitKeyed(_ spec: TaskSpec, id: TaskID, isResend: Bool = false) throws -> [KeyedDecision] {
        try owner.submit([spec], ids: [id], isResend: [isResend], homeLedger: Sample.ledger, requestID: 1, at: now)
    }
}
