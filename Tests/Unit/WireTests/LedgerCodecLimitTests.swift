import ApusPrimitives
import ApusTaskLedger
import ApusWire
import Testing

/// Tests the complete but invalid tasks and ledger entries that the decoder rejects.
@Suite struct LedgerCodecLimitTests {
    static func roundTrip<Value>(
        _ write: (inout ByteWriter) -> Void, _ read: (inout ByteReader) throws(WireError) -> Value
    ) throws(WireError) -> Value {
        var writer = ByteWriter()
        write(&writer)
        var reader = ByteReader(writer.bytes)
        let value = try read(&reader)
        try reader.skipFieldsAndRequireEnd()
        return value
    }

    /// A change to a valid task specification, with the expected decoding error. The error is nil if the value is at
    /// its limit.
    struct SpecCase: Sendable, CustomTestStringConvertible {
        let testDescription: String
        let change: @Sendable (inout TaskSpec) -> Void
        let error: WireError?

        init(_ name: String, _ error: WireError?, _ change: @escaping @Sendable (inout TaskSpec) -> Void) {
            testDescription = name
            self.change = change
            self.error = error
        }
    }

    static func text(_ length: Int) -> String { String(repeating: "x", count: length) }

    static let specs: [SpecCase] = [
        SpecCase("empty type", .invalid("task type")) { $0.type = "" },
        SpecCase("type of 63 bytes", nil) { $0.type = text(63) },
        SpecCase("type of 64 bytes", .tooLarge("task type")) { $0.type = text(64) },
        SpecCase("payload of 1 MiB", nil) { $0.payload = Array(repeating: 0x20, count: 1 << 20) },
        SpecCase("queue in uppercase", .invalid("queue")) { $0.queue = "Q" },
        SpecCase("queue of 64 bytes", .tooLarge("queue")) { $0.queue = text(64) },
        SpecCase("100 retries", nil) { $0.retry.maxRetries = 100 },
        SpecCase("101 retries", .tooLarge("retries")) { $0.retry.maxRetries = 101 },
        SpecCase("jitter of 1", nil) { $0.retry.jitter = 1000 },
        SpecCase("jitter over 1", .tooLarge("jitter")) { $0.retry.jitter = 1001 },
        SpecCase("timeout of a day", nil) { $0.timeout = 86_400_000 },
        SpecCase("timeout over a day", .tooLarge("timeout")) { $0.timeout = 86_400_001 },
        SpecCase("delay of a year", nil) { $0.delay = 31_536_000_000 },
        SpecCase("delay over a year", .tooLarge("delay")) { $0.delay = 31_536_000_001 },
        SpecCase("result TTL over a year", .tooLarge("result TTL")) { $0.resultTTL = 31_536_000_001 },
        SpecCase("16 labels", nil) { $0.metadata = (0..<16).map { .init(key: "\($0)", value: "") } },
        SpecCase("17 labels", .tooLarge("metadata")) { $0.metadata = (0..<17).map { .init(key: "\($0)", value: "") } },
        SpecCase("key of 65 bytes", .tooLarge("metadata key")) { $0.metadata = [.init(key: text(65), value: "")] },
        SpecCase("label of 513 bytes", .tooLarge("metadata value")) {
            $0.metadata = [.init(key: "k", value: text(513))]
        },
        SpecCase("fairness key of 255 bytes", nil) { $0.fairnessKey = text(255) },
        SpecCase("fairness key of 256 bytes", .tooLarge("fairness key")) { $0.fairnessKey = text(256) },
        SpecCase("100 dependencies", nil) { $0.dependencies.parents = ids(100) },
        SpecCase("101 dependencies", .tooLarge("dependencies")) { $0.dependencies.parents = ids(101) },
        SpecCase("idempotency key of 256 bytes", .tooLarge("idempotency key")) {
            $0.idempotency = .init(key: text(256), body: .init(high: 1, low: 1))
        },
        SpecCase("ordering key of 255 bytes", nil) { $0.orderingKey = text(255) },
        SpecCase("ordering key of 256 bytes", .tooLarge("ordering key")) { $0.orderingKey = text(256) },
        SpecCase("callback URL of 2049 bytes", .tooLarge("callback URL")) { $0.callbackURL = text(2049) },
        SpecCase("submitter of 129 bytes", .tooLarge("submitter")) { $0.submittedBy = text(129) },
    ]

    private static func ids(_ count: UInt64) -> [TaskID] { (1...count).map { TaskID(high: 1, low: $0) } }

    @Test(arguments: specs) func taskSpecLimitsAreEnforced(specCase: SpecCase) throws {
        var spec = TaskSpec(type: "t")
        specCase.change(&spec)
        let read: () throws(WireError) -> TaskSpec = { [spec] () throws(WireError) in
            try Self.roundTrip({ $0.writeTaskSpec(spec) }, { (r) throws(WireError) in try r.readTaskSpec() })
        }
        // Writers check `excess` before encoding, and it must agree with the decoder.
        if let error = specCase.error {
            #expect(throws: error) { try read() }
            let field = try #require(spec.limitViolation?.field)
            #expect(error == .tooLarge(field) || error == .invalid(field))
        } else {
            #expect(try read() == spec)
            #expect(spec.limitViolation == nil)
        }
    }

    /// An earlier version accepted these values. They must stay readable from existing journals, but are no longer
    /// written.
    @Test(arguments: [
        SpecCase("payload of 16 MiB", .tooLarge("payload")) { $0.payload = Array(repeating: 0x20, count: 16 << 20) },
        SpecCase("expiry over a year", .tooLarge("expiry")) { $0.expiry = 31_536_010_000 },
        SpecCase("ref of 68 bytes", .tooLarge("ref")) {
            $0.workflow = WorkflowPart(workflow: GoldenSamples.id, ref: text(68), role: .step)
        },
    ])
    func oversizedSpecFromEarlierVersionIsStillDecoded(specCase: SpecCase) throws {
        var spec = TaskSpec(type: "t")
        specCase.change(&spec)
        let read = try Self.roundTrip({ $0.writeTaskSpec(spec) }, { (r) throws(WireError) in try r.readTaskSpec() })
        #expect(specCase.error == spec.limitViolation.map { .tooLarge($0.field) })
        spec.expiry = spec.expiry.map { min($0, 31_536_000_000) }
        #expect(read == spec)
    }

    /// Otherwise the task would wait forever for the duplicate, since the outcome is recorded only for the first
    /// occurrence.
    @Test func duplicateParentIsDecodedOnceWithItsOutcome() throws {
        let (a, b) = (GoldenSamples.id, GoldenSamples.other)
        var acceptance = Acceptance(
            id: TaskID(high: 9, low: 9), spec: TaskSpec(type: "t"), enqueuedAt: .zero, due: nil, expires: nil)
        acceptance.spec.dependencies = TaskDependencies(parents: [a, b, a])
        let event = try Self.roundTrip(
            { $0.writeLedgerEvent(.accepted(acceptance)) }, { (r) throws(WireError) in try r.readLedgerEvent() })
        guard case .accepted(let read) = event else { return #expect(Bool(false)) }
        #expect(read.spec.dependencies.parents == [a, b])
        var record = TaskRecord(id: acceptance.id, spec: acceptance.spec, status: .blocked, enqueuedAt: .zero)
        record.parents = [GoldenSamples.outcome, nil, nil]
        let again = try Self.roundTrip(
            { $0.writeTaskRecord(record) }, { (r) throws(WireError) in try r.readTaskRecord() })
        #expect(again.spec.dependencies.parents == [a, b])
        #expect(again.parents == [GoldenSamples.outcome, nil])
    }

    /// Apus 1.1 limited journal records only by size, to 256 KiB, which can hold very many small entries or short keys.
    @Test func oversizedBatchesFromEarlierReleaseAreDecoded() throws {
        let entries = (1...4097 as ClosedRange<UInt64>).map { sequence in
            LedgerEntry(position: LogPosition(term: Term(1), sequence: sequence), event: .evicted(GoldenSamples.id))
        }
        let record = JournalRecord.entries(LedgerID(1), .held, entries, committed: 1)
        let read = try Self.roundTrip(
            { $0.writeJournalRecord(record) }, { (r) throws(WireError) in try r.readJournalRecord() })
        #expect(read == record)
        let keys = (1...4097).map { number in
            KeyBinding(
                name: KeyName(key: "\(number)"), body: BodyDigest(high: 1, low: 2), task: GoldenSamples.id,
                expiresAt: .zero
            )
        }
        let bound = LedgerEvent.keysBound(keys)
        let readBound = try Self.roundTrip(
            { $0.writeLedgerEvent(bound) }, { (r) throws(WireError) in try r.readLedgerEvent() })
        #expect(readBound == bound)
    }

    /// Covers records whose lease, due time or finish time does not match their status.
    @Test(arguments: TaskStatus.allCases) func inconsistentTaskRecordIsRejected(status: TaskStatus) throws {
        var generator = SeededGenerator(seed: 5)
        let lease = generator.randomLease()
        for bits in 0..<8 {
            var record = TaskRecord(
                id: TaskID(high: 1, low: 2), spec: TaskSpec(type: "t"), status: status, enqueuedAt: .zero)
            record.due = bits & 1 == 0 ? nil : .zero
            record.lease = bits & 2 == 0 ? nil : lease
            record.finishedAt = bits & 4 == 0 ? nil : Timestamp(milliseconds: 1)
            let read: () throws(WireError) -> TaskRecord = { [record] () throws(WireError) in
                try Self.roundTrip({ $0.writeTaskRecord(record) }, { (r) throws(WireError) in try r.readTaskRecord() })
            }
            let fits: [TaskStatus: Int] = [.scheduled: 1, .processing: 2, .blocked: 0, .pending: 0]
            if bits == fits[status] ?? 4 || status == .blocked && bits == 1 {
                #expect(try read() == record)
            } else {
                #expect(throws: WireError.invalid("task record")) { try read() }
            }
        }
    }

    /// Only a finished task with a callback URL can be marked as called back.
    @Test func callbackFlagOnUnfinishedTaskIsRejected() throws {
        var record = GoldenSamples.completed
        let read: (TaskRecord) throws(WireError) -> TaskRecord = { (record) throws(WireError) in
            try Self.roundTrip({ $0.writeTaskRecord(record) }, { (r) throws(WireError) in try r.readTaskRecord() })
        }
        #expect(try read(record).hasCallbackDelivery)
        record = TaskRecord(id: record.id, spec: record.spec, status: .pending, enqueuedAt: .zero)
        record.hasCallbackDelivery = true
        #expect(throws: WireError.invalid("task record")) { try read(record) }
    }

    /// Tasks that are accepted together with a workflow, or added to it, must belong to that workflow.
    @Test func tasksOutsideWorkflowAreRejected() throws {
        let other = Acceptance(
            id: GoldenSamples.id, spec: TaskSpec(type: "t"), enqueuedAt: .zero, due: nil, expires: nil)
        for event in [LedgerEvent.acceptedTogether([]), .acceptedTogether([other])] {
            #expect(throws: WireError.invalid("tasks of a workflow")) {
                try Self.roundTrip({ $0.writeLedgerEvent(event) }, { (r) throws(WireError) in try r.readLedgerEvent() })
            }
        }
        let read: (WorkflowExtensionRequest) throws(WireError) -> WorkflowExtensionRequest = {
            (request) throws(WireError) in
            try Self.roundTrip(
                { $0.writeWorkflowExtensionRequest(request) },
                { (r) throws(WireError) in try r.readWorkflowExtensionRequest() })
        }
        // An empty request is valid. It only waits for tasks that were added earlier.
        let empty = WorkflowExtensionRequest(workflow: GoldenSamples.id, ids: [], specs: [])
        #expect(try read(empty) == empty)
        let unrelated = WorkflowExtensionRequest(
            workflow: GoldenSamples.id, ids: [GoldenSamples.other], specs: [TaskSpec(type: "t")])
        #expect(throws: WireError.invalid("tasks of a workflow")) { try read(unrelated) }
    }

    @Test func unknownJournalRecordKindIsRejected() {
        #expect(throws: WireError.invalid("kind of journal record")) {
            var reader = ByteReader([10])
            _ = try reader.readJournalRecord()
        }
    }

    @Test func numbersThatCouldOverflowAreRejected() {
        let id = TaskID(high: 1, low: 2)
        let high = FencingToken(run: 1, term: Term(1), attempt: .max)
        #expect(throws: WireError.tooLarge("token")) {
            try Self.roundTrip(
                { $0.writeAttemptID(AttemptID(ledger: LedgerID(1), id: id, token: high)) },
                { (r) throws(WireError) in try r.readAttemptID() })
        }
        for place in [LogPosition(term: Term(.max), sequence: 1), LogPosition(term: Term(1), sequence: .max)] {
            #expect(throws: WireError.self) {
                try Self.roundTrip({ $0.writeLogPosition(place) }, { (r) throws(WireError) in try r.readLogPosition() })
            }
        }
        #expect(throws: WireError.tooLarge("attempts")) {
            var record = TaskRecord(id: id, spec: TaskSpec(type: "t"), status: .pending, enqueuedAt: .zero)
            record.attempts = .max
            return try Self.roundTrip(
                { $0.writeTaskRecord(record) }, { (r) throws(WireError) in try r.readTaskRecord() })
        }
    }

    @Test func resultAndFailureMessageSizesAreLimited() {
        let attempt = AttemptID(
            ledger: LedgerID(1), id: TaskID(high: 1, low: 2), token: FencingToken(run: 1, term: Term(1), attempt: 1))
        func read(_ outcome: AttemptOutcome) throws(WireError) -> AttemptReport {
            try Self.roundTrip(
                { $0.writeAttemptReport(AttemptReport(attempt: attempt, outcome: outcome)) },
                { (r) throws(WireError) in try r.readAttemptReport() })
        }
        func result(_ count: Int) -> AttemptOutcome { .completed(.inline(Array(repeating: 1, count: count))) }
        #expect(throws: Never.self) { try read(result(64 << 10)) }
        #expect(throws: WireError.tooLarge("result")) { try read(result(64 << 10 + 1)) }
        #expect(throws: WireError.tooLarge("message of failure")) {
            try read(.failed(TaskFailure(type: "t", message: Self.text(4097), isRetryable: false)))
        }
    }

    /// A count that is not backed by input bytes must not cause an allocation.
    @Test func countWithoutElementsIsRejected() {
        for count in [UInt64(Limits.readablePartCount), UInt64(Limits.readablePartCount) + 1, .max] {
            #expect(throws: WireError.self) {
                try Self.roundTrip(
                    {
                        $0.writeLedgerID(LedgerID(1))
                        $0.writeVarint(count)
                    }, { (r) throws(WireError) in try r.readOfferRequest() })
            }
        }
    }
}
