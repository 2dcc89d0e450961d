import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWire

@testable import ApusViews

/// Sample values of the service's model types, with their optional fields set.
enum Samples {
    /// 2027-01-15T08:00:00Z
    static let time = Timestamp(milliseconds: 1_800_000_000_000)

    static func node(_ number: Int) -> NodeName {
        guard let name = NodeName("node-\(number)") else { preconditionFailure("invalid name") }
        return name
    }

    static let id = TaskID(high: 0x0190_0000_0000_7000, low: 0x8000_0000_0000_0001)

    static let spec = TaskSpec(
        type: "echo", payload: Array(#"{"b" : 1,  "a":[1.50, "\u00e9"]}"#.utf8), priority: .high, queue: "mail",
        timeout: 1500, delay: 250, expiry: 60_000, delivery: .atMostOnce,
        metadata: [TaskSpec.Label(key: "a\"b", value: "c\n"), TaskSpec.Label(key: "k", value: "v")])

    static let task = TaskSnapshot(
        id: id, spec: spec, status: .failed, owner: node(1), attempt: 2, interruptions: 1, worker: node(2),
        stolenBy: node(2), createdAt: time, startedAt: time, finishedAt: time, dueAt: time,
        result: Array("[ 1 ]".utf8),
        failure: TaskFailure(type: "timeout", message: "too \"slow\"\t", isRetryable: true),
        isCancelRequested: true, duplicatesDiscarded: 3)

    static let lease = WorkerLease(
        attempt: AttemptID(ledger: LedgerID(3), id: id, token: FencingToken(run: 1, term: Term(2), attempt: 1)),
        holder: NodeID(name: node(9), generation: Generation(255)))

    static let leased = LeasedTask(lease: lease, spec: spec, parents: [])

    static let diagnosis = TaskDiagnosis(
        task: task,
        transitions: TaskTransition.Kind.allCases.map {
            TaskTransition(
                kind: $0, at: time, node: node(2), run: 1, attempt: 2,
                token: FencingToken(run: 1, term: Term(3), attempt: 2), failure: task.failure, priority: .high,
                isBlamed: true)
        } + [TaskTransition(kind: .accepted, at: time, run: 1)],
        truncatedCount: 4,
        explanation: Explanation(reason: .behind, detail: "others come first", ahead: 7, until: time))

    static let workflow: WorkflowSnapshot = {
        var root = task
        root.spec.workflow = WorkflowPart(workflow: id, ref: "", role: .root(WorkflowPlan()))
        var step = task
        step.spec.workflow = WorkflowPart(workflow: id, ref: "a", role: .step)
        var undo = task
        undo.spec.workflow = WorkflowPart(workflow: id, ref: "a", role: .compensation(id))
        undo.spec.dependencies.parents = [id]
        return WorkflowSnapshot(root: root, tasks: [step, undo], failedBy: id)
    }()

    static let deadLetterGroups = ClusterResult(
        DeadLetterGroups(
            [
                DeadLetterGroup(
                    .init(error: "timeout", message: "no answer after *"), count: 7, queues: ["mail", "default"],
                    taskTypes: ["echo"], newest: time, oldest: time, sample: id),
                DeadLetterGroup(
                    .init(error: nil, message: nil), count: 8, queues: [], taskTypes: [], newest: time, oldest: time,
                    sample: id),
            ], searched: 20), missing: [node(2)])

    static let accepted = AcceptedTask(
        id: id, status: .pending, owner: node(1), durability: .degraded, holders: [node(1)], createdAt: time)

    static func busySlot(_ index: Int = 0, since: Timestamp = time) -> NodeStatus.Slot {
        .init(index: UInt32(index), task: id, taskType: "echo", queue: "mail", ledger: LedgerID(1), since: since)
    }

    static let workers = [
        NodeSlots(node: node(1), isReachable: true, slots: [busySlot(), nil], taskTypes: ["echo", "sleep"]),
        NodeSlots(node: node(2), isReachable: false, slots: [], taskTypes: []),
    ]

    /// One worker that reports every optional field, and one that reports none.
    static let externalWorkers = {
        let snapshot = WorkerSnapshot(
            name: node(3),
            info: WorkerInfo(host: "web-3", process: 77, slots: 8, stuck: 1, app: "shop 41", library: "python 1.2"),
            taskTypes: ["load", "resize"], queues: ["mail"], limit: 8, sinceLastContact: .milliseconds(400))
        var full = ExternalWorker(name: node(3), state: .alive, snapshot: snapshot, node: node(1))
        full.busy = 2
        full.runningTasks = [WorkerLeaseSummary.Run(task: id, taskType: "load", since: time)]
        return [full, ExternalWorker(name: node(4), state: .unresponsive)]
    }()

    static let workerList = WorkerList(nodes: workers, workers: externalWorkers, owners: [LedgerID(1): node(2)])

    static let queues = [
        QueueSummary(
            name: "mail", depth: [.pending: 3, .failed: 1], oldestAge: .milliseconds(1500), missing: [node(2)])
    ]

    static func schedule(
        _ draft: ScheduleDraft = ScheduleDraft(
            name: "nightly", timing: .cron("0 3 * * *", timeZone: "Europe/Zurich"), task: TaskSpec(type: "echo"),
            inherited: [.timeout])
    ) -> ScheduleReport {
        ScheduleReport(
            draft: draft, version: 7, createdAt: time, changedAt: time, next: draft.isPaused ? [] : [time],
            home: node(2),
            recent: [
                FiringRecord(time: Timestamp(milliseconds: 1000), outcome: .fired(id)),
                FiringRecord(time: Timestamp(milliseconds: 2000), outcome: .skipped(id)),
            ], problem: "the queue mail is full")
    }

    static let metrics: [Metric] = [
        .counter("a_total", "Counts.", 7), .gauge("b", "There is none now.", nil),
        .labeledMetric("c", .gauge, "By one label.", labelName: "queue", valuesByLabel: [("x", 1), ("y", 0.25)]),
        .histogram("d_seconds", "How long.", Histogram(bounds: [0.5, 1], counts: [2, 0, 1], sum: 9.5)),
    ]

    static let health = HealthDocument(
        status: .healthy, node: node(1), members: 2, slots: 8, pendingTasks: 5, completedTasks: 6, timestamp: time)

    static func member(_ number: Int, _ state: ClusterReport.MemberState = .alive) -> ClusterReport.MemberReport {
        let address = Address(host: "127.0.0.1", port: UInt16(9000 + number))
        return ClusterReport.MemberReport(
            name: node(number), state: state, since: time, generation: Generation(9), incarnation: Incarnation(1),
            profile: MemberProfile(
                gossip: address, peer: address, http: address, disk: StoreID(1), store: StoreID(2), slots: 4),
            load: LoadDigest(ready: 1, unfinished: 2, headPriority: 8, isDraining: false, freeSlots: 3, oldestAge: 15),
            isVoter: true, dataAge: .milliseconds(20), status: status(number))
    }

    private static func status(_ number: Int) -> NodeStatus {
        NodeStatus(
            node: NodeID(name: node(number), generation: Generation(9)), viewNumber: 6, viewDigest: .max,
            load: LoadDigest(), slotCount: 4,
            busy: [busySlot()],
            taskTypes: [], completed: 2, failed: 3, duplicatesDiscarded: 4, stolen: 5, unwrittenResults: 7,
            isRegistryConnected: true, ledgers: [], queues: [], failovers: [],
            disk: .init(
                journalBytes: 123_456_789, isFull: true, sync: "interval:100ms", sinceSync: .milliseconds(1500),
                worstSync: .microseconds(2345)),
            readiness: .init(mayStart: false, reachesMajority: true, notReadyReason: "it waits"),
            turns: .init(
                p999: .microseconds(1200), longest: .milliseconds(7), p999Work: .microseconds(900),
                longestWork: .milliseconds(5)))
    }

    static func liveStats(_ change: (inout ClusterLiveStats) -> Void) -> ClusterLiveStats {
        var liveStats = liveStats
        change(&liveStats)
        return liveStats
    }

    static let liveStats: ClusterLiveStats = {
        var nodes: [NodeName: NodeLiveStats] = [:]
        for number in 1...2 {
            var node = NodeLiveStats(node: NodeID(name: Self.node(number), generation: Generation(7)), slots: 4)
            node.load = LoadDigest(ready: 3, unfinished: 5, oldestAge: 18)
            node.running = [NodeLiveStats.OwnerCount(owner: Self.node(1), count: 2)]
            node.stolen = number == 2 ? [NodeLiveStats.OwnerCount(owner: Self.node(1), count: 9)] : []
            (node.accepted, node.completed, node.failed, node.deadLetters) = (20, 10, 1, 2)
            node.queues = [NodeLiveStats.Queue(name: "mail", ready: 3, running: 2, oldestAge: .milliseconds(1800))]
            node.ledgers = number == 1 ? [NodeLiveStats.Ledger(id: LedgerID(1), unfinished: 5)] : []
            nodes[Self.node(number)] = node
        }
        return ClusterLiveStats(
            at: time, cluster: "c", clusterID: ClusterID(high: 1, low: 2),
            respondingNode: NodeID(name: node(1), generation: Generation(7)),
            members: (1...2).map {
                ClusterLiveStats.Member(
                    name: node($0), state: .alive, generation: Generation(7),
                    http: Address(host: "127.0.0.1", port: UInt16(8000 + $0)))
            }, viewNumber: 6, voters: [node(1)],
            ledgers: [ClusterLiveStats.Ledger(id: LedgerID(1), primary: node(1), secondaries: [node(2)])], nodes: nodes,
            pausedQueues: [])
    }()

    static let cluster = ClusterReport(
        name: "c", id: ClusterID(high: 1, low: 2), respondingNode: node(1), viewNumber: 6, viewDigest: 0xAB,
        viewsAgree: true,
        voters: [node(1), node(2)], copies: 2, members: [member(1), member(2, .left)],
        ledgers: [
            .init(
                id: LedgerID(1), term: Term(2), primary: node(1), secondaries: [node(2)], founder: node(1),
                isAvailable: true, isFullyReplicated: true, openTasks: 4)
        ],
        failovers: [
            .init(ledger: LedgerID(1), term: Term(2), from: node(2), to: node(1), at: time, recovered: 10),
            .init(ledger: LedgerID(3), term: Term(2), from: node(2), to: node(1), at: time, recovered: 5),
        ], losses: [.init(ledger: LedgerID(4), primary: node(3), view: 7, tasks: 2)],
        deadLetters: .init(count: 5, bytes: 6000, oldest: time, dropped: 1), warnings: [])

    static let recovery = RecoveryPreview(
        viewNumber: 6, voters: 3,
        missingVoters: [
            .init(name: node(2), hasOtherDisk: false), .init(name: node(3), hasOtherDisk: true),
        ],
        lostLedgers: [
            .init(id: LedgerID(3), founder: node(3), primary: node(3), replicas: [node(3), node(2)], living: [])
        ],
        keptLedgers: [
            .init(
                id: LedgerID(1), founder: node(1), primary: node(1), replicas: [node(1), node(2)],
                living: [node(1)])
        ], waitingLedgers: [])
}
