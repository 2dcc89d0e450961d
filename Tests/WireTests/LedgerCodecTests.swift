import ApusPrimitives
import ApusTaskLedger
import ApusWire
import Testing

/// Codec of tasks, of ledger entries, and of what owners, replicas and executors say to each other.
@Suite struct LedgerCodecTests {
    /// One kind of value with a codec: how to draw one, and how it survives.
    struct Kind: Sendable, CustomTestStringConvertible {
        let testDescription: String
        /// A random value's bytes.
        let sample: @Sendable (inout SeededGenerator) -> [UInt8]
        /// What decoding the bytes and encoding the value again gives.
        let recode: @Sendable ([UInt8]) throws(WireError) -> [UInt8]
        /// Whether decoding gives back the value that was drawn.
        let survives: @Sendable (inout SeededGenerator) throws -> Bool

        init<Value: Equatable & Sendable>(
            _ name: String, _ draw: @escaping @Sendable (inout SeededGenerator) -> Value,
            _ write: @escaping @Sendable (inout ByteWriter, Value) -> Void,
            _ read: @escaping @Sendable (inout ByteReader) throws(WireError) -> Value
        ) {
            testDescription = name
            @Sendable func encode(_ value: Value) -> [UInt8] {
                var writer = ByteWriter(now: now)
                write(&writer, value)
                return writer.bytes
            }
            @Sendable func decode(_ bytes: [UInt8]) throws(WireError) -> Value {
                var reader = ByteReader(bytes, now: now)
                let value = try read(&reader)
                try reader.finish()
                return value
            }
            sample = { encode(draw(&$0)) }
            recode = { (bytes) throws(WireError) in encode(try decode(bytes)) }
            survives = { generator in
                let value = draw(&generator)
                return try decode(encode(value)) == value
            }
        }
    }

    /// On whose clock the samples are written and read.
    static let now = Instant(nanoseconds: 5_000_000_000)

    static let kinds: [Kind] = [
        Kind("spec", { $0.spec() }, { $0.writeTaskSpec($1) }, { (r) throws(WireError) in try r.readTaskSpec() }),
        Kind(
            "acceptance", { $0.acceptance() }, { $0.writeAcceptance($1) },
            { (r) throws(WireError) in try r.readAcceptance() }),
        Kind("lease", { $0.lease() }, { $0.writeLease($1) }, { (r) throws(WireError) in try r.readLease() }),
        Kind(
            "failure", { $0.failure() }, { $0.writeTaskFailure($1) },
            { (r) throws(WireError) in try r.readTaskFailure() }),
        Kind(
            "event", { $0.event() }, { $0.writeLedgerEvent($1) }, { (r) throws(WireError) in try r.readLedgerEvent() }),
        Kind(
            "entry", { $0.entry() }, { $0.writeLedgerEntry($1) }, { (r) throws(WireError) in try r.readLedgerEntry() }),
        Kind(
            "place", { $0.place() }, { $0.writeLogPosition($1) }, { (r) throws(WireError) in try r.readLogPosition() }),
        Kind(
            "record", { $0.record() }, { $0.writeTaskRecord($1) }, { (r) throws(WireError) in try r.readTaskRecord() }),
        Kind(
            "append request",
            {
                AppendRequest(
                    ledger: $0.ledger(), term: $0.term(), previous: $0.place(), entries: $0.some { $0.entry() },
                    committed: $0.next(), offerAfter: $0.next())
            }, { $0.writeAppendRequest($1) }, { (r) throws(WireError) in try r.readAppendRequest() }),
        Kind(
            "copy request",
            {
                CopyRequest(
                    ledger: $0.ledger(), term: $0.term(), number: $0.next(), isFirst: .random(using: &$0),
                    isLast: .random(using: &$0),
                    position: $0.place(), records: $0.some { $0.record() }, committed: $0.next())
            }, { $0.writeCopyRequest($1) }, { (r) throws(WireError) in try r.readCopyRequest() }),
        Kind(
            "reply", { $0.reply() }, { $0.writeReplicaReply($1) }, { (r) throws(WireError) in try r.readReplicaReply() }
        ),
        Kind(
            "offer",
            { OfferRequest(ledger: $0.ledger(), tail: $0.some { $0.entry() }) }, { $0.writeOfferRequest($1) },
            { (r) throws(WireError) in try r.readOfferRequest() }),
        Kind(
            "attempt", { $0.attempt() }, { $0.writeAttemptID($1) }, { (r) throws(WireError) in try r.readAttemptID() }),
        Kind(
            "assignment",
            {
                let attempt = $0.attempt()
                let spec = $0.spec()
                var parents: [ParentOutcome?] = []
                for _ in spec.dependencies.parents { parents.append($0.maybe { $0.outcome() }) }
                var assignment = Assignment(
                    ledger: attempt.ledger, id: attempt.id, token: attempt.token, spec: spec,
                    isIsolated: .random(using: &$0), parents: parents, isSuspect: .random(using: &$0))
                assignment.isLastAttempt = .random(using: &$0)
                return assignment
            }, { $0.writeAssignment($1) }, { (r) throws(WireError) in try r.readAssignment() }),
        Kind(
            "report", { $0.report() }, { $0.writeAttemptReport($1) },
            { (r) throws(WireError) in try r.readAttemptReport() }),
        Kind(
            "steal",
            {
                StealRequest(
                    wanted: .random(in: 0...Limits.stealRequestTasks, using: &$0), minimumPriority: $0.priority())
            },
            { $0.writeStealRequest($1) }, { (r) throws(WireError) in try r.readStealRequest() }),
    ]

    @Test(arguments: kinds) func valueSurvivesRoundTrip(kind: Kind) throws {
        var generator = SeededGenerator(seed: 1)
        for _ in 0..<300 { #expect(try kind.survives(&generator)) }
    }

    @Test(arguments: [nil, LedgerID(7), LedgerID(.max)]) func anOfferNamesALostLedger(bequeather: LedgerID?) throws {
        var generator = SeededGenerator(seed: 4)
        let offer = OfferRequest(
            ledger: generator.ledger(), tail: generator.some { $0.entry() }, sourceLedger: bequeather)
        var writer = ByteWriter(now: Self.now)
        writer.writeOfferRequest(offer)
        var reader = ByteReader(writer.bytes, now: Self.now)
        #expect(try reader.readOfferRequest() == offer)
    }

    @Test(arguments: kinds) func messageCutAnywhereIsRefused(kind: Kind) {
        var generator = SeededGenerator(seed: 2)
        for _ in 0..<10 {
            let bytes = kind.sample(&generator)
            for length in 0..<bytes.count {
                #expect(throws: WireError.self) { try kind.recode(Array(bytes[..<length])) }
            }
            #expect(throws: WireError.trailingBytes(1)) { try kind.recode(bytes + [0]) }
        }
    }

    /// Changed bytes are refused, or mean something that is written and read again: never a trap. They may have become a
    /// field that is not known, or one with its default: neither is written again.
    @Test(arguments: kinds) func changedBytesAreRefusedOrMeanSomething(kind: Kind) {
        var generator = SeededGenerator(seed: 3)
        for _ in 0..<60 {
            let bytes = kind.sample(&generator)
            for _ in 0..<40 {
                var changed = bytes
                for _ in 0...Int.random(in: 0...2, using: &generator) {
                    changed[Int.random(in: changed.indices, using: &generator)] = .random(
                        in: .min ... .max, using: &generator)
                }
                // Refused is what is wanted of most.
                guard let again = try? kind.recode(changed) else { continue }
                #expect((try? kind.recode(again)) == again)
            }
        }
    }

    @Test(arguments: kinds) func noiseIsRefusedWithoutTrap(kind: Kind) {
        var generator = SeededGenerator(seed: 4)
        for _ in 0..<500 {
            let noise = (0..<Int.random(in: 0...80, using: &generator)).map { _ in
                UInt8.random(in: 0...20, using: &generator)
            }
            // Short ones may mean something; that nothing traps is what is tested.
            _ = try? kind.recode(noise)
        }
    }

    @Test func instantsAreRebasedOnTheReadersClock() throws {
        var writer = ByteWriter(now: Instant(nanoseconds: 1_000))
        let id = TaskID(high: 1, low: 2)
        writer.writeAcceptance(
            Acceptance(
                id: id, spec: TaskSpec(type: "t"), enqueuedAt: Instant(nanoseconds: 400),
                due: Instant(nanoseconds: 1_500),
                expires: nil))
        var reader = ByteReader(writer.bytes, now: Instant(nanoseconds: 9_000))
        let acceptance = try reader.readAcceptance()
        #expect(acceptance.enqueuedAt == Instant(nanoseconds: 8_400))
        #expect(acceptance.due == Instant(nanoseconds: 9_500))
    }

    @Test func timestampOfBrokenClockIsBroughtIntoRange() throws {
        for (written, read) in [(Int64.min, 0), (-1, 0), (0, 0), (Int64.max, 253_402_300_799_999)] {
            var writer = ByteWriter()
            writer.writeTimestamp(Timestamp(milliseconds: written))
            var reader = ByteReader(writer.bytes)
            #expect(try reader.readTimestamp() == Timestamp(milliseconds: Int64(read)))
        }
    }
}
