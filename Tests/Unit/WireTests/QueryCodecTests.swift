import ApusMutator
import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire
import Testing

/// Tests the requests and replies about tasks, nodes and views: tags, golden bytes, round trips and invalid input.
@Suite struct QueryCodecTests {
    /// The tag numbers are part of the protocol, so changing one would break rolling upgrades.
    @Test func tagsNeverChange() {
        let expected: [MessageTag: UInt16] = [
            .appendEntries: 1, .copyLedger: 2, .offerEntries: 3, .grant: 4, .confirmGrants: 5, .lookup: 6, .list: 7,
            .cancel: 8, .status: 9,
            .forward: 10, .replicaReport: 11, .pushPull: 12, .permit: 13, .requestCredits: 30, .schedules: 31,
            .inspect: 14,
            .changeTask: 15, .changeDeadLetters: 16, .deadLetterGroups: 19, .adminRequest: 20, .cancelAll: 21,
            .liveStats: 62,
            .samples: 63,
            .view: 32, .evidence: 33, .steal: 34, .attemptsStarted: 35, .reportOutcomes: 36, .outcomesCommitted: 37,
            .stopAttempts: 38, .outcomesReceived: 39,
            .capabilities: 40, .parentStates: 24, .workflow: 25, .extendWorkflow: 26, .workflowProgress: 77,
            .groupedSteps: 85,
            .pagedParents: 86,
            .parentsFinished: 44, .submitKeyed: 17, .transferKeys: 18, .export: 81, .recognize: 82, .restore: 83,
            .storeResult: 48, .readResult: 49, .resultNeeds: 50, .scrubResult: 51, .reportBadReplica: 52,
            .awaitView: 53,
            .historySegments: 73, .historySums: 74, .archivedTasks: 75, .hiddenRuns: 76, .historySegmentPart: 69,
            .acquireLeases: 54, .workerOutcomes: 55, .reportProgress: 59, .workerDemand: 56, .wakeWorkers: 57,
            .workerTypes: 58, .suspects: 64,
            .placementReport: 95, .moveLedger: 96, .echo: 97, .fetchPayload: 100, .storageAllowance: 101,
            .relay: 65, .unauthenticatedHosts: 70, .keys: 71, .repairStatus: 72,
            .errors: 79, .retryCounts: 80, .stalledKeys: 87, .keepResults: 88, .createTaskFile: 89, .countMessages: 90,
            .claimKeys: 102, .claimantStatuses: 103, .keyReport: 104, .keyShortage: 105, .keyGrantsReady: 106,
        ]
        for tag in MessageTag.allCases { #expect(expected[tag] == tag.rawValue, "\(tag)") }
        #expect(Set(MessageTag.allCases.map(\.rawValue)).count == MessageTag.allCases.count)
    }

    private let holder = StoreHolder(name: name("b"), store: StoreID(7))

    private static func name(_ text: String) -> NodeName {
        guard let name = NodeName(text) else { preconditionFailure("invalid name") }
        return name
    }

    private static let change = SettingsChange(
        id: 9, view: 5,
        operation: .queue(
            "q",
            [
                .isPaused(true), .maxLength(300), .maxRetries(nil),
                .retry(RetryPolicy(maxRetries: 0, backoff: .linear, base: 1, maximum: 2, jitter: 3)), .timeout(7),
                .weight(2), .rate(2500), .concurrency(3), .maxBytes(300),
            ]))
    private static let changeBytes: [UInt8] = [
        5, 0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 5, 1, 1, 0x71, 9, 1, 1, 2, 1, 0xAC, 2, 3, 0, 4, 1, 0, 1, 1, 2,
        3, 5,
        1, 7, 6, 1, 2, 7, 1, 0xC4, 0x13, 8, 1, 3, 9, 1, 0xAC, 2,
    ]

    @Test func truncatedOrInvalidSettingsChangeIsRejected() {
        for length in 0..<Self.changeBytes.count {
            #expect(throws: WireError.self) {
                try decode(Array(Self.changeBytes[..<length])) { reader throws(WireError) in
                    try reader.readViewChangeRequest()
                }
            }
        }
        var bytes = Self.changeBytes
        bytes[19] = 0x20  // Corrupts the queue name.
        #expect(throws: WireError.self) {
            try decode(bytes) { reader throws(WireError) in try reader.readViewChangeRequest() }
        }
    }

    @Test func viewChangeRequestsMatchGoldenBytes() throws {
        let promotion = LearnerPromotion(ledger: LedgerID(300), view: 5, term: Term(2), learner: holder)
        let tail: [UInt8] = [0xAC, 2, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 2, 1, 0x62, 0, 0, 0, 0, 0, 0, 0, 7]
        let all: [(ViewChangeRequest, [UInt8])] = [
            (.promoteLearner(promotion), [1] + tail), (.promotionFailed(promotion), [2] + tail),
            (
                .unreachable(UnreachableSecondary(ledger: LedgerID(300), view: 5, term: Term(2), secondary: holder)),
                [3] + tail
            ),
            (.drained(DrainedLedger(ledger: LedgerID(300), view: 5, term: Term(2))), [4] + tail.prefix(18)),
            (.change(Self.change), Self.changeBytes),
        ]
        for (viewChange, golden) in all {
            #expect(encode { $0.writeViewChangeRequest(viewChange) } == golden)
            let decoded = try decode(golden) { reader throws(WireError) in try reader.readViewChangeRequest() }
            #expect(decoded == viewChange)
        }
    }

    @Test func repliesMatchGoldenBytes() throws {
        let id = TaskID(high: 1, low: 2)
        let idBytes: [UInt8] = [0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 2]
        #expect(encode { $0.writeLookupReply(.unknown(viewNumber: 9)) } == [2, 0, 0, 0, 0, 0, 0, 0, 9])
        #expect(encode { $0.writeLookupReply(.evicted) } == [4])
        for reply in [LookupReply.unknown(viewNumber: 9), .unsettled, .evicted] {
            let decoded = try decode(encode { $0.writeLookupReply(reply) }) { reader throws(WireError) in
                try reader.readLookupReply()
            }
            #expect(decoded == reply)
        }
        #expect(encode { $0.writeCancelReply(CancelReply(decision: .finished, record: nil)) } == [3, 0])
        let accepted = ForwardReply.accepted([id], holders: [Self.name("a")])
        #expect(encode { $0.writeForwardReply(accepted) } == [1, 1] + idBytes + [1, 1, 0x61])
        #expect(encode { $0.writeForwardReply(.full(fitting: 3, retryAfter: 200)) } == [2, 3, 0xC8, 1])
        #expect(encode { $0.writeForwardReply(.unavailable) } == [3])
        let request = ListRequest(statuses: 6, queue: "q", taskType: nil, before: id, limit: 50)
        #expect(
            encode { $0.write(request, as: .listRequest) } == [6, 1, 1, 0x71, 0, 0, 0, 1] + idBytes + [
                0, 0, 0, 50, 0, 0,
            ])
        #expect(encode { $0.writeForwardReply(.queueFull(fitting: 7)) } == [5, 0, 0, 0, 7])
        let full = ForwardReply.diskFull(directory: "/a")
        #expect(encode { $0.writeForwardReply(full) } == [4, 2, 0x2F, 0x61])
        for reply in [accepted, .full(fitting: 0, retryAfter: 60), .unavailable, full] {
            let decoded = try decode(encode { $0.writeForwardReply(reply) }) { reader throws(WireError) in
                try reader.readForwardReply()
            }
            #expect(decoded == reply)
        }
        let decoded = try decode(encode { $0.write(request, as: .listRequest) }) { reader throws(WireError) in
            try reader.read(.listRequest)
        }
        #expect(decoded == request)
    }

    /// A node that does not know the metadata or time filter must reject the request, instead of replying as if every
    /// task matched.
    @Test func newSearchFiltersAreEssentialFields() throws {
        var request = ListRequest(statuses: 0, queue: nil, taskType: nil, before: nil, limit: 2)
        let first = encode { $0.write(request, as: .listRequest) }
        request.labels = [.init(key: "k", value: "v")]
        request.since = Timestamp(milliseconds: 300)
        request.budget = 7
        let all = encode { $0.write(request, as: .listRequest) }
        #expect(all == first + [3, 5, 1, 1, 0x6B, 1, 0x76, 5, 2, 0xAC, 2, 6, 4, 0, 0, 0, 7])
        #expect(try decode(all) { reader throws(WireError) in try reader.read(.listRequest) } == request)
        let id = TaskID(high: 1, low: 2)
        let reply = ListReply(tasks: [], stoppedAt: id)
        let written = encode { $0.write(reply, as: .listReply) }
        #expect(written == [0, 2, 16] + encode { $0.writeTaskID(id) })
        #expect(try decode(written) { reader throws(WireError) in try reader.read(.listReply) } == reply)
        #expect(try decode([0]) { reader throws(WireError) in try reader.read(.listReply) } == ListReply(tasks: []))
    }

    /// The set of searched ledgers is the last field of each reply about multiple tasks.
    @Test func coveredLedgersMatchGoldenBytes() throws {
        let covered: Set = [LedgerID(300), LedgerID(1)]
        let ledgers: [UInt8] = [4, 2, 1, 0xAC, 2]
        let list = ListReply(tasks: [], covered: covered)
        #expect(encode { $0.write(list, as: .listReply) } == [0, 4] + ledgers)
        #expect(try decode([0, 4] + ledgers) { reader throws(WireError) in try reader.read(.listReply) } == list)
        let groups = DeadLetterGroupsReply(groups: DeadLetterGroups([], searched: 0), covered: covered)
        #expect(encode { $0.write(groups, as: .deadLetterGroupsReply) } == [0, 0, 2] + ledgers)
        #expect(
            try decode([0, 0, 2] + ledgers) { reader throws(WireError) in try reader.read(.deadLetterGroupsReply) }
                == groups)
        let bulkChange = DeadLetterChangeReply(changed: 1, remaining: 2, isCommitted: true, covered: covered)
        #expect(encode { $0.write(bulkChange, as: .deadLetterChangeReply) } == [1, 2, 1, 2] + ledgers)
        #expect(
            try decode([1, 2, 1, 2] + ledgers) { reader throws(WireError) in try reader.read(.deadLetterChangeReply) }
                == bulkChange)
        let bulkCancel = CancelAllReply(cancelled: 1, requested: 2, stoppedAt: nil, isCommitted: true, covered: covered)
        #expect(encode { $0.write(bulkCancel, as: .cancelAllReply) } == [1, 2, 0, 1, 2] + ledgers)
        #expect(
            try decode([1, 2, 0, 1, 2] + ledgers) { reader throws(WireError) in try reader.read(.cancelAllReply) }
                == bulkCancel)
    }

    private var statistics: QueueStatistics {
        var statistics = QueueStatistics()
        statistics.arrivals = 7
        statistics.completions = 6
        statistics.waits.add(.milliseconds(20))
        statistics.runs.add(.seconds(3))
        statistics.span = .seconds(60)
        return statistics
    }

    private var status: NodeStatus {
        var status = baseStatus
        status.breakers = [
            NodeStatus.Breaker(taskType: "email", cooldown: .seconds(1), queues: ["default", "mail"]),
            NodeStatus.Breaker(taskType: "sms", cooldown: nil),
        ]
        status.failovers[0].progress = Failover.Progress(
            lastContact: Timestamp(milliseconds: 5), interrupted: 2, firstStart: Timestamp(milliseconds: 9),
            remaining: 300)
        var stats = TypeStats(name: "email")
        (stats.running, stats.completed, stats.failed) = (1, 300, 2)
        stats.waits.add(.milliseconds(20))
        stats.runs.add(.seconds(3))
        stats.span = .seconds(60)
        status.types = [stats, TypeStats(name: "sms")]
        status.keys = NodeStatus.Keys(count: 300, bytes: 799, limit: 1000)
        status.files = NodeStatus.Files(count: 301, bytes: 5000, limit: 9000)
        status.workers = [
            WorkerSnapshot(
                name: Self.name("w"),
                info: WorkerInfo(host: "h", process: 300, slots: 8, stuck: 1, app: "shop 41", library: "python 1.2"),
                taskTypes: ["a", "b"], queues: ["q"], limit: 300, isStopping: true, pollingFor: .seconds(1),
                isNameShared: true),
            WorkerSnapshot(name: Self.name("v"), taskTypes: [], limit: 1, sinceLastContact: .seconds(9)),
        ]
        status.workerLeases = [
            WorkerLeaseSummary(
                worker: Self.name("w"), count: 300,
                runs: [.init(task: TaskID(high: 1, low: 2), taskType: "a", since: Timestamp(milliseconds: 7))])
        ]
        return status
    }

    private var baseStatus: NodeStatus {
        NodeStatus(
            node: NodeID(name: Self.name("a"), generation: Generation(3)), viewNumber: 4, viewDigest: 5,
            load: LoadDigest(ready: 1, unfinished: 2, headPriority: 3, isDraining: true, freeSlots: 4, oldestAge: 5),
            slotCount: 8,
            busy: [
                NodeStatus.Slot(
                    index: 1, task: TaskID(high: 1, low: 2), taskType: "echo", queue: "default", ledger: LedgerID(6),
                    since: Timestamp(milliseconds: 7))
            ], taskTypes: ["echo", "noop"], completed: 9, failed: 10, duplicatesDiscarded: 11, stolen: 12,
            unwrittenResults: 13, isRegistryConnected: true,
            ledgers: [NodeStatus.Ledger(id: LedgerID(6), unfinished: 2)],
            queues: [
                NodeStatus.Queue(
                    name: "default", counts: [0, 1, 2, 3, 4, 5, 6, 7], oldestAge: .seconds(2), statistics: statistics),
                NodeStatus.Queue(name: "other", counts: [0, 1, 2, 3, 4, 5, 6, 7]),
            ],
            failovers: [
                Failover(
                    ledger: LedgerID(6), term: Term(2), from: Self.name("b"), to: Self.name("a"),
                    at: Timestamp(milliseconds: 8), recovered: 400)
            ],
            disk: NodeStatus.Disk(
                journalBytes: 300, isFull: true, sync: "always", sinceSync: .milliseconds(14),
                worstSync: .microseconds(15)),
            readiness: NodeStatus.Readiness(mayStart: false, reachesMajority: true, notReadyReason: "it drains"),
            deadLetters: NodeStatus.DeadLetters(count: 3, bytes: 300, oldest: Timestamp(milliseconds: 16), dropped: 1),
            retention: NodeStatus.Retention(outcomes: 4, outcomeBytes: 300, evicted: 5, queuedBytes: 6))
    }

    /// Checks the fields at the end of a node status.
    @Test func diskAndReadinessMatchGoldenBytes() {
        let golden: [UInt8] =
            [0xAC, 2, 1, 6] + Array("always".utf8) + [1, 0, 0, 0, 0, 0, 0xD5, 0x9F, 0x80, 0, 0, 0, 0, 0, 0, 0x3A, 0x98]
            + [0, 1, 1, 9] + Array("it drains".utf8) + [3, 0xAC, 2, 1, 1, 16]
            + [4, 0xAC, 2, 5, 6]
        #expect(encode { $0.write(baseStatus, as: .nodeStatus) }.suffix(golden.count) == golden[...])
    }

    /// A file system path may exceed the length limit for texts in replies.
    @Test func longTextIsTruncatedAtCharacterBoundary() throws {
        let directory = "/" + String(repeating: "\u{E9}", count: 2000)
        let decoded = try decode(encode { $0.writeForwardReply(.diskFull(directory: directory)) }) {
            reader throws(WireError) in
            try reader.readForwardReply()
        }
        guard case .diskFull(let truncated) = decoded else {
            Issue.record("\(decoded)")
            return
        }
        #expect(directory.hasPrefix(truncated) && (1020...1024).contains(truncated.utf8.count))
    }

    @Test func nodeStatusRoundTrips() throws {
        let decoded = try decode(encode { $0.write(status, as: .nodeStatus) }) { reader throws(WireError) in
            try reader.read(.nodeStatus)
        }
        #expect(decoded == status)
    }

    /// Every truncation is rejected, no changed byte causes a trap, and every status that still decodes round-trips.
    @Test func corruptNodeStatusIsRejectedOrRoundTrips() {
        let whole = encode { $0.write(baseStatus, as: .nodeStatus) }
        for length in whole.indices {
            #expect(throws: WireError.self) {
                try decode(Array(whole.prefix(length))) { reader throws(WireError) in try reader.read(.nodeStatus) }
            }
        }
        var generator = SeededGenerator(seed: 11)
        for _ in 0..<Mutator.rounds(5000) {
            var changed = whole
            changed[Int.random(in: changed.indices, using: &generator)] = .random(in: 0...255, using: &generator)
            let decoded: NodeStatus
            do throws(WireError) {
                decoded = try decode(changed) { reader throws(WireError) in try reader.read(.nodeStatus) }
            } catch { continue }
            let again = try? decode(encode { $0.write(decoded, as: .nodeStatus) }) { reader throws(WireError) in
                try reader.read(.nodeStatus)
            }
            #expect(again == decoded)
        }
    }

    @Test(arguments: [[UInt8](), [0], [5], [255, 1, 2, 3]])
    func unknownTagsAreRejected(bytes: [UInt8]) {
        #expect(throws: WireError.self) {
            try decode(bytes) { reader throws(WireError) in try reader.readViewChangeRequest() }
        }
        #expect(throws: WireError.self) {
            try decode(bytes) { reader throws(WireError) in try reader.readLookupReply() }
        }
        #expect(throws: WireError.self) {
            try decode(bytes) { reader throws(WireError) in try reader.readForwardReply() }
        }
        #expect(throws: WireError.self) {
            try decode(bytes) { reader throws(WireError) in try reader.readCancelReply() }
        }
    }
}
