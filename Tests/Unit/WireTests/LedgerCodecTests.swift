import ApusPrimitives
import ApusTaskLedger
import ApusWire
import Testing

/// Tests the encoding of tasks, ledger entries, and the messages between owners, replicas and executors.
@Suite struct LedgerCodecTests {
    /// A type under test, with its random generator and its codec.
    struct Kind: Sendable, CustomTestStringConvertible {
        let testDescription: String
        /// Returns the encoding of a random value.
        let sample: @Sendable (inout SeededGenerator) -> [UInt8]
        /// Decodes the bytes, and encodes the value again.
        let reencode: @Sendable ([UInt8]) throws(WireError) -> [UInt8]
        /// Returns whether a random value is unchanged after encoding and decoding.
        let roundTrips: @Sendable (inout SeededGenerator) throws -> Bool

        init<Value: Equatable & Sendable>(
            _ name: String, _ generate: @escaping @Sendable (inout SeededGenerator) -> Value,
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
                try reader.skipFieldsAndRequireEnd()
                return value
            }
            sample = { encode(generate(&$0)) }
            reencode = { (bytes) throws(WireError) in encode(try decode(bytes)) }
            roundTrips = { generator in
                let value = generate(&generator)
                return try decode(encode(value)) == value
            }
        }
    }

    /// The clock reading at which the samples are encoded and decoded.
    static let now = Instant(nanoseconds: 5_000_000_000)

    static let kinds: [Kind] = [
        Kind("spec", { $0.randomSpec() }, { $0.writeTaskSpec($1) }, { (r) throws(WireError) in try r.readTaskSpec() }),
        Kind(
            "acceptance", { $0.randomAcceptance() }, { $0.writeAcceptance($1) },
            { (r) throws(WireError) in try r.readAcceptance() }),
        Kind("lease", { $0.randomLease() }, { $0.writeLease($1) }, { (r) throws(WireError) in try r.readLease() }),
        Kind(
            "failure", { $0.randomFailure() }, { $0.writeTaskFailure($1) },
            { (r) throws(WireError) in try r.readTaskFailure() }),
        Kind(
            "event", { $0.randomEvent() }, { $0.writeLedgerEvent($1) },
            { (r) throws(WireError) in try r.readLedgerEvent() }),
        Kind(
            "entry", { $0.randomEntry() }, { $0.writeLedgerEntry($1) },
            { (r) throws(WireError) in try r.readLedgerEntry() }),
        Kind(
            "place", { $0.randomLogPosition() }, { $0.writeLogPosition($1) },
            { (r) throws(WireError) in try r.readLogPosition() }),
        Kind(
            "record", { $0.randomTaskRecord() }, { $0.writeTaskRecord($1) },
            { (r) throws(WireError) in try r.readTaskRecord() }),
        Kind(
            "append request",
            {
                AppendRequest(
                    ledger: $0.randomLedgerID(), term: $0.randomTerm(), previous: $0.randomLogPosition(),
                    entries: $0.randomArray { $0.randomEntry() },
                    committed: $0.next(), offerAfter: $0.next())
            }, { $0.writeAppendRequest($1) }, { (r) throws(WireError) in try r.readAppendRequest() }),
        Kind(
            "copy request",
            {
                CopyRequest(
                    ledger: $0.randomLedgerID(), term: $0.randomTerm(), number: $0.next(), isFirst: .random(using: &$0),
                    isLast: .random(using: &$0),
                    position: $0.randomLogPosition(), records: $0.randomArray { $0.randomTaskRecord() },
                    committed: $0.next())
            }, { $0.writeCopyRequest($1) }, { (r) throws(WireError) in try r.readCopyRequest() }),
        Kind(
            "reply", { $0.randomReplicaReply() }, { $0.writeReplicaReply($1) },
            { (r) throws(WireError) in try r.readReplicaReply() }),
        Kind(
            "offer",
            { OfferRequest(ledger: $0.randomLedgerID(), tail: $0.randomArray { $0.randomEntry() }) },
            { $0.writeOfferRequest($1) },
            { (r) throws(WireError) in try r.readOfferRequest() }),
        Kind(
            "attempt", { $0.randomAttemptID() }, { $0.writeAttemptID($1) },
            { (r) throws(WireError) in try r.readAttemptID() }),
        Kind(
            "assignment",
            {
                let attempt = $0.randomAttemptID()
                let spec = $0.randomSpec()
                var parents: [ParentOutcome?] = []
                for _ in spec.dependencies.parents { parents.append($0.randomOptional { $0.randomParentOutcome() }) }
                var assignment = Assignment(
                    ledger: attempt.ledger, id: attempt.id, token: attempt.token, spec: spec,
                    isIsolated: .random(using: &$0), parents: parents, isSuspect: .random(using: &$0))
                assignment.isLastAttempt = .random(using: &$0)
                return assignment
            }, { $0.writeAssignment($1) }, { (r) throws(WireError) in try r.readAssignment() }),
        Kind(
            "report", { $0.randomAttemptReport() }, { $0.writeAttemptReport($1) },
            { (r) throws(WireError) in try r.readAttemptReport() }),
        Kind(
            "steal",
            {
                StealRequest(
                    wanted: .random(in: 0...Limits.stealRequestTasks, using: &$0), minimumPriority: $0.randomPriority())
            },
            { $0.writeStealRequest($1) }, { (r) throws(WireError) in try r.readStealRequest() }),
    ]

    @Test(arguments: kinds) func valueSurvivesRoundTrip(kind: Kind) throws {
        var generator = SeededGenerator(seed: 1)
        for _ in 0..<300 { #expect(try kind.roundTrips(&generator)) }
    }

    @Test(arguments: [nil, LedgerID(7), LedgerID(.max)]) func offerCarriesOptionalOrphanedLedger(
        orphanedLedger: LedgerID?
    ) throws {
        var generator = SeededGenerator(seed: 4)
        let offer = OfferRequest(
            ledger: generator.randomLedgerID(), tail: generator.randomArray { $0.randomEntry() },
            sourceLedger: orphanedLedger)
        var writer = ByteWriter(now: Self.now)
        writer.writeOfferRequest(offer)
        var reader = ByteReader(writer.bytes, now: Self.now)
        #expect(try reader.readOfferRequest() == offer)
    }

    @Test(arguments: kinds) func truncatedMessageIsRejected(kind: Kind) {
        var generator = SeededGenerator(seed: 2)
        for _ in 0..<10 {
            let bytes = kind.sample(&generator)
            for length in 0..<bytes.count {
                #expect(throws: WireError.self) { try kind.reencode(Array(bytes[..<length])) }
            }
            #expect(throws: WireError.trailingBytes(1)) { try kind.reencode(bytes + [0]) }
        }
    }

    /// Mutated bytes must never cause a trap. The first re-encoding may differ from the input, because unknown fields
    /// and fields with default values are not written.
    @Test(arguments: kinds) func mutatedBytesAreRejectedOrRoundTrip(kind: Kind) {
        var generator = SeededGenerator(seed: 3)
        for _ in 0..<60 {
            let bytes = kind.sample(&generator)
            for _ in 0..<40 {
                var changed = bytes
                for _ in 0...Int.random(in: 0...2, using: &generator) {
                    changed[Int.random(in: changed.indices, using: &generator)] = .random(
                        in: .min ... .max, using: &generator)
                }
                // Most mutations are rejected, as they should be.
                guard let again = try? kind.reencode(changed) else { continue }
                #expect((try? kind.reencode(again)) == again)
            }
        }
    }

    @Test(arguments: kinds) func randomBytesNeverTrap(kind: Kind) {
        var generator = SeededGenerator(seed: 4)
        for _ in 0..<500 {
            let noise = (0..<Int.random(in: 0...80, using: &generator)).map { _ in
                UInt8.random(in: 0...20, using: &generator)
            }
            // Short inputs may be valid. The test only checks that none traps.
            _ = try? kind.reencode(noise)
        }
    }

    @Test func instantsAreRebasedOnReaderClock() throws {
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

    @Test func outOfRangeTimestampIsClamped() throws {
        for (written, read) in [(Int64.min, 0), (-1, 0), (0, 0), (Int64.max, 253_402_300_799_999)] {
            var writer = ByteWriter()
            writer.writeTimestamp(Timestamp(milliseconds: written))
            var reader = ByteReader(writer.bytes)
            #expect(try reader.readTimestamp() == Timestamp(milliseconds: Int64(read)))
        }
    }
}
