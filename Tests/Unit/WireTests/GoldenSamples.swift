import ApusMembership
import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

/// A sample value with its codec, and its name in the files `Formats/*.txt`.
struct GoldenSample {
    let name: String
    let write: (inout ByteWriter) -> Void
    /// Returns whether the bytes decode to this sample's value.
    let decodesToValue: (inout ByteReader) throws(WireError) -> Bool
    /// Decodes any value of the sample's type, and encodes it again.
    let reencode: (inout ByteReader) throws(WireError) -> [UInt8]
    /// Decodes any value of the sample's type.
    let read: (inout ByteReader) throws(WireError) -> Any

    init<Value: Equatable>(
        _ name: String, _ value: Value, _ write: @escaping (inout ByteWriter, Value) -> Void,
        _ read: @escaping (inout ByteReader) throws(WireError) -> Value
    ) {
        self.name = name
        self.write = { write(&$0, value) }
        self.read = { (reader) throws(WireError) in
            let value = try read(&reader)
            try reader.skipFieldsAndRequireEnd()
            return value
        }
        decodesToValue = { (reader) throws(WireError) in
            let read = try read(&reader)
            try reader.skipFieldsAndRequireEnd()
            return read == value
        }
        reencode = { (reader) throws(WireError) in
            let value = try read(&reader)
            try reader.skipFieldsAndRequireEnd()
            var writer = ByteWriter(now: reader.now)
            write(&writer, value)
            return writer.bytes
        }
    }
}

/// At least one sample of every value in journals, in the `view` file and on peer links. Samples may be added but never
/// changed, because their bytes are recorded.
enum GoldenSamples {
    static let id = TaskID(high: 0x0102, low: 0x0304)
    static let other = TaskID(high: 5, low: 6)
    static let token = FencingToken(run: 1, term: Term(2), attempt: 3)
    static let at = Timestamp(milliseconds: 5)
    static let failure = TaskFailure(type: "e", message: "m", isRetryable: true, retryAfter: 300)
    static let node = NodeID(name: name("n"), generation: Generation(7))
    static let holder = StoreHolder(name: name("h"), store: StoreID(9))
    static let position = LogPosition(term: Term(2), sequence: 5)
    static let followUp = FollowUp(
        type: "u", payload: [0x31], queue: "q", priority: .high, retry: RetryPolicy(maxRetries: 1), timeout: 300)
    static let outcome = ParentOutcome(end: .failed, result: [0x31], resultBytes: 200, failure: failure)
    static let binding = KeyBinding(
        name: KeyName(key: "k", orderingKey: "o"), body: BodyDigest(high: 1, low: 2), task: id,
        expiresAt: Instant(nanoseconds: 3))

    static let liveStats: NodeLiveStats = {
        var liveStats = NodeLiveStats(node: node, slots: 4)
        liveStats.load = LoadDigest(
            ready: 1, unfinished: 2, headPriority: 3, isDraining: true, freeSlots: 4, oldestAge: 5)
        liveStats.running = [NodeLiveStats.OwnerCount(owner: name("n"), count: 3)]
        liveStats.stolen = [NodeLiveStats.OwnerCount(owner: name("h"), count: 300)]
        (liveStats.accepted, liveStats.completed, liveStats.failed, liveStats.deadLetters) = (6, 7, 8, 9)
        liveStats.queues = [
            NodeLiveStats.Queue(name: "q", ready: 1, running: 2, oldestAge: .seconds(3)),
            NodeLiveStats.Queue(name: "r", ready: 0, running: 4, oldestAge: nil),
        ]
        liveStats.ledgers = [NodeLiveStats.Ledger(id: LedgerID(3), unfinished: 300)]
        liveStats.failovers = [
            Failover(
                ledger: LedgerID(3), term: Term(2), from: name("h"), to: name("n"), at: at, recovered: 10,
                progress: Failover.Progress(
                    lastContact: at, detectedAt: at, interrupted: 1, firstStart: at, remaining: 2))
        ]
        return liveStats
    }()

    static func name(_ text: String) -> NodeName {
        guard let name = NodeName(text) else { preconditionFailure("invalid name: \(text)") }
        return name
    }

    /// A task specification with non-default field values.
    static let spec: TaskSpec = {
        var spec = TaskSpec(
            type: "t", payload: [0x7B, 0x7D], priority: .high, queue: "q",
            retry: RetryPolicy(maxRetries: 3, backoff: .linear, base: 1000, maximum: 5000, jitter: 200), timeout: 300,
            delay: 7, expiry: 9, delivery: .atMostOnce, resultTTL: 128, metadata: [.init(key: "k", value: "v")],
            fairnessKey: "f")
        spec.dependencies = TaskDependencies(parents: [other], onFailure: .run, needed: 1)
        spec.idempotency = TaskSpec.Idempotency(key: "k", body: BodyDigest(high: 1, low: 2), window: 300)
        spec.orderingKey = "o"
        spec.callbackURL = "http://h"
        return spec
    }()

    private static func spec(in part: WorkflowPart) -> TaskSpec {
        var spec = TaskSpec(type: "t")
        spec.workflow = part
        return spec
    }

    static let root = spec(
        in: WorkflowPart(
            workflow: id, ref: "",
            role: .root(WorkflowPlan(stopsOnFailure: true, callbacks: [.init(.failure, followUp)]))
        ))
    static let step = spec(in: WorkflowPart(workflow: id, ref: "a", role: .step, compensation: followUp))
    static let compensation = spec(in: WorkflowPart(workflow: id, ref: "a", role: .compensation(other)))
    static let callback = spec(in: WorkflowPart(workflow: id, ref: "a", role: .callback(.always)))

    static let specWithSubmitter: TaskSpec = {
        var spec = TaskSpec(type: "t")
        spec.submittedBy = "s"
        return spec
    }()

    private static func makeAcceptance(_ spec: TaskSpec, due: Instant? = nil, expires: Instant? = nil) -> Acceptance {
        Acceptance(id: id, spec: spec, enqueuedAt: .zero, due: due, expires: expires)
    }

    // MARK: Ledgers

    /// Some samples contain this whole list, so it must not grow. Add new events to `journal`.
    static let events: [(String, LedgerEvent)] = [
        ("accepted", .accepted(makeAcceptance(spec, due: Instant(nanoseconds: 4), expires: Instant(nanoseconds: 2)))),
        ("accepted-plain", .accepted(makeAcceptance(TaskSpec(type: "noop")))),
        ("leased", .leased(id, Lease(token: token, holder: node, at: at, isStarted: true))),
        ("started", .started(id, token, at: at)),
        ("completed", .completed(id, token, result: [0x31], by: node.name, at: at)),
        (
            "completed-detached",
            .completed(
                id, token, result: .detached(DetachedResult(byteCount: 70_000, checksum: 8, holders: [holder])),
                by: node.name, at: at)
        ),
        ("failed", .failed(id, token, failure, by: node.name, at: at)),
        ("failed-by-nobody", .failed(id, token, failure, by: nil, at: at)),
        ("rescheduled", .rescheduled(id, token, failure, due: Instant(nanoseconds: 3), at: at)),
        ("interrupted", .interrupted(id, token, isBlamed: true, at: at)),
        ("cancel-requested", .cancelRequested(id, at: at)), ("cancelled", .cancelled(id, at: at)),
        ("expired", .expired(id, at: at)), ("duplicate", .duplicateDiscarded(id)), ("forgotten", .evicted(id)),
        ("changed", .changed(id, .low, due: Instant(nanoseconds: 3), at: at)),
        ("changed-priority", .changed(id, .high, due: nil, at: at)), ("bound", .keysBound([binding])),
        ("retried", .retried(id, run: 2, enqueuedAt: .zero, at: at)),
        ("dependency-ended", .dependencyEnded(id, other, outcome, at: at)),
        ("accepted-together", .acceptedTogether([makeAcceptance(root), makeAcceptance(step)])),
        ("accepted-compensation", .accepted(makeAcceptance(compensation))),
        ("accepted-callback", .accepted(makeAcceptance(callback))),
        ("workflow-failing", .workflowFailing(id, by: other, at: at)),
        ("workflow-ended", .workflowEnded(id, .failed, failure, at: at)),
        ("result-moved", .resultMoved(id, token, to: [holder])),
        ("called-back", .callbackCreated(other, makeAcceptance(spec))),
    ]

    /// Events that are written only after the feature level is raised, except for the first one.
    private static let laterEvents: [(String, LedgerEvent)] = [
        ("workflow-ended-with-steps", .workflowEnded(id, .failed, failure, at: at, steps: 300)),
        ("accepted-novelties", .accepted(makeAcceptance(specWithExtendedFields))), ("released", .released(id, at: at)),
        (
            "amended",
            .amended(
                id,
                Amendment(
                    payload: .appended([0x31]), start: .at(Instant(nanoseconds: 3)),
                    expiry: .init(at: Instant(nanoseconds: 4), afterSubmission: 5), staleParents: [other],
                    binding: binding))
        ),
        (
            "suspended",
            .suspended(
                id, token, Suspension(delay: 9, tasks: [other], signals: ["paid"], isAny: true, checkpoint: [0x31]),
                due: Instant(nanoseconds: 3), at: at)
        ),
    ]

    private static var laterJournal: [(String, JournalRecord)] {
        var waiting = scheduled
        waiting.awaited = [Awaited(id: other, signal: "paid", outcome: outcome, isOpen: false)]
        waiting.awaitsAny = true
        waiting.hasGroupWaitEnded = true
        waiting.isRestartingSteps = true
        waiting.stepCount = 300
        waiting.groups = [GroupCounts(name: "g")]
        waiting.history = TaskHistory(entries: [historyEntry(.suspended(isBlocked: true))])
        return [("copy-records-seldom", .copyRecords(LedgerID(1), .snapshot, [waiting]))]
            + laterEvents.map { name, event in
                (
                    "entry-\(name)",
                    .entries(LedgerID(300), .held, [LedgerEntry(position: position, event: event)], committed: 128)
                )
            }
    }

    /// A specification with the extended fields set. No real task has all of them at once.
    private static let specWithExtendedFields: TaskSpec = {
        var plan = WorkflowPlan(stopsOnFailure: false)
        plan.pausesOnFailure = true
        var spec = TaskSpec(type: "t")
        spec.workflow = WorkflowPart(workflow: id, ref: "", role: .root(plan))
        spec.unique = Uniqueness(
            key: "k", onRepeat: .append, until: .period(7), maxDelayMilliseconds: 8, size: 9, window: 10)
        spec.group = "g"
        spec.join = TaskSpec.Join(group: "h", onFailure: .run, timeoutMilliseconds: 11)
        spec.round = 2
        return spec
    }()

    static let processing: TaskRecord = {
        var record = TaskRecord(id: id, spec: spec, status: .processing, enqueuedAt: .zero)
        record.expires = Instant(nanoseconds: 2)
        record.lease = Lease(token: token, holder: node, at: at, isStarted: true)
        record.attempts = 3
        record.unstartedLeases = 1
        record.failures = 1
        record.interruptions = 2
        record.isCancelRequested = true
        record.startedAt = at
        record.worker = node.name
        record.failure = failure
        record.leasedAt = at
        record.changes = 4
        record.parents = [outcome]
        record.ordinal = 300
        record.isBlockedByOrderingKey = true
        record.history = TaskHistory(
            entries: [
                historyEntry(.attemptFailed(failure)), historyEntry(.interrupted(isBlamed: true)),
                historyEntry(.ended(.failed, failure)),
                historyEntry(.retried), historyEntry(.changed(.low, from: .high)), historyEntry(.cancelRequested),
                historyEntry(.released),
            ], truncatedCount: 2)
        return record
    }()

    private static let saved: TaskRecord = {
        var record = TaskRecord(id: id, spec: TaskSpec(type: "t"), status: .pending, enqueuedAt: .zero)
        record.checkpoint = Array("[7]".utf8)
        return record
    }()

    private static func historyEntry(_ kind: TaskHistory.Entry.Kind) -> TaskHistory.Entry {
        TaskHistory.Entry(
            kind: kind, at: at, run: 1, token: token, node: node.name, leasedAt: at, startedAt: at,
            due: Instant(nanoseconds: 3))
    }

    static let completed: TaskRecord = {
        var spec = TaskSpec(type: "t")
        spec.callbackURL = "http://h"
        var record = TaskRecord(id: id, spec: spec, status: .completed, enqueuedAt: .zero)
        record.run = 2
        record.duplicatesDiscarded = 200
        record.finishedAt = at
        record.result = [0x31]
        record.finalToken = token
        record.failedBy = other
        record.hasCallbackDelivery = true
        return record
    }()

    static let scheduled: TaskRecord = {
        var record = TaskRecord(id: id, spec: TaskSpec(type: "noop"), status: .scheduled, enqueuedAt: .zero)
        record.due = Instant(nanoseconds: 4)
        return record
    }()

    private static let entries = events.enumerated().map { index, event in
        LedgerEntry(position: LogPosition(term: Term(2), sequence: UInt64(index) + 1), event: event.1)
    }

    static let journal: [(String, JournalRecord)] =
        zip(events, entries).map { ("entry-\($0.0)", .entries(LedgerID(300), .held, [$1], committed: 128)) } + [
            ("entries", .entries(LedgerID(1), .incoming, entries, committed: 0)), ("seen", .seen(LedgerID(1), Term(7))),
            ("copy-begins", .copyBegins(LedgerID(1), .incoming, position: position, seen: Term(3))),
            ("copy-tail", .copyTail(LedgerID(1), .snapshot, entries)),
            ("copy-records", .copyRecords(LedgerID(1), .snapshot, [processing, completed, scheduled])),
            ("copy-ends", .copyEnds(LedgerID(1), .incoming, committed: 5, evictedUpTo: id)),
            ("copy-ends-plain", .copyEnds(LedgerID(1), .snapshot, committed: 5, evictedUpTo: nil)),
            ("dropped", .dropped(LedgerID(1))), ("opened", .opened),
            ("copy-keys", .copyKeys(LedgerID(1), .snapshot, [binding])),
            (
                "entry-accepted-signed",
                .entries(
                    LedgerID(300), .held,
                    [LedgerEntry(position: position, event: .accepted(makeAcceptance(specWithSubmitter)))],
                    committed: 128)
            ),
            (
                "entry-saved",
                .entries(
                    LedgerID(300), .held,
                    [LedgerEntry(position: position, event: .checkpointSaved(id, token, Array("[7]".utf8)))],
                    committed: 128)
            ), ("copy-records-saved", .copyRecords(LedgerID(1), .snapshot, [saved])),
        ]

    // MARK: Messages between nodes

    private static let attempt = AttemptID(ledger: LedgerID(1), id: id, token: token)
    private static let assignment = Assignment(
        ledger: LedgerID(1), id: id, token: token, spec: spec, isIsolated: true, parents: [outcome])
    private static let member = MemberRecord(
        id: node,
        profile: MemberProfile(
            gossip: Address(host: "10.0.0.1", port: 1), peer: Address(host: "10.0.0.1", port: 2),
            http: Address(host: "10.0.0.1", port: 3), disk: StoreID(4), store: StoreID(5), slots: 6),
        state: .dead, incarnation: Incarnation(9), since: .zero,
        load: LoadDigest(ready: 5, unfinished: 6, headPriority: 7, isDraining: true, freeSlots: 8, oldestAge: 9),
        viewNumber: 7, reportedAt: nil, isExitProven: true)

    static var messages: [GoldenSample] {
        [
            GoldenSample(
                "append",
                AppendRequest(
                    ledger: LedgerID(1), term: Term(2), previous: position, entries: entries, committed: 128,
                    offerAfter: 6
                ),
                { $0.writeAppendRequest($1) }, { reader throws(WireError) in try reader.readAppendRequest() }),
            GoldenSample(
                "copy",
                CopyRequest(
                    ledger: LedgerID(300), term: Term(2), number: 129, isFirst: true, isLast: false, position: position,
                    records: [processing, completed], keys: [binding], committed: 3, evictedUpTo: id),
                { $0.writeCopyRequest($1) }, { reader throws(WireError) in try reader.readCopyRequest() }),
            replicaReplySample("held", .held(position)), replicaReplySample("copying", .copying),
            replicaReplySample("sealed", .sealed(Term(7))),
            replicaReplySample("mismatch", .mismatch(last: position, tail: entries, isComplete: true)),
            GoldenSample(
                "offer", OfferRequest(ledger: LedgerID(1), tail: entries), { $0.writeOfferRequest($1) },
                { reader throws(WireError) in try reader.readOfferRequest() }),
            GoldenSample(
                "assignment", assignment, { $0.writeAssignment($1) },
                { reader throws(WireError) in try reader.readAssignment() }
            ),
            attemptReportSample("completed", .completed([0x31])), attemptReportSample("failed", .failed(failure)),
            attemptReportSample("stopped", .stopped),
            attemptReportSample("released", .released),
            GoldenSample(
                "steal", StealRequest(wanted: 300, minimumPriority: .low), { $0.writeStealRequest($1) },
                { reader throws(WireError) in try reader.readStealRequest() }),
            parentReplySample("ended", .ended(outcome)), parentReplySample("open", .unfinished),
            parentReplySample("unknown", .unknown),
            GoldenSample(
                "parent-news", ParentUpdate(parent: id, outcome: outcome), { $0.writeParentUpdate($1) },
                { reader throws(WireError) in try reader.readParentUpdate() }),
            GoldenSample(
                "member", member, { $0.writeMemberRecord($1) },
                { reader throws(WireError) in try reader.readMemberRecord() }),
            GoldenSample(
                "more-tasks", WorkflowExtensionRequest(workflow: id, ids: [other], specs: [step]),
                { $0.writeWorkflowExtensionRequest($1) },
                { reader throws(WireError) in try reader.readWorkflowExtensionRequest() }),
            GoldenSample(
                "shipment", KeyShipment(from: LedgerID(3), view: 300, to: LedgerID(4), bindings: [binding]),
                { $0.writeKeyShipment($1) }, { reader throws(WireError) in try reader.readKeyShipment() }),
            GoldenSample(
                "letter-groups",
                DeadLetterGroups([deadLetterGroup("e", "no *"), deadLetterGroup(nil, nil)], searched: 300),
                { $0.write($1, as: .deadLetterGroups) },
                { reader throws(WireError) in try reader.read(.deadLetterGroups) }),
            adminRequestSample("drain", .drain), adminRequestSample("leave", .leave),
            adminRequestSample("log", .log("info", for: .nanoseconds(258))),
            adminRequestSample("dismiss", .dismiss(node)),
        ]
    }

    private static func deadLetterGroup(_ error: String?, _ message: String?) -> DeadLetterGroup {
        DeadLetterGroup(
            .init(error: error, message: message), count: 2, queues: ["p", "q"], taskTypes: ["t"], newest: at,
            oldest: Timestamp(milliseconds: 4), sample: id)
    }

    private static func adminRequestSample(_ name: String, _ order: NodeAdminRequest) -> GoldenSample {
        GoldenSample(
            "order-\(name)", order, { $0.writeNodeAdminRequest($1) },
            { reader throws(WireError) in try reader.readNodeAdminRequest() })
    }

    private static func replicaReplySample(_ name: String, _ reply: ReplicaReply) -> GoldenSample {
        GoldenSample(
            "reply-\(name)", reply, { $0.writeReplicaReply($1) },
            { reader throws(WireError) in try reader.readReplicaReply() })
    }

    private static func attemptReportSample(_ name: String, _ outcome: AttemptOutcome) -> GoldenSample {
        GoldenSample(
            "report-\(name)", AttemptReport(attempt: attempt, outcome: outcome), { $0.writeAttemptReport($1) },
            { reader throws(WireError) in try reader.readAttemptReport() })
    }

    private static func parentReplySample(_ name: String, _ reply: ParentReply) -> GoldenSample {
        GoldenSample(
            "parent-\(name)", reply, { $0.writeParentReply($1) },
            { reader throws(WireError) in try reader.readParentReply() }
        )
    }

    static var views: [GoldenSample] {
        [
            GoldenSample(
                "view", ViewCodecTests.sample, { $0.writeView($1) },
                { reader throws(WireError) in try reader.readView() })
        ]
            + ViewCodecTests.messages.enumerated().map { index, message in
                GoldenSample(
                    "view-message-\(index)", message, { $0.writeViewMessage($1) },
                    { reader throws(WireError) in try reader.readViewMessage() })
            }
    }

    static var all: [GoldenSample] {
        (journal + laterJournal).map { name, record in
            GoldenSample(
                "journal-\(name)", record, { $0.writeJournalRecord($1) },
                { reader throws(WireError) in try reader.readJournalRecord() })
        } + messages + views + monitoringSamples + sqsSamples + keyClaimSamples
    }

    private static var monitoringSamples: [GoldenSample] {
        let sample = NodeStatsSample(
            second: 1, accepted: 2, completed: 300, failed: 4, ready: 5, running: 6, oldestAge: 7)
        return [
            GoldenSample(
                "pulse", liveStats, { $0.write($1, as: .nodeLiveStats) },
                { reader throws(WireError) in try reader.read(.nodeLiveStats) }),
            GoldenSample(
                "moment", sample, { $0.write($1, as: .nodeStatsSample) },
                { reader throws(WireError) in try reader.read(.nodeStatsSample) }),
        ]
    }

    /// Returns the hexadecimal encoding of a value, written one nanosecond after time zero.
    static func hex(_ write: (inout ByteWriter) -> Void) -> String {
        var writer = ByteWriter(now: Instant(nanoseconds: 1))
        write(&writer)
        return hex(writer.bytes)
    }

    static func hex(_ bytes: [UInt8]) -> String {
        bytes.map { String($0 >> 4, radix: 16) + String($0 & 15, radix: 16) }.joined()
    }
}
