import ApusAPIModel
import ApusHistory
import ApusPrimitives
import ApusService
import ApusTaskLedger
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

/// Tests time ranges, status aliases, and the filters that the API applies after the owners have responded.
@Suite struct ListFilterTests {
    private let api = RouteHarness()
    private static let later = Samples.time + .seconds(60)
    private static let range = "since=\(Samples.time.rfc3339)&until=\(later.rfc3339)"

    private static func id(_ number: Int) -> TaskID { TaskID(high: Samples.id.high, low: 1 << 63 | UInt64(number)) }

    private static func blocked(_ number: Int, _ spec: TaskSpec, parents: [ParentOutcome?] = []) -> TaskSnapshot {
        TaskSnapshot(
            id: id(number), spec: spec, status: .blocked, owner: Samples.node(1), createdAt: Samples.time,
            parents: parents)
    }

    private var queries: [TaskQuery] { api.service.update { $0.queries } }

    private func list(_ query: String) async throws -> TaskListDocument {
        try await api(.get, "/api/tasks?" + query).decoded(as: TaskListDocument.self)
    }

    @Test func runningIsAnAliasOfProcessing() async throws {
        _ = try await list("status=running,pending")
        #expect(queries.map(\.statuses) == [[.processing, .pending]])
        #expect(try await api(.delete, "/api/tasks?status=running").status == 200)
    }

    @Test(arguments: ["/api/tasks", "/api/workflows"])
    func sinceAndUntilSelectBySubmissionTime(path: String) async throws {
        #expect(try await api(.get, "\(path)?\(Self.range)").status == 200)
        #expect(queries.map(\.since) == [Samples.time])
        #expect(queries.map(\.before) == [TaskID(firstAt: Self.later)])
        let both = try await api(.get, "\(path)?\(Self.range)&created_after=\(Samples.time.rfc3339)").problem()
        #expect(both.detail == "?created_after: is an alias of since; set only one of them")
    }

    @Test func aTimeRangeIsEnoughForBulkCancel() async throws {
        #expect(try await api(.delete, "/api/tasks?\(Self.range)").status == 200)
        #expect(try await api(.delete, "/api/tasks?all=true&\(Self.range)").status == 422)
    }

    @Test(arguments: ["/api/tasks", "/api/workflows", "/api/archive", "/api/dead-letters"])
    func anEmptyTimeRangeIsRejected(path: String) async throws {
        let time = Samples.time.rfc3339
        let problem = try await api(.get, "\(path)?since=\(time)&until=\(time)").problem()
        #expect(problem.detail == "?until: must be later than since (\(time))")
    }

    // MARK: Dead letters

    @Test(arguments: ["/api/dead-letters", "/api/dead-letters/groups"])
    func sinceAndUntilSelectDeadLettersByFailureTime(path: String) async throws {
        #expect(try await api(.get, "\(path)?\(Self.range)").status == 200)
        var expected = TaskQuery(statuses: [.failed])
        expected.endedSince = Samples.time
        expected.endedBefore = Self.later
        #expect(queries == [expected])
    }

    @Test(arguments: ["retry", "purge"])
    func bulkActionsAcceptATimeRange(action: String) async throws {
        let (since, until) = (Samples.time.rfc3339, Self.later.rfc3339)
        let path = "/api/dead-letters/\(action)"
        let invalid = [
            (#"{"since":null}"#, "/since"), (#"{"until":"yesterday"}"#, "/until"),
            (#"{"since":"\#(until)","until":"\#(since)"}"#, "/until"), (#"{"since":"\#(since)","ids":[]}"#, "/ids"),
            (#"{"since":"\#(since)","all":true}"#, "/all"),
        ]
        for (body, pointer) in invalid {
            let problem = try await api(.post, path, body: body).problem()
            #expect(problem.errors.map(\.pointer) == [pointer])
        }
        let response = try await api(.post, path, body: #"{"since":"\#(since)","until":"\#(until)"}"#)
        #expect(response.status == 200)
        var expected = DeadLetterChange(isPurge: action == "purge")
        expected.filter.endedSince = Samples.time
        expected.filter.endedBefore = Self.later
        #expect(api.service.update { $0.deadLetterChanges } == [expected])
    }

    @Test func aRetryByIDsReturnsAnIDThatCoversOnlyRetriedTasks() async throws {
        api.service.update { $0.changeOutcomes[Samples.id] = .success(.applied(Samples.task)) }
        let body = #"{"ids":["\#(Samples.id)","\#(Self.id(99))"]}"#
        let retry = try await api(.post, "/api/dead-letters/retry", body: body).decoded(as: JSONValue.self)
        #expect(retry["id"] == JSONValue.string("5f3a-1"))
        let purge = try await api(.post, "/api/dead-letters/purge", body: body).decoded(as: JSONValue.self)
        #expect(purge["id"] == JSONValue.null)
        #expect(api.service.update { $0.trackedRetries } == [[Samples.id]])
    }

    // MARK: Approvals

    @Test func onlyTasksThatCanBeCompletedNowAwaitApproval() async throws {
        let plain = TaskSpec(type: TaskSpec.waitType)
        var dependent = plain
        dependent.dependencies.parents = [Self.id(100)]
        var gate = plain
        gate.workflow = WorkflowPart(workflow: Samples.id, ref: TaskSpec.gateRef, role: .step)
        let tasks = [
            Self.blocked(5, plain), Self.blocked(4, .signalTaskSpec(named: "paid", waitMilliseconds: nil)),
            Self.blocked(3, gate),
            Self.blocked(2, dependent, parents: [nil]),
            Self.blocked(1, dependent, parents: [ParentOutcome(end: .completed)]),
        ]
        api.service.update { $0.page = TaskPage(tasks: tasks, next: nil, missing: []) }
        #expect(try await list("awaiting_approval=true").tasks.map(\.id) == [Self.id(5), Self.id(1)])
        #expect(queries.map(\.taskType) == [TaskSpec.waitType])
        #expect(queries.map(\.statuses) == [[.blocked]])
        let first = try await list("awaiting_approval=true&limit=1")
        #expect(first.tasks.map(\.id) == [Self.id(5)])
        #expect(first.nextCursor == Self.id(5))
        #expect(try await list("awaiting_approval=true&task_type=echo").tasks.isEmpty)
        #expect(try await list("awaiting_approval=true&status=failed").tasks.isEmpty)
    }

    @Test func aScanStopsAtItsLimitAndReturnsACursor() async throws {
        let signal = Self.blocked(4, .signalTaskSpec(named: "paid", waitMilliseconds: nil))
        api.service.update { $0.page = TaskPage(tasks: [signal], next: signal.id, missing: [Samples.node(2)]) }
        let page = try await list("awaiting_approval=true")
        #expect(page.tasks.isEmpty)
        #expect(page.nextCursor == signal.id)
        #expect(page.missing == ["node-2"])
        #expect(queries.count == APILimits.scannedPages)
        #expect(queries.last?.before == signal.id)
    }

    @Test func aRestrictedTokenSeesOnlyItsOwnApprovals() async throws {
        let api = AuthenticatedRouteHarness()
        let token = try await api.createToken("mailer", "read", #","queues":["post"],"types":["echo"]"#)
        let approval = Self.blocked(1, TaskSpec(type: TaskSpec.waitType, queue: "post"))
        api.service.update { $0.page = TaskPage(tasks: [approval], next: nil, missing: []) }
        for filter in ["", "&queue=post", "&queue=post&task_type=apus.wait"] {
            #expect(await api(.get, "/api/tasks?awaiting_approval=true" + filter, as: token).status == 403)
        }
        let own = await api(.get, "/api/tasks?awaiting_approval=true&queue=post&task_type=echo", as: token)
        #expect(try own.decoded(as: TaskListDocument.self).tasks.isEmpty)
    }

    // MARK: Workflows

    @Test func pausedSelectsWorkflowsThatWaitForARetry() async throws {
        func root(_ number: Int, pauses: Bool) -> TaskSnapshot {
            var plan = WorkflowPlan()
            plan.pausesOnFailure = pauses
            var spec = TaskSpec(type: WorkflowDraft.taskType)
            spec.workflow = WorkflowPart(workflow: Self.id(number), ref: "", role: .root(plan))
            return Self.blocked(number, spec)
        }
        var stuck = StepCounts()
        stuck.failed = 1
        var active = stuck
        active.running = 1
        // The owner of workflow 1 does not report its step counts.
        let roots = [root(4, pauses: true), root(3, pauses: true), root(2, pauses: false), root(1, pauses: true)]
        let progressList = [(4, stuck), (3, active), (2, stuck)].map {
            WorkflowProgress(id: Self.id($0.0), steps: $0.1, blockers: [])
        }
        api.service.update { state in
            state.page = TaskPage(tasks: roots, next: nil, missing: [])
            for progress in progressList { state.workflowProgress[progress.id] = progress }
        }
        let paused = try await api(.get, "/api/workflows?status=paused").decoded(as: WorkflowListDocument.self)
        #expect(paused.workflows.map(\.id) == [Self.id(4)])
        #expect(paused.workflows.map(\.status) == ["paused"])
        #expect(paused.missing == ["node-1"])
        let all = try await api(.get, "/api/workflows?status=paused,running").decoded(as: WorkflowListDocument.self)
        #expect(all.workflows.count == 4)
    }

    // MARK: Archive

    @Test func theArchiveEndsAtSince() async throws {
        api.service.update { $0.archiveReport.page.next = ArchiveEntry.Key(finishedAt: Samples.time, id: Samples.id) }
        func cursor(since: Timestamp) async throws -> JSONValue? {
            try await api(.get, "/api/archive?since=\(since.rfc3339)").decoded(as: JSONValue.self)["next_cursor"]
        }
        #expect(try await cursor(since: Samples.time) == JSONValue.string("\(Samples.time.milliseconds)_\(Samples.id)"))
        #expect(try await cursor(since: Self.later) == JSONValue.null)
    }

    @Test func theArchiveStartsAtUntil() async throws {
        #expect(try await api(.get, "/api/archive?\(Self.range)").status == 200)
        #expect(api.service.update { $0.archiveQueries.map(\.before) } == [ArchiveEntry.Key(finishedAt: Self.later)])
    }
}
