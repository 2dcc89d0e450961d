import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusTaskLedger
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

/// Tests that a token that is restricted to some queues and task types cannot reach other tasks.
@Suite struct TokenPatternTests {
    private let api = AuthenticatedRouteHarness()
    private let token: String

    init() async throws {
        let body = #"{"scopes":["submit","work","read"],"queues":["mail.*","post"],"types":["ec*"]}"#
        token = try await api(.post, "/api/tokens/mailer", as: AuthenticatedRouteHarness.root, body: body)
            .decoded(as: NewTokenDocument.self).token
        // The sample task is in queue `mail`, which the patterns do not match.
        api.service.update { $0.lookups[Samples.id] = .found(Samples.task) }
    }

    @Test(arguments: [
        ("mail.eu", "echo", 202), ("post", "echo", 202), ("mail", "echo", 403), ("posts", "echo", 403),
        ("post", "email", 403),
    ])
    func tokenSubmitsOnlyMatchingTasks(queue: String, type: String, status: Int) async throws {
        let task = #"{"task_type":"\#(type)","queue":"\#(queue)"}"#
        #expect(await api(.post, "/api/tasks", as: token, body: task).status == status)
        let batch = await api(
            .post, "/api/tasks/batch", as: token, body: #"[\#(task),{"task_type":"echo","queue":"post"}]"#)
        #expect(batch.status == (status == 202 ? 202 : 207))
        #expect(api.service.submitted.count == (status == 202 ? 3 : 1))
    }

    @Test func taskOutsideThePatternsIsNotFound() async throws {
        let routes = Route.all.filter { $0.scope != .admin && $0.path.contains(/\{(id|lease)\}/) }
        for route in routes where !route.path.contains("workflows") {
            let path = route.path.replacing("{id}", with: "\(Samples.id)").replacing(
                "{lease}", with: "\(Samples.lease)")
            let problem = try await api(route.method, path, as: token, body: "{}").problem()
            #expect(problem.detail.hasPrefix("task \(Samples.id) not found"), "\(route.method) \(route.path)")
        }
        let outcomes = #"[{"lease":"\#(Samples.lease)","result":1}]"#
        #expect(await api(.post, "/api/leases/outcomes", as: token, body: outcomes).status == 404)
        let leaseRequest = #"{"worker":"w","task_types":["echo"],"queues":["post"],"outcomes":\#(outcomes)}"#
        #expect(await api(.post, "/api/leases", as: token, body: leaseRequest).status == 404)
        #expect(await api(.get, "/api/events?task=\(Samples.id)", as: token).status == 404)
        let child = #"{"task_type":"echo","queue":"post","depends_on":["\#(Samples.id)"]}"#
        #expect(
            try await api(.post, "/api/tasks", as: token, body: child).problem().errors.map(\.pointer) == [
                "/depends_on/0"
            ])
        #expect(
            api.service.update { $0.reportedOutcomes.isEmpty && $0.submitted.isEmpty && $0.requestedChanges.isEmpty })
    }

    @Test(arguments: [("post", 200), ("mail", 404)])
    func patternsApplyToTasksStoredInTheRegistry(queue: String, status: Int) async {
        api.service.update { state in
            var task = Samples.task
            task.spec.queue = queue
            state.lookups[Samples.id] = .archived(JSONWriter.encodedBytes(of: TaskDocument(task)))
        }
        #expect(await api(.get, "/api/tasks/\(Samples.id)", as: token).status == status)
    }

    @Test(arguments: [
        ("/api/tasks", 403), ("/api/tasks?queue=post", 403), ("/api/tasks?queue=mail&task_type=echo", 403),
        ("/api/tasks?queue=post&task_type=echo", 200), ("/api/dead-letters", 403), ("/api/dead-letters/groups", 403),
        ("/api/dead-letters?queue=mail.eu&task_type=echo", 200), ("/api/workflows", 403), ("/api/schedules", 403),
        ("/api/queues", 200),
    ])
    func tokenListsOnlyMatchingTasks(path: String, status: Int) async {
        #expect(await api(.get, path, as: token).status == status)
    }

    @Test func tokenCannotCreateWorkflowsPublishOrDeclareTypes() async {
        let workflow = #"{"chain":[{"task_type":"echo","queue":"post"}]}"#
        #expect(await api(.post, "/api/workflows", as: token, body: workflow).status == 403)
        #expect(await api(.post, "/api/topics/orders", as: token, body: "{}").status == 403)
        let task = #"{"task_type":"echo","queue":"post"}"#
        #expect(await api(.post, "/api/tasks", as: token, body: task, headers: [.apusDeclared: "resize"]).status == 403)
    }

    @Test(arguments: [
        (#""task_types":["echo"]"#, 403), (#""task_types":["echo"],"queues":["post","mail"]"#, 403),
        (#""task_types":["echo","email"],"queues":["post"]"#, 403),
        (#""task_types":["echo"],"queues":["mail.eu"]"#, 200),
        (#""task_types":["echo"],"max":0"#, 200),
    ])
    func leaseRequestMustNameMatchingQueuesAndTypes(fields: String, status: Int) async {
        #expect(await api(.post, "/api/leases", as: token, body: #"{"worker":"w",\#(fields)}"#).status == status)
    }

    @Test func leaseGrantedByThisNodeCompletesWithoutTaskLookup() async {
        api.service.update { state in
            var leased = Samples.leased
            leased.spec.queue = "post"
            state.leaseResponse = .tasks([leased], stopped: [])
            state.lookups[Samples.id] = .unavailable("its owner is away")
        }
        let path = "/api/leases/\(Samples.lease)/complete"
        #expect(await api(.post, path, as: token).status == 503)
        _ = await api(.post, "/api/leases", as: token, body: #"{"worker":"w","task_types":["echo"],"queues":["post"]}"#)
        #expect(await api(.post, path, as: token).status == 200)
    }
}
