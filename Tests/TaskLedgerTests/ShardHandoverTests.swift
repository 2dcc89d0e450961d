import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Key shards on their way from one home to another.
@Suite struct ShardHandoverTests {
    static let shard = KeyShard(of: "k", in: .idempotency)
    static let moves = [ShardMove(shard: shard, to: LedgerID(2))]

    private func shipments(_ bench: OwnerBench) -> [KeyShipment] {
        bench.collect()
        upkeep(bench)
        defer { bench.effects = [] }
        return bench.effects.compactMap { if case .ship(let shipment) = $0 { shipment } else { nil } }
    }

    private func upkeep(_ bench: OwnerBench) {
        bench.owner.performMaintenance(
            candidates: [], copies: 1, at: bench.now, isLinked: { _ in true }, into: &bench.effects)
    }

    private func isSaid(_ bench: OwnerBench) -> Bool {
        upkeep(bench)
        defer { bench.effects = [] }
        return bench.effects.contains { effect in
            if case .shardsShipped(Sample.ledger, Term(1), Self.moves, view: 3) = effect { true } else { false }
        }
    }

    @Test func freezeShipTellOpen() throws {
        let bench = KeyedSubmissionTests.bench()
        _ = try bench.submitKeyed(KeyedSubmissionTests.spec(key: "k"), id: Sample.task(1))
        bench.install(view: 3, shards: KeyedSubmissionTests.allShards, moves: Self.moves)
        #expect(throws: KeyedRejection.moving) {
            try bench.submitKeyed(KeyedSubmissionTests.spec(key: "k"), id: Sample.task(2))
        }
        let shipment = try #require(shipments(bench).first)
        #expect(shipment.bindings.map(\.task) == [Sample.task(1)] && shipment.to == LedgerID(2) && shipment.view == 3)
        #expect(!isSaid(bench), "not before the keys are bound")
        bench.owner.handleShipmentResult(shipment, isBound: false, into: &bench.effects)
        let again = try #require(shipments(bench).first)
        #expect(again == shipment)
        bench.owner.handleShipmentResult(again, isBound: true, into: &bench.effects)
        #expect(isSaid(bench))
        #expect(isSaid(bench), "a voter may have missed it")

        // The other home, which opens with the next view.
        let other = OwnerBench()
        other.install(view: 3)
        let toMine = KeyShipment(from: LedgerID(9), view: 3, to: Sample.ledger, bindings: shipment.bindings)
        let isTaken = other.owner.receive(toMine, request: 5)
        #expect(isTaken)
        #expect(throws: KeyedRejection.notHome) {
            try other.submitKeyed(KeyedSubmissionTests.spec(key: "k"), id: Sample.task(2))
        }
        other.install(view: 4, shards: [Self.shard])
        #expect(
            try other.submitKeyed(KeyedSubmissionTests.spec(key: "k"), id: Sample.task(2)) == [
                .repeated(Sample.task(1))
            ])
    }

    @Test func withoutKeysNothingIsShipped() {
        let bench = KeyedSubmissionTests.bench()
        bench.install(view: 3, shards: KeyedSubmissionTests.allShards, moves: Self.moves)
        #expect(shipments(bench).isEmpty)
        #expect(isSaid(bench))
    }

    @Test func anotherViewBeginsAnew() throws {
        let bench = KeyedSubmissionTests.bench()
        _ = try bench.submitKeyed(KeyedSubmissionTests.spec(key: "k"), id: Sample.task(1))
        bench.install(view: 3, shards: KeyedSubmissionTests.allShards, moves: Self.moves)
        let shipment = try #require(shipments(bench).first)
        bench.install(view: 4, shards: KeyedSubmissionTests.allShards)
        #expect(
            try bench.submitKeyed(KeyedSubmissionTests.spec(key: "k"), id: Sample.task(2)) == [
                .repeated(Sample.task(1))
            ])
        bench.owner.handleShipmentResult(shipment, isBound: true, into: &bench.effects)
        #expect(!isSaid(bench))
    }

    @Test func whatWasAcceptedBeforeHasToBeCommittedFirst() throws {
        let backup = Sample.replica("b")
        let bench = KeyedSubmissionTests.bench(backups: [backup])
        _ = try bench.submitKeyed(KeyedSubmissionTests.spec(key: "k"), id: Sample.task(1))
        bench.install(view: 3, backups: [backup], shards: KeyedSubmissionTests.allShards, moves: Self.moves)
        #expect(shipments(bench).isEmpty)
    }

    @Test func anOpenOrderKeepsItsShard() throws {
        let shard = KeyShard(of: "o", in: .ordering)
        let bench = KeyedSubmissionTests.bench()
        _ = try bench.submitKeyed(KeyedSubmissionTests.spec(order: "o"), id: Sample.task(1))
        bench.install(
            view: 3, shards: KeyedSubmissionTests.allShards, moves: [ShardMove(shard: shard, to: LedgerID(2))])
        #expect(
            try bench.submitKeyed(KeyedSubmissionTests.spec(order: "o"), id: Sample.task(2)) == [
                .accepted(Sample.task(2))
            ])
        for _ in 0..<2 {
            bench.report(try #require(bench.turn().starts.first).attempt, .completed([]))
            bench.collect()
        }
        upkeep(bench)
        #expect(throws: KeyedRejection.moving) {
            try bench.submitKeyed(KeyedSubmissionTests.spec(order: "o"), id: Sample.task(3))
        }
    }

    /// A whole copy of a ledger has its keys, those of forgotten tasks too; on the disk as well.
    @Test func aCopyHasTheKeys() throws {
        var source = LedgerPrimary<Int>(LedgerCopy(id: Sample.ledger), term: .first, viewNumber: 1)
        let binding = KeyBinding(
            name: KeyName(key: "k"), body: BodyDigest(high: 1, low: 2), task: Sample.task(7),
            expiresAt: Sample.instant(9))
        source.append(.keysBound([binding]))
        for number in 1...20_000 { source.append(.duplicateDiscarded(Sample.task(UInt64(number)))) }
        _ = source.takeUnwritten()
        source.markDurable(upTo: .max)
        _ = source.takeCommitted()
        source.addLearner(Sample.replica("b"))
        var replica = Replica(id: Sample.ledger)
        var journal: [JournalRecord] = []
        for _ in 0..<10 {
            var effects: [ReplicationEffect] = []
            var parts = Int.max
            source.flush(isLinked: { _ in true }, parts: &parts, into: &effects)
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
                _ = source.handle(reply, from: Sample.name("b"), epoch: epochOfReply, at: .zero, into: &more)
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
            ledgers: [Sample.ledger], within: Bound(bytes: 64), copy: { _ in replica.copy })
        {
            for record in records { try stored.apply(record) }
        }
        stored.handleSnapshotEnd()
        #expect(stored.copies.first?.state.keys[binding.name] == binding)
    }
}
