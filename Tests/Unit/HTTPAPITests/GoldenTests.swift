import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import Foundation
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

/// Compares the API responses that clients depend on with the files in `Golden`, byte for byte.
///
/// Run with `APUS_RECORD=1` to rewrite the files, then review the diff: it may only contain additions.
@Suite struct GoldenTests {
    private let api = RouteHarness()

    private static let parents = (2...4).map { TaskID(high: 0x0190_0000_0000_7000, low: 1 << 63 | $0) }

    /// The task fields that are also allowed in a schedule's task.
    private static let commonFields =
        #""task_type":"echo","payload":{"b" : 1.50},"priority":"high","queue":"mail","max_retries":7,"#
        + #""retry":{"backoff":"linear","base":0.5,"max":60,"jitter":0.25},"timeout":1.5,"expires_in":60,"#
        + #""delivery":"at_most_once","result_ttl":3600,"metadata":{"k":"v","a\"b":"c\n"},"fairness_key":"f""#

    /// A submission that sets every field.
    private static let fullSubmission =
        "{" + commonFields
        + #","delay":0.25,"idempotency_key":"i","idempotency_window":120,"ordering_key":"o","depends_on":["#
        + parents.map { "\"\($0)\"" }.joined(separator: ",")
        + #"],"on_dependency_failure":"run","callback_url":"https://example.com/done"}"#

    /// A submission with an invalid value in every field.
    private static let invalidSubmission =
        #"{"name":7,"type":"echo","priority":11,"queue":"A","max_retries":-1,"retry":{"bas":1},"timeout":0,"delay":-1,"#
        + #""run_at":"now","expires_in":"x","expires_at":5,"delivery":"once","result_ttl":0,"metadata":{"a":1},"#
        + #""idempotency_key":"","idempotency_window":0,"ordering_key":[],"fairness_key":"","depends_on":["x"],"#
        + #""on_dependency_failure":"stop","callback_url":"ftp://x","fairnes_key":"f"}"#

    private func spec(_ body: String) throws -> TaskSpec {
        var parser = JSONPullParser(Array(body.utf8))
        guard case .spec(let spec) = try SubmissionParser.parse(&parser, now: Samples.time) else {
            throw CancellationError()
        }
        return spec
    }

    /// Returns a finished task with every optional field set.
    private func fullTask() throws -> TaskSnapshot {
        var task = Samples.task
        task.spec = try spec(Self.fullSubmission)
        let failure = TaskFailure(type: "e", message: "m", isRetryable: false)
        task.parents = [
            ParentOutcome(end: .completed, result: Array("[1.0]".utf8)), ParentOutcome(end: .failed, failure: failure),
            nil,
        ]
        task.detached = DetachedResult(
            byteCount: 70_000, checksum: 1, holders: [StoreHolder(name: Samples.node(1), store: StoreID(1))])
        task.progress = TaskProgress(0.4, "half \"a\" row", at: Samples.time)
        task.checkpoint = Array(#"{"row" : 7}"#.utf8)
        return task
    }

    private func plainTask() throws -> TaskSnapshot {
        TaskSnapshot(
            id: Samples.id, spec: try spec(#"{"task_type":"t"}"#), status: .pending, owner: nil, createdAt: Samples.time
        )
    }

    private func expectMatchesGolden(_ actual: some Collection<UInt8>, _ name: String) throws {
        let directory = URL(filePath: #filePath).deletingLastPathComponent().appending(path: "Golden")
        if ProcessInfo.processInfo.environment["APUS_RECORD"] == "1" {
            try Data(Array(actual) + [10]).write(to: directory.appending(path: name))
        }
        let golden = String(decoding: try Data(contentsOf: directory.appending(path: name)), as: UTF8.self)
        #expect(String(decoding: actual, as: UTF8.self) + "\n" == golden)
    }

    @Test func tasksMatchGoldenFiles() throws {
        try expectMatchesGolden(
            JSONWriter.encodedBytes(of: TaskDocument(try fullTask(), callbackStatus: "pending")), "task.json")
        try expectMatchesGolden(JSONWriter.encodedBytes(of: TaskDocument(try plainTask())), "task-plain.json")
        let page = TaskPage(tasks: [try fullTask(), try plainTask()], next: Samples.id, missing: [Samples.node(2)])
        try expectMatchesGolden(JSONWriter.encodedBytes(of: TaskListDocument(page)), "tasks.json")
    }

    /// Covers both the requests that clients send and the responses that they receive.
    @Test func submissionsMatchGoldenFiles() async throws {
        var document = SubmissionDocument(taskType: "echo", payload: VerbatimJSON(Array("[1.50]".utf8)))
        document.priority = 7
        document.queue = "mail"
        document.maxRetries = 1
        document.timeout = 1.5
        document.delay = 0.25
        try expectMatchesGolden(JSONWriter.encodedBytes(of: document), "submission.json")
        try expectMatchesGolden(
            JSONWriter.encodedBytes(of: SubmissionDocument(taskType: "echo")), "submission-plain.json")
        let accepted = AcceptedDocument(Samples.accepted, of: try spec(Self.fullSubmission))
        try expectMatchesGolden(JSONWriter.encodedBytes(of: accepted), "accepted.json")
        try expectMatchesGolden(try await api.submit(Self.invalidSubmission).body, "refused.json")
    }

    /// The digest identifies a repeated request, so later versions must compute the same value.
    @Test func idempotencyDigestIsStable() throws {
        let body = try #require(try spec(Self.fullSubmission).idempotency?.body)
        #expect(body == BodyDigest(high: 6_628_485_394_239_100_224, low: 15_417_502_878_226_902_533), "\(body)")
    }

    @Test func schedulesMatchGoldenFiles() async throws {
        func put(_ body: String) async throws -> [UInt8] {
            try await api(.put, "/api/schedules/nightly", headers: [.contentType: "application/json"], body: body).body
        }
        try expectMatchesGolden(try await put(#"{"interval":30,"task":{"task_type":"t"}}"#), "schedule-plain.json")
        let timing = #""cron":"0 3 * * *","time_zone":"Europe/Zurich","jitter":2.5,"overlap":"queue","catch_up":"all""#
        try expectMatchesGolden(try await put("{\(timing),\"task\":{\(Self.commonFields)}}"), "schedule.json")
        try expectMatchesGolden(try await put("{\(timing),\"task\":\(Self.fullSubmission)}"), "schedule-refused.json")
    }

    @Test func subscriptionsMatchGoldenFiles() async throws {
        func put(_ task: String) async throws -> [UInt8] {
            try await api(
                .put, "/api/subscriptions/s", headers: [.contentType: "application/json"],
                body: "{\"topic\":\"a\",\"task\":\(task)}"
            ).body
        }
        try expectMatchesGolden(try await put(Self.fullSubmission), "subscription-refused.json")
        try expectMatchesGolden(try await put(#"{"task_type":"t"}"#), "subscription-plain.json")
    }

    @Test func workersMatchGoldenFile() throws {
        try expectMatchesGolden(JSONWriter.encodedBytes(of: WorkersDocument(Samples.workerList)), "workers.json")
    }

    /// One member reports every optional field, and one member is unreachable.
    @Test func clusterMatchesGoldenFile() throws {
        var report = Samples.cluster
        let member = Samples.member(3)
        report.members.append(
            .init(
                name: member.name, state: .dead, since: member.since, generation: member.generation,
                incarnation: member.incarnation, profile: member.profile, load: LoadDigest()))
        report.members[0].status?.files = .init(count: 10, bytes: 11, limit: 12)
        report.members[0].status?.disk.workBytes = 13
        report.retention = .init(outcomes: 14, outcomeBytes: 15, evicted: 16, queuedBytes: 17)
        try expectMatchesGolden(JSONWriter.encodedBytes(of: ClusterDocument(report)), "cluster.json")
    }

    /// The golden file has one line per report.
    @Test func smallReportsMatchGoldenFile() throws {
        let (node, missing) = (Samples.node(1), [Samples.node(2)])
        let sample = NodeStatsSample(
            second: 1_799_999_999, accepted: 1, completed: 2, failed: 3, ready: 4, running: 5, oldestAge: 6)
        var queue = Samples.queues[0]
        (queue.statistics.arrivals, queue.statistics.completions, queue.statistics.span) = (5, 4, .seconds(2))
        queue.statistics.runs.add(.milliseconds(250))
        (queue.settings.maxLength, queue.settings.retry, queue.settings.rate) = (9, Samples.spec.retry, 1500)
        var type = TaskTypeReport(name: "echo")
        type.stats = TypeStats(name: "echo")
        let documents: [any JSONWritable] = [
            Samples.health, StatusDocument(status: "live", node: "n"),
            LogLevelDocument(node: node, level: "debug", duration: .milliseconds(1500)),
            SampleHistoryDocument(
                ClusterSamples(nodes: [node: [sample]], missing: missing), seconds: 2, until: Samples.time),
            RecoveryDocument(Samples.recovery, respondingNode: Samples.node(1)),
            QueuesDocument((Samples.queues + [queue]).map { QueueDocument($0) }),
            TaskTypesDocument([type]),
            ScalingDocument([queue], Samples.workers, at: Samples.time),
            CancelledDocument(isDryRun: true, cancelled: 1, stopping: 2, nextCursor: nil, missing: missing),
            DeadLetterChangeDocument(isPurge: true, count: 1, left: 2, missing: missing),
            DeadLetterGroupsDocument(Samples.deadLetterGroups), TaskEventsDocument(Samples.diagnosis),
            TaskExplanationDocument(Samples.diagnosis),
        ]
        let lines = documents.map { JSONWriter.encodedBytes(of: $0) }
        try expectMatchesGolden(Array(lines.joined(separator: "\n".utf8)), "reports.jsonl")
    }

    @Test func workflowsMatchGoldenFiles() async throws {
        var root = try fullTask()
        root.spec.metadata = [.init(key: WorkflowDraft.nameLabel, value: "order")]
        root.spec.workflow = WorkflowPart(
            workflow: root.id, ref: "", role: .root(WorkflowPlan(stopsOnFailure: false)))
        var step = try fullTask()
        step.id = Self.parents[0]
        step.spec.workflow = WorkflowPart(workflow: root.id, ref: "a", role: .step)
        let full = WorkflowSnapshot(root: root, tasks: [step], failedBy: step.id)
        try expectMatchesGolden(JSONWriter.encodedBytes(of: WorkflowDocument(full)), "workflow.json")
        var plain = try plainTask()
        plain.spec.workflow = WorkflowPart(workflow: plain.id, ref: "", role: .root(WorkflowPlan()))
        try expectMatchesGolden(
            JSONWriter.encodedBytes(of: WorkflowDocument(WorkflowSnapshot(root: plain, tasks: [], failedBy: nil))),
            "workflow-plain.json")
        let body = "{\"tasks\":[{\"ref\":\"a\",\(Self.fullSubmission.dropFirst())],\"always\":\(Self.fullSubmission)}"
        try expectMatchesGolden(try await api.submit(body, to: "/api/workflows").body, "workflow-refused.json")
    }
}
