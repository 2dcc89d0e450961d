import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests moving key shards from one home ledger to another.
@Suite struct ShardHandoverTests {
    static let shard = KeyShard(of: "k", in: .idempotency)
    static let moves = [ShardMove(shard: shard, to: LedgerID(2))]

    private func takeShipments(_ harness: OwnerHarness) -> [KeyShipment] {
        harness.commitPendingEntries()
        performMaintenance(harness)
        defer { harness.effects = [] }
        return harness.effects.compactMap { if case .ship(let shipment) = $0 { shipment } else { nil } }
    }

    private func performMaintenance(_ harness: OwnerHarness) {
        harness.owner.performMaintenance(
            replicaCandidates: [], targetCopyCount: 1, at: harness.now, isLinked: { _ in true }, into: &harness.effects)
    }

    private func reportsShardsShipped(_ harness: OwnerHarness) -> Bool {
        performMaintenance(harness)
        defer { harness.effects = [] }
        return harness.effects.contains { effect in
            if case .shardsShipped(Sample.ledger, Term(1), Self.moves, view: 3) = effect { true } else { false }
        }
    }

    @Test func handoverFreezesTheShardShipsItsKeysAndOpensItAtTheNewHome() throws {
        let harness = KeyedSubmissionTests.makeHarness()
        _ = try harness.submitKeyed(KeyedSubmissionTests.makeSpec(key: "k"), id: Sample.task(1))
        harness.install(view: 3, shards: KeyedSubmissionTests.allShards, moves: Self.moves)
        let shipment = try #require(takeShipments(harness).first)
        #expect(throws: KeyedRejection.moving) {
            try harness.submitKeyed(KeyedSubmissionTests.makeSpec(key: "k"), id: Sample.task(2))
        }
        #expect(shipment.bindings.map(\.task) == [Sample.task(1)] && shipment.to == LedgerID(2) && shipment.view == 3)
        #expect(!reportsShardsShipped(harness), "not before the keys are bound")
        harness.owner.finishKeyShipment(shipment, wasStored: false, into: &harness.effects)
        performMaintenance(harness)
        let again = try #require(takeShipments(harness).first)
        #expect(again == shipment)
        harness.owner.finishKeyShipment(again, wasStored: true, into: &harness.effects)
        #expect(takeShipments(harness).isEmpty && reportsShardsShipped(harness))
        #expect(reportsShardsShipped(harness), "a voter may have missed it")

        // The new home receives the keys, but serves the shard only from the next view.
        let other = OwnerHarness()
        let toMine = KeyShipment(from: LedgerID(9), view: 3, to: Sample.ledger, bindings: shipment.bindings)
        other.install(view: 2)
        let isTakenEarly = other.owner.receive(toMine, requestID: 4)
        #expect(!isTakenEarly)
        other.install(view: 3, incomingShards: [Self.shard])
        let isTaken = other.owner.receive(toMine, requestID: 5)
        #expect(isTaken)
        #expect(throws: KeyedRejection.notHome) {
            try other.submitKeyed(KeyedSubmissionTests.makeSpec(key: "k"), id: Sample.task(2))
        }
        other.install(view: 4, shards: [Self.shard])
        #expect(
            try other.submitKeyed(KeyedSubmissionTests.makeSpec(key: "k"), id: Sample.task(2)) == [
                .repeated(Sample.task(1))
            ])
    }

    @Test(arguments: [(true, false, 2), (false, true, 2), (false, false, 1)])
    func ledgerKeepsOnlyTheKeysOfItsShardsAndIncomingOnes(isIncoming: Bool, hasShard: Bool, keyCount: Int) throws {
        let harness = KeyedSubmissionTests.makeHarness()
        _ = try harness.submitKeyed(KeyedSubmissionTests.makeSpec(key: "k"), id: Sample.task(1))
        let marker = OrphanedCopy.restoreInProgressMarkerKey(of: Sample.ledger)
        harness.owner.ledgers[0].rebindKey(marker, to: Sample.task(1), until: harness.now + .seconds(60))
        harness.install(view: 3, shards: hasShard ? [Self.shard] : [], incomingShards: isIncoming ? [Self.shard] : [])
        performMaintenance(harness)
        let keys = harness.owner.ledgers[0].primary.state.keys
        #expect(keys.count == keyCount && keys[marker] != nil)
    }

    @Test(arguments: [(4, false), (5, true)] as [(UInt64, Bool)])
    func keysAreSentAgainOnlyAfterASkippedView(view: UInt64, isSentAgain: Bool) throws {
        let harness = KeyedSubmissionTests.makeHarness()
        _ = try harness.submitKeyed(KeyedSubmissionTests.makeSpec(key: "k"), id: Sample.task(1))
        harness.install(view: 3, shards: KeyedSubmissionTests.allShards, moves: Self.moves)
        harness.owner.finishKeyShipment(
            try #require(takeShipments(harness).first), wasStored: true, into: &harness.effects)
        harness.install(view: view, shards: KeyedSubmissionTests.allShards, moves: Self.moves)
        #expect(takeShipments(harness).isEmpty != isSentAgain)
        performMaintenance(harness)
        let reportedViews = harness.effects.compactMap {
            if case .shardsShipped(_, _, _, let view) = $0 { view } else { nil }
        }
        #expect(reportedViews == (isSentAgain ? [] : [view]))
    }

    /// Only the last batch is sent while the shard is frozen, and it includes the keys that were bound in the meantime.
    @Test func largeShardAcceptsKeysUntilItsLastShipment() throws {
        let harness = KeyedSubmissionTests.makeHarness()
        let names = (0..<12_000).map { KeyName(key: "key \($0)") }.filter { $0.shard.number < 128 }
        harness.owner.ledgers[0].bindKeys(
            names.map {
                KeyBinding(
                    name: $0, body: BodyDigest(high: 0, low: 0), task: Sample.task(1),
                    expiresAt: harness.now + .seconds(60))
            })
        let moves = KeyShard.all(isOrdering: false).prefix(128).map { ShardMove(shard: $0, to: LedgerID(2)) }
        harness.install(view: 3, shards: KeyedSubmissionTests.allShards, moves: moves)
        var lateKeys = (0...).lazy.map { "late \($0)" }.filter { KeyName(key: $0).shard.number == 0 }.makeIterator()
        var (bound, shipped, frozenShipments) = (Set(names), Set<KeyName>(), 0)
        for number in 2..<40 as Range<UInt64> {
            guard let shipment = takeShipments(harness).first, let key = lateKeys.next() else { continue }
            shipped.formUnion(shipment.bindings.map(\.name))
            if (try? harness.submitKeyed(KeyedSubmissionTests.makeSpec(key: key), id: Sample.task(number))) == nil {
                frozenShipments += 1
            } else {
                bound.insert(KeyName(key: key))
            }
            harness.owner.finishKeyShipment(shipment, wasStored: true, into: &harness.effects)
        }
        #expect(shipped == bound && bound.count > names.count + 1 && frozenShipments <= 2)
    }

    @Test(arguments: [false, true]) func orderedTaskPinsTheTwinOfItsShardOnlyInAClusterWithOlderMembers(inPairs: Bool)
        throws
    {
        let harness = KeyedSubmissionTests.makeHarness()
        _ = try harness.submitKeyed(KeyedSubmissionTests.makeSpec(order: "o"), id: Sample.task(1))
        let shard = KeyShard(of: "o", in: .ordering)
        harness.install(
            view: 3, shards: KeyedSubmissionTests.allShards,
            moves: [shard.twin, shard].map { ShardMove(shard: $0, to: LedgerID(2)) }, hasBaseFeatureLevel: inPairs)
        let shards = harness.owner.ledgers[0].shards
        #expect(!shards.isFrozen(shard) && shards.isFrozen(shard.twin) != inPairs && shards.isPinnedByTwins == inPairs)
    }

    @Test func shardsWaitForTheirDelay() {
        let harness = KeyedSubmissionTests.makeHarness()
        harness.install(
            view: 3, shards: KeyedSubmissionTests.allShards, moves: Self.moves, shardMoveDelay: .seconds(600))
        #expect(takeShipments(harness).isEmpty && !reportsShardsShipped(harness))
        harness.now += .seconds(600)
        performMaintenance(harness)
        #expect(takeShipments(harness).isEmpty && reportsShardsShipped(harness))
    }

    @Test func emptyShardIsHandedOverWithoutAShipment() {
        let harness = KeyedSubmissionTests.makeHarness()
        harness.install(view: 3, shards: KeyedSubmissionTests.allShards, moves: Self.moves)
        #expect(takeShipments(harness).isEmpty)
        #expect(reportsShardsShipped(harness))
    }

    @Test func viewWithoutTheMoveCancelsTheHandover() throws {
        let harness = KeyedSubmissionTests.makeHarness()
        _ = try harness.submitKeyed(KeyedSubmissionTests.makeSpec(key: "k"), id: Sample.task(1))
        harness.install(view: 3, shards: KeyedSubmissionTests.allShards, moves: Self.moves)
        let shipment = try #require(takeShipments(harness).first)
        harness.install(view: 4, shards: KeyedSubmissionTests.allShards)
        #expect(
            try harness.submitKeyed(KeyedSubmissionTests.makeSpec(key: "k"), id: Sample.task(2)) == [
                .repeated(Sample.task(1))
            ])
        harness.owner.finishKeyShipment(shipment, wasStored: true, into: &harness.effects)
        #expect(!reportsShardsShipped(harness))
    }

    @Test func keysAreNotShippedUntilEarlierEntriesAreCommitted() throws {
        let secondary = Sample.replica("b")
        let harness = KeyedSubmissionTests.makeHarness(secondaries: [secondary])
        _ = try harness.submitKeyed(KeyedSubmissionTests.makeSpec(key: "k"), id: Sample.task(1))
        harness.install(view: 3, secondaries: [secondary], shards: KeyedSubmissionTests.allShards, moves: Self.moves)
        #expect(takeShipments(harness).isEmpty)
    }

    @Test func shardDoesNotMoveWhileItHasUnfinishedOrderedTasks() throws {
        let shard = KeyShard(of: "o", in: .ordering)
        let harness = KeyedSubmissionTests.makeHarness()
        _ = try harness.submitKeyed(KeyedSubmissionTests.makeSpec(order: "o"), id: Sample.task(1))
        harness.install(
            view: 3, shards: KeyedSubmissionTests.allShards, moves: [ShardMove(shard: shard, to: LedgerID(2))])
        #expect(
            try harness.submitKeyed(KeyedSubmissionTests.makeSpec(order: "o"), id: Sample.task(2)) == [
                .accepted(Sample.task(2))
            ])
        for _ in 0..<2 {
            harness.reportOutcome(try #require(harness.runTurn().starts.first).attempt, .completed([]))
            harness.commitPendingEntries()
        }
        performMaintenance(harness)
        #expect(throws: KeyedRejection.moving) {
            try harness.submitKeyed(KeyedSubmissionTests.makeSpec(order: "o"), id: Sample.task(3))
        }
    }

    /// A full copy of a ledger includes its keys, even those of evicted tasks, both in memory and on disk.
    @Test func keysSurviveAFullCopyJournalReplayAndSnapshot() throws {
        var source = LedgerPrimary<Int>(LedgerCopy(id: Sample.ledger), term: .first, viewNumber: 1)
        let binding = KeyBinding(
            name: KeyName(key: "k"), body: BodyDigest(high: 1, low: 2), task: Sample.task(7),
            expiresAt: Sample.instant(9))
        source.append(.keysBound([binding]))
        for number in 1...20_000 { source.append(.duplicateDiscarded(Sample.task(UInt64(number)))) }
        _ = source.takeUnwrittenEntries()
        source.markDurable(upTo: .max)
        _ = source.takeCommitted()
        source.addLearner(Sample.replica("b"))
        var replica = Replica(id: Sample.ledger)
        var journal: [JournalRecord] = []
        for _ in 0..<10 {
            var effects: [ReplicationEffect] = []
            var parts = Int.max
            source.replicateNewEntries(isConnected: { _ in true }, copyChunkBudget: &parts, into: &effects)
            for effect in effects {
                let reply: ReplicaReply
                let epochOfReply: UInt32
                switch effect {
                case .append(let request, _, let epoch):
                    (reply, epochOfReply) = (replica.handle(request, into: &journal), epoch)
                case .copy(let request, _, let epoch):
                    (reply, epochOfReply) = (replica.handle(request, into: &journal), epoch)
                default: continue
                }
                var more: [ReplicationEffect] = []
                _ = source.handleReply(reply, from: Sample.name("b"), epoch: epochOfReply, at: .zero, into: &more)
            }
        }
        #expect(replica.copy.state.keys[binding.name] == binding)
        #expect(journal.contains { if case .copyKeys(_, .incoming, [binding]) = $0 { true } else { false } })
        var stored = StoredLedgers()
        for record in journal { try stored.apply(record) }
        #expect(stored.copies.first?.state.keys[binding.name] == binding)

        var writer = SnapshotWriter()
        stored.handleSnapshotStart()
        while let records = writer.nextRecords(
            ledgers: [Sample.ledger], within: Bound(bytes: 64), replicaOfLedger: { _ in replica.copy })
        {
            for record in records { try stored.apply(record) }
        }
        stored.handleSnapshotEnd()
        #expect(stored.copies.first?.state.keys[binding.name] == binding)
    }
}
