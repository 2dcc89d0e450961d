import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire
import Testing

/// Tests the encoding of views and of the Paxos messages about them.
@Suite struct ViewCodecTests {
    static let sample = makeView()

    static func name(_ text: String) throws -> NodeName { try #require(NodeName(text)) }

    /// Returns a view with two voting members, one exited member, and three ledgers, one of which is on the exited
    /// member.
    static func makeView() -> View {
        guard let a = NodeName("a"), let b = NodeName("b"), let c = NodeName("c") else { preconditionFailure() }
        func member(_ name: NodeName, _ number: UInt64) -> Member {
            let host = "10.0.0.\(number)"
            return Member(
                id: NodeID(name: name, generation: Generation(100 + number)),
                profile: MemberProfile(
                    gossip: Address(host: host, port: 1), peer: Address(host: host, port: 2),
                    http: Address(host: host, port: 3), disk: StoreID(0xD0 + number), store: StoreID(0x50 + number),
                    slots: 4),
                isDraining: name == a)
        }
        let (x, y) = (member(a, 1), member(b, 2))
        let lost = StoreHolder(name: c, store: StoreID(0x99))
        var mail = QueueSettings(name: "mail")
        mail.isPaused = true
        mail.maxLength = 300
        mail.maxBytes = 70_000
        mail.maxRetries = 4
        mail.retry = RetryPolicy(maxRetries: 0, backoff: .fixed)
        mail.timeout = 1000
        mail.weight = 5
        mail.rate = 2500
        mail.concurrency = 3
        guard let pattern = TopicPattern("o.#") else { preconditionFailure() }
        let orders = Subscription(name: "s", pattern: pattern, task: [0x7B, 0x7D])
        var nightly = ScheduleSettings(
            name: "nightly", timing: .cron("0 3 * * *", timeZone: "UTC"), jitter: 300, overlap: .queue, catchUp: .all,
            isPaused: true, inherited: [.retry], task: TaskSpec(type: "t").encoded, since: Timestamp(milliseconds: 9))
        nightly.version = 6
        nightly.createdAt = Timestamp(milliseconds: 5)
        let applied = [AppliedChange(id: 1), AppliedChange(id: 0xFFFF_FFFF_FFFF_FFFF, rejection: .tooManyQueues)]
        return View(
            number: 7, cluster: ClusterID(high: 1, low: 2), members: [x, y], voters: [x.voter, y.voter],
            ledgers: [
                LedgerAssignment(
                    id: LedgerID(1), term: Term(3), primary: x.replica, secondaries: [y.replica], founder: x.replica),
                LedgerAssignment(
                    id: LedgerID(2), term: Term(1), primary: y.replica, secondaries: [], founder: y.replica),
                LedgerAssignment(id: LedgerID(5), term: Term(9), primary: lost, secondaries: [], founder: lost),
            ],
            nextLedger: LedgerID(6),
            shards: (0..<Limits.keyShards).map { LedgerID(($0 / 2).isMultiple(of: 2) ? 1 : 5) },
            moves: [false, true].map { ShardMove(shard: KeyShard(number: 3, isOrdering: $0), to: LedgerID(2)) },
            settings: ClusterSettings(
                copies: 3, queues: [mail], subscriptions: [orders], schedules: [nightly], applied: applied),
            losses: [LedgerLoss(ledger: LedgerID(3), primary: c, view: 6)],
            exits: [NodeID(name: c, generation: Generation(103))], tieMarker: 0x8000_0000_0000_00AA)
    }

    static let messages: [ViewMessage] = {
        guard let a = NodeName("a"), let b = NodeName("b") else { preconditionFailure() }
        let low = Ballot(round: 1, generation: Generation(2), name: a)
        let high = Ballot(round: 300, generation: Generation(1), name: b)
        let bodies: [(UInt64, ViewMessage.Body)] = [
            (7, .prepare(high)), (7, .promise(high, accepted: nil)),
            (7, .promise(high, accepted: AcceptedView(ballot: low, view: sample))), (7, .propose(low, sample)),
            (7, .accepted(low)), (7, .reject(low, promised: high)), (7, .decided(sample)), (0, .wantView),
            (6, .current(requester: Generation(5), isRunning: true)),
        ]
        return bodies.map { number, body in
            ViewMessage(
                cluster: number == 0 ? nil : sample.cluster,
                sender: .init(
                    id: NodeID(name: a, generation: Generation(9)), disk: StoreID(4),
                    address: Address(host: "::1", port: 5)), number: number, body: body)
        }
    }()

    static func encoded(_ message: ViewMessage) -> [UInt8] {
        var writer = ByteWriter()
        writer.writeViewMessage(message)
        return writer.bytes
    }

    static func decoded(_ bytes: [UInt8]) throws(WireError) -> ViewMessage {
        var reader = ByteReader(bytes)
        let message = try reader.readViewMessage()
        try reader.skipFieldsAndRequireEnd()
        return message
    }

    @Test func twinShardsInDifferentLedgersSurviveARoundTrip() throws {
        var view = Self.sample
        view.shards[0] = LedgerID(2)
        view.moves.removeLast()
        var writer = ByteWriter()
        writer.writeView(view)
        var reader = ByteReader(writer.bytes)
        #expect(try reader.readView() == view)
    }

    @Test func viewSurvivesRoundTrip() throws {
        try Self.sample.validate()
        var writer = ByteWriter()
        writer.writeView(Self.sample)
        var reader = ByteReader(writer.bytes)
        let view = try reader.readView()
        try reader.skipFieldsAndRequireEnd()
        #expect(view == Self.sample)
        #expect(view.digest == Self.sample.digest)
    }

    @Test(arguments: messages) func messageSurvivesRoundTrip(message: ViewMessage) throws {
        #expect(try Self.decoded(Self.encoded(message)) == message)
    }

    @Test(arguments: messages) func truncatedMessageIsRejected(message: ViewMessage) {
        let bytes = Self.encoded(message)
        for length in 0..<bytes.count {
            #expect(throws: WireError.self) { try Self.decoded(Array(bytes[..<length])) }
        }
        #expect(throws: WireError.trailingBytes(1)) { try Self.decoded(bytes + [0]) }
    }

    /// Mutated bytes must yield an error or a valid message that round-trips, never a trap.
    @Test(arguments: messages) func mutatedBytesAreRejectedOrRoundTrip(message: ViewMessage) throws {
        let bytes = Self.encoded(message)
        var random = SeededGenerator(seed: 1)
        for index in bytes.indices {
            for _ in 0..<3 {
                var changed = bytes
                changed[index] ^= UInt8.random(in: 1...255, using: &random)
                guard let other = try? Self.decoded(changed) else { continue }  // Rejection is fine.
                #expect(try Self.decoded(Self.encoded(other)) == other)
            }
        }
    }

    @Test func digestIsStableAndCoversEveryField() throws {
        let view = Self.sample
        #expect(view.digest == 17_806_175_407_664_450_038)
        let changes: [(inout View) -> Void] = [
            { $0.number += 1 }, { $0.cluster = ClusterID(high: 1, low: 3) }, { $0.members.removeLast() },
            { $0.members[0].profile.slots = 5 }, { $0.members[0].isDraining = false },
            { $0.members[1].profile.http = Address(host: "10.0.0.2", port: 4) },
            { $0.voters = [$0.members[1].voter] }, { $0.moves = [] }, { $0.exits = [] }, { $0.tieMarker = nil },
            { $0.tieMarker = 1 },
            { $0.ledgers[0].term = Term(4) }, { $0.ledgers[0].secondaries = [] },
            { $0.ledgers[1].founder = $0.members[0].replica }, { $0.nextLedger = LedgerID(7) },
            { $0.shards[0] = LedgerID(2) }, { $0.settings.copies = 2 }, { $0.losses = [] },
            { $0.settings.queues = [] }, { $0.settings.queues[0].isPaused = false },
            { $0.settings.queues[0].maxLength = nil }, { $0.settings.queues[0].maxBytes = 1 },
            { $0.settings.queues[0].maxRetries = 5 },
            { $0.settings.queues[0].retry = nil }, { $0.settings.queues[0].retry?.base = 1 },
            { $0.settings.queues[0].timeout = 1 }, { $0.settings.queues[0].weight = 6 },
            { $0.settings.queues[0].rate = nil }, { $0.settings.queues[0].concurrency = 4 },
            { $0.settings.subscriptions = [] }, { $0.settings.subscriptions[0].task = [] },
            { $0.settings.subscriptions[0].pattern = TopicPattern("o.*") ?? $0.settings.subscriptions[0].pattern },
            { $0.settings.schedules = [] }, { $0.settings.schedules[0].timing = .interval(1000) },
            { $0.settings.schedules[0].timing = .cron("0 4 * * *", timeZone: "UTC") },
            { $0.settings.schedules[0].timing = .cron("0 3 * * *", timeZone: "Etc/UTC") },
            { $0.settings.schedules[0].jitter = 0 }, { $0.settings.schedules[0].overlap = .skip },
            { $0.settings.schedules[0].catchUp = .one }, { $0.settings.schedules[0].isPaused = false },
            { $0.settings.schedules[0].inherited = [] }, { $0.settings.schedules[0].task[0] = 2 },
            { $0.settings.schedules[0].version = 7 }, { $0.settings.schedules[0].since.milliseconds = 8 },
            { $0.settings.schedules[0].createdAt.milliseconds = 4 },
            { $0.settings.applied.removeLast() }, { $0.settings.applied[1].rejection = nil },
        ]
        var digests: Set<UInt64> = [view.digest]
        for change in changes {
            var other = view
            change(&other)
            #expect(digests.insert(other.digest).inserted)
        }
    }

    @Test func invalidViewIsRejected() {
        var view = Self.sample
        view.shards[9] = LedgerID(3)
        var writer = ByteWriter()
        writer.writeView(view)
        #expect(
            throws: WireError.invalid("view (invalid cluster configuration: a key shard belongs to an unlisted ledger)")
        ) {
            var reader = ByteReader(writer.bytes)
            _ = try reader.readView()
        }
    }

    /// Only a view that is being voted on, a forced view, may have a higher number than its Paxos instance.
    @Test(arguments: [(2, 8), (3, 8), (6, 8), (6, 6)]) func mismatchedViewNumberIsRejected(index: Int, number: UInt64) {
        var message = Self.messages[index]
        message.number = number
        #expect(throws: WireError.invalid("view number")) { try Self.decoded(Self.encoded(message)) }
    }

    @Test(arguments: [2, 3]) func forcedViewMayHaveHigherNumberThanInstance(index: Int) throws {
        var message = Self.messages[index]
        message.number = 6
        #expect(try Self.decoded(Self.encoded(message)) == message)
    }
}

/// Tests the file in which a voter persists its promises and votes.
@Suite struct VoterRecordFileTests {
    static let records: [VoterRecord] = {
        guard let a = NodeName("a") else { preconditionFailure() }
        let ballot = Ballot(round: 1, generation: Generation(2), name: a)
        var next = ViewCodecTests.sample
        next.number = 8
        return [
            VoterRecord(generation: Generation(1)), VoterRecord(generation: Generation(3), view: ViewCodecTests.sample),
            VoterRecord(
                generation: .last, view: ViewCodecTests.sample, promised: ballot,
                accepted: AcceptedView(ballot: ballot, view: next)),
        ]
    }()

    @Test(arguments: records) func recordSurvivesRoundTrip(record: VoterRecord) throws {
        #expect(try VoterRecord(fileBytes: record.encodedFileContents()) == record)
    }

    @Test(arguments: records) func everyChangedByteIsDetected(record: VoterRecord) {
        let bytes = record.encodedFileContents()
        for index in bytes.indices {
            for bit in [0, 3, 7] {
                var changed = bytes
                changed[index] ^= 1 << UInt8(bit)
                #expect(throws: VoterRecordError.self) { try VoterRecord(fileBytes: changed) }
            }
        }
    }

    @Test(arguments: records) func tornFileIsNeverReadAsEmptyRecord(record: VoterRecord) {
        let bytes = record.encodedFileContents()
        for length in 0..<bytes.count {
            #expect(throws: VoterRecordError.self) { try VoterRecord(fileBytes: Array(bytes[..<length])) }
        }
        #expect(throws: VoterRecordError.torn(expectedBytes: bytes.count, foundBytes: bytes.count + 1)) {
            try VoterRecord(fileBytes: bytes + [0])
        }
        #expect(throws: VoterRecordError.notARecord) { try VoterRecord(fileBytes: []) }
        #expect(throws: VoterRecordError.notARecord) {
            try VoterRecord(fileBytes: Array(repeating: 0, count: bytes.count))
        }
    }

    @Test func unknownVersionIsReportedOnlyWithAValidChecksum() {
        var bytes = Self.records[0].encodedFileContents()
        bytes[8] = UInt8(Format.current) + 1
        #expect(throws: VoterRecordError.wrongChecksum) { try VoterRecord(fileBytes: bytes) }
        bytes.removeLast(8)
        let checksum = bytes.reduce(0xCBF2_9CE4_8422_2325 as UInt64) { ($0 ^ UInt64($1)) &* 0x0000_0100_0000_01B3 }
        bytes += withUnsafeBytes(of: checksum.bigEndian, Array.init)
        #expect(throws: VoterRecordError.unknownVersion(bytes[8])) { try VoterRecord(fileBytes: bytes) }
    }

    @Test func fileMatchesGoldenBytes() {
        let content = "0000000000000001" + "000000"
        let hex = Self.records[0].encodedFileContents().map { String($0 >> 4, radix: 16) + String($0 & 15, radix: 16) }
            .joined()
        #expect(hex == "6170757376696577" + "02" + "0000000b" + content + "d1541d7c70732ed9")
    }
}
