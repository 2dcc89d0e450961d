import ApusPrimitives
import ApusTaskLedger
import ApusWire
import Testing

/// Tests the encoding of task changes, bulk changes and inspections: golden bytes, round trips and invalid input.
@Suite struct TaskChangeCodecTests {
    private static let id = TaskID(high: 0x0102, low: 0x0304)
    private static let idHex = "00000000000001020000000000000304"

    private static func encode(_ write: (inout ByteWriter) -> Void) -> [UInt8] {
        var writer = ByteWriter(now: Instant(nanoseconds: 1))
        write(&writer)
        return writer.bytes
    }

    private static func decode<Value>(
        _ bytes: [UInt8], _ read: (inout ByteReader) throws(WireError) -> Value
    ) throws(WireError) -> Value {
        var reader = ByteReader(bytes[...], now: Instant(nanoseconds: 1))
        let value = try read(&reader)
        try reader.skipFieldsAndRequireEnd()
        return value
    }

    @Test func taskChangesMatchGoldenBytes() throws {
        let cases: [(TaskChange, String)] = [
            (.change(priority: .high, delay: nil), "01" + "0108" + "00"),
            (.change(priority: nil, delay: 128), "01" + "00" + "018001"), (.retry, "02"), (.purge, "03"),
        ]
        for (change, hex) in cases {
            let request = TaskChangeRequest(task: Self.id, change: change)
            #expect(GoldenSamples.hex { $0.writeTaskChangeRequest(request) } == Self.idHex + hex)
            let decoded = try Self.decode(Self.encode { $0.writeTaskChangeRequest(request) }) {
                reader throws(WireError) in
                try reader.readTaskChangeRequest()
            }
            #expect(decoded == request)
        }
        for decision in TaskChangeDecision.allCases {
            let reply = TaskChangeReply(decision: decision, record: nil)
            #expect(
                GoldenSamples.hex { $0.write(reply, as: .taskChangeReply) }
                    == String("0\(String(decision.rawValue, radix: 16))00".suffix(4)))
            let decoded = try Self.decode(Self.encode { $0.write(reply, as: .taskChangeReply) }) {
                reader throws(WireError) in
                try reader.read(.taskChangeReply)
            }
            #expect(decoded == reply)
        }
        let filter = ListRequest(
            statuses: 32, queue: "q", taskType: nil, age: .nanoseconds(5), error: "e", before: nil, limit: 0)
        let bulkChange = DeadLetterChangeRequest(isPurge: true, filter: filter)
        #expect(
            GoldenSamples.hex { $0.write(bulkChange, as: .deadLetterChangeRequest) }
                == "01" + "20" + "010171" + "00" + "010000000000000005" + "010165" + "00" + "00000000" + "00" + "00")
        let bulkChangeReply = DeadLetterChangeReply(changed: 128, remaining: 1, isCommitted: true)
        #expect(GoldenSamples.hex { $0.write(bulkChangeReply, as: .deadLetterChangeReply) } == "8001" + "01" + "01")
        #expect(
            try Self.decode(Self.encode { $0.write(bulkChange, as: .deadLetterChangeRequest) }) {
                reader throws(WireError) in
                try reader.read(.deadLetterChangeRequest)
            } == bulkChange)
        #expect(
            try Self.decode(Self.encode { $0.write(bulkChangeReply, as: .deadLetterChangeReply) }) {
                reader throws(WireError) in
                try reader.read(.deadLetterChangeReply)
            } == bulkChangeReply)
    }

    @Test func bulkCancelMatchesGoldenBytes() throws {
        var filter = ListRequest(statuses: 0, queue: "q", taskType: nil, before: nil, limit: 0)
        filter.budget = 9
        let request = CancelAllRequest(isDryRun: true, filter: filter)
        let filterHex = GoldenSamples.hex { $0.write(filter, as: .listRequest) }
        #expect(GoldenSamples.hex { $0.write(request, as: .cancelAllRequest) } == "01" + filterHex)
        let reply = CancelAllReply(cancelled: 128, requested: 1, stoppedAt: Self.id, isCommitted: true)
        #expect(GoldenSamples.hex { $0.write(reply, as: .cancelAllReply) } == "8001" + "01" + "01" + Self.idHex + "01")
        #expect(
            try Self.decode(Self.encode { $0.write(request, as: .cancelAllRequest) }) { reader throws(WireError) in
                try reader.read(.cancelAllRequest)
            } == request)
        #expect(
            try Self.decode(Self.encode { $0.write(reply, as: .cancelAllReply) }) { reader throws(WireError) in
                try reader.read(.cancelAllReply)
            } == reply)
    }

    @Test func inspectionsRoundTrip() throws {
        let name = try #require(NodeName("n"))
        let causes: [WaitCause] = [
            .ended, .running, .granted, .notDue, .retryBackoff, .dependencies, .fence(until: nil),
            .fence(until: Instant(nanoseconds: 9)), .ownerPaused, .queuePaused, .queueLimited(.concurrency),
            .awaitingIsolation,
            .behind(128, isMore: true),
            .next,
        ]
        var samples = SeededGenerator(seed: 5)
        for cause in causes {
            let inspection: TaskInspection? = TaskInspection(
                record: samples.randomTaskRecord(), accepter: name, cause: cause, notReadyReason: "it drains",
                head: cause == .next ? nil : samples.randomTaskID())
            let decoded = try Self.decode(Self.encode { $0.write(inspection, as: .taskInspection) }) {
                reader throws(WireError) in
                try reader.read(.taskInspection)
            }
            #expect(decoded == inspection)
        }
        #expect(GoldenSamples.hex { $0.write(nil, as: .taskInspection) } == "00")
    }

    @Test(arguments: [[UInt8](), [0], [12], [255, 1, 2, 3]])
    func unknownTagsAreRejected(bytes: [UInt8]) {
        #expect(throws: WireError.self) {
            try Self.decode(bytes) { reader throws(WireError) in try reader.read(.taskChangeReply) }
        }
        #expect(throws: WireError.self) {
            try Self.decode(bytes) { reader throws(WireError) in try reader.read(.deadLetterChangeRequest) }
        }
        let head = Self.encode { $0.writeTaskID(Self.id) }
        #expect(throws: WireError.self) {
            try Self.decode(head + bytes) { reader throws(WireError) in try reader.readTaskChangeRequest() }
        }
    }

    @Test func overlongHistoryIsRejected() {
        let entry = TaskHistory.Entry(kind: .retried, at: Timestamp(milliseconds: 1), run: 2)
        let history = TaskHistory(entries: Array(repeating: entry, count: Limits.historyEntries + 1))
        #expect(throws: WireError.self) {
            try Self.decode(Self.encode { $0.writeTaskHistory(history) }) { reader throws(WireError) in
                try reader.readTaskHistory()
            }
        }
    }
}
