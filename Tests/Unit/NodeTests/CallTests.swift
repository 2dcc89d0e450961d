import ApusPeers
import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire
import Testing

@testable import ApusNodeCore

/// Tests the table of inter-node messages and the encodings that are defined with it.
@Suite struct CallTests {
    @Test func everyTagAppearsInTheTableOnce() {
        #expect(CallTable.rows.map(\.tag.rawValue).sorted() == MessageTag.allCases.map(\.rawValue).sorted())
    }

    /// All other messages are restricted to members.
    @Test func nonMembersMaySendOnlyAFewMessageTypes() {
        func tags(_ policy: SenderPolicy) -> Set<MessageTag> {
            Set(CallTable.rows.filter { $0.senderPolicy == policy }.map(\.tag))
        }
        #expect(tags(.anyNode) == [.pushPull, .view, .permit, .capabilities])
        #expect(tags(.knownPeers) == [.status, .workerTypes])
    }

    @Test func frameWithUnknownTagIsRejected() {
        #expect(throws: WireError.invalid("message tag")) { try CallTable.row(of: Frame(0, [])) }
    }

    // MARK: Encodings

    private let task = TaskID(high: 1, low: 2)
    private let taskBytes: [UInt8] = [0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 2]
    private let attempt = AttemptID(
        ledger: LedgerID(3), id: TaskID(high: 1, low: 2), token: FencingToken(run: 4, term: Term(5), attempt: 6))
    private var attemptBytes: [UInt8] { [3] + taskBytes + [4, 5, 6] }

    /// Checks that `value` encodes to `bytes` and decodes from them, and that truncated input and trailing bytes are
    /// rejected.
    private func expectEncoding<Value: Equatable>(_ codec: Codec<Value>, _ value: Value, _ bytes: [UInt8]) throws {
        let frame = codec.encode(.appendEntries, value, at: .zero)
        #expect(frame.body == bytes)
        #expect(try codec.decode(frame, at: .zero) == value)
        for length in bytes.indices {
            #expect(throws: WireError.self) { try codec.decode(Frame(1, Array(bytes[..<length])), at: .zero) }
        }
        #expect(throws: WireError.trailingBytes(1)) { try codec.decode(Frame(1, bytes + [0]), at: .zero) }
    }

    @Test func taskMessagesMatchGoldenBytes() throws {
        try expectEncoding(
            .lookupRequest, LookupRequest(id: task, wait: .nanoseconds(258)), taskBytes + [0, 0, 0, 0, 0, 0, 1, 2])
        try expectEncoding(.forwardRequest, ForwardRequest(ids: [], specs: []), [0, 0])
        try expectEncoding(
            .keyedRequest, KeyedRequest(home: LedgerID(3), ids: [], isResend: [], specs: []), [3, 0, 0, 0])
        try expectEncoding(.extensionDecision, .done, [1])
        try expectEncoding(.workflow, nil, [0])
        try expectEncoding(.listReply, ListReply(tasks: []), [0])
        try expectEncoding(.parents, [task], [1] + taskBytes)
        try expectEncoding(.parentReplies, [.unfinished, .unknown], [2, 2, 3])
        try expectEncoding(.scheduleName, "a", [1, 1, 0x61])
    }

    @Test func attemptMessagesMatchGoldenBytes() throws {
        try expectEncoding(.attempts, [attempt], [1] + attemptBytes)
        try expectEncoding(.heldAttempts, HeldAttempts(held: [], missing: [attempt]), [0, 1] + attemptBytes)
        let load = LoadDigest(ready: 1, unfinished: 2, headPriority: 3, isDraining: true, freeSlots: 4, oldestAge: 5)
        try expectEncoding(
            .grant, Grant(load: load, view: 300, assignments: []),
            [0, 0, 0, 1, 0, 0, 0, 2, 3, 1, 0, 4, 0, 0, 0, 5, 0xAC, 2, 0])
    }

    @Test func replicationMessagesMatchGoldenBytes() throws {
        let name = try #require(NodeName("b"))
        let holder = StoreHolder(name: name, store: StoreID(7))
        let holderBytes: [UInt8] = [1, 0x62, 0, 0, 0, 0, 0, 0, 0, 7]
        let position = ReplicaPosition(ledger: LedgerID(3), replica: holder, term: Term(5), sequence: 6)
        let positionBytes = [1, 3] + holderBytes + [0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 6]
        var report = ReplicaReport(positions: [position], primaries: nil)
        #expect(Codec<ReplicaReport>.replicaReport.encode(.replicaReport, report, at: .zero).body == positionBytes)
        #expect(
            try Codec<ReplicaReport>.replicaReport.decode(Frame(1, positionBytes), at: .zero) == report)
        report.positions[0].isVerified = false
        let gap = LedgerGap(lastSequence: 8, milliseconds: 9)
        report.primaries = [.init(ledger: LedgerID(4), term: Term(7), isCallerFollower: true, gaps: [gap])]
        let frame = Codec<ReplicaReport>.replicaReport.encode(.replicaReport, report, at: .zero)
        #expect(frame.body == positionBytes + [2, 2, 1, 3] + [4, 7, 1, 4, 7, 1, 1, 8, 9])
        #expect(try Codec<ReplicaReport>.replicaReport.decode(frame, at: .zero) == report)
        try expectEncoding(
            .resultNeedsRequest, ResultNeedsRequest(holder: holder, ids: [ResultID(task: task, token: attempt.token)]),
            holderBytes + [1] + taskBytes + [4, 5, 6])
        try expectEncoding(.resultID, ResultID(task: task, token: attempt.token), taskBytes + [4, 5, 6])
        try expectEncoding(.resultPart.optional, [8, 9], [1, 2, 8, 9])
        try expectEncoding(.resultPart.optional, nil, [0])
    }

    @Test func eachForwardedTaskNeedsAnID() {
        #expect(throws: WireError.invalid("forwarded tasks")) {
            try Codec<ForwardRequest>.forwardRequest.decode(Frame(1, [1] + taskBytes + [0]), at: .zero)
        }
    }
}
