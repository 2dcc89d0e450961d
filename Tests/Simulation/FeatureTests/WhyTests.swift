import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// `why` names the task, signal or limit that blocks a task.
@Suite(.secondTier) struct WhyTests {
    private let cluster: APICluster

    init() throws { cluster = try APICluster(nodes: 3) }

    private func why(_ id: String, at node: Int? = nil) throws -> APICluster.Response {
        try cluster.request("GET", "/api/tasks/\(id)/why", at: node)
    }

    @Test func everyNodeReportsHeadOfOrderingKeyAsBlocker() throws {
        let tasks = try cluster.blockKey("shop-7", waiting: 2)
        for node in 0..<3 {
            let why = try self.why(tasks[2], at: node)
            #expect(why["reason"] == "order" && why["ahead"] == "2" && why["blockers.1"] == nil)
            #expect(why["blockers.0.kind"] == "task" && why["blockers.0.id"] == tasks[0])
            #expect(why["blockers.0.status"] == "scheduled" && why["blockers.0.error.type"] == "PaymentError")
            #expect(try why["blockers.0.run_at"]?.prefix(16) == cluster.get(tasks[0])["run_at"]?.prefix(16))
            let detail = try #require(why["detail"])
            #expect(detail.hasPrefix(#"Waiting for 2 earlier tasks with ordering key \"shop-7\", starting with"#))
            #expect(detail.contains("task \(tasks[0]) (work, retrying in "))
            #expect(detail.hasSuffix("; last error: PaymentError: card expired)."))
        }
    }

    @Test func headOfOrderingKeyIsReportedAfterFailover() throws {
        let tasks = try cluster.blockKey("shop-7", waiting: 2)
        let owner = try cluster.get(tasks[0])["node"]
        try #require(cluster.world.nodes.first { $0.name.rawValue == owner }).crash(.kill)
        try cluster.wait(for: "the new owner") { try why(tasks[2])["blockers.0.id"] == tasks[0] }
        #expect(try why(tasks[2])["node"] != owner && why(tasks[2])["blockers.0.error.type"] == "PaymentError")
    }

    @Test func cancelAndRetryChangeHeadOfOrderingKey() throws {
        let tasks = try cluster.blockKey("shop-7", waiting: 2)
        _ = try cluster.request("DELETE", "/api/tasks/\(tasks[0])")
        #expect(try why(tasks[2])["blockers.0.id"] == tasks[1] && why(tasks[2])["blockers.0.error"] == nil)
        #expect(try why(tasks[1])["blockers"] == "[]")
        try cluster.post("/api/tasks/\(tasks[0])/retry")
        #expect(try why(tasks[0])["blockers.0.id"] == tasks[1] && why(tasks[0])["ahead"] == "2")
    }

    @Test func awaitedSignalIsReportedAsBlocker() throws {
        let id = try cluster.submit(#""depends_on": [{"signal": "order-7-paid"}]"#)
        let waiter = try why(id)
        #expect(waiter["detail"] == #"Waiting for signal \"order-7-paid\"."#)
        #expect(waiter["blockers.0.kind"] == "signal" && waiter["blockers.0.name"] == "order-7-paid")
        let signal = try #require(waiter["blockers.0.id"])
        #expect(try why(signal)["detail"] == #"Waiting for signal \"order-7-paid\" to be sent."#)
        // A retried task waits for a new signal task of the same name.
        try cluster.post("/api/tasks/\(signal)/fail")
        try cluster.wait(for: id, toBe: "failed")
        try cluster.post("/api/tasks/\(id)/retry")
        #expect(try why(id)["blockers.0.name"] == "order-7-paid")
    }

    @Test func onlyFirstOfManyDependenciesAreListedAndRestAreCounted() throws {
        let parents = try (0..<12).map { _ in try cluster.submit(#""delay": 600"#) }
        let id = try cluster.submit(#""depends_on": [\#(parents.map { "\"\($0)\"" }.joined(separator: ","))]"#)
        let why = try self.why(id)
        #expect(why["blockers.9.id"] == parents[9] && why["blockers.10"] == nil && why["waits_for.11"] == parents[11])
        #expect(why["detail"]?.hasPrefix("Waiting for task \(parents[0]) (work, starting in 10m), task ") == true)
        #expect(why["detail"]?.hasSuffix(" and 9 more.") == true)
    }

    @Test func approvalIsReportedAsBlockerOfDependentAndWorkflow() throws {
        let workflow = try cluster.submitWorkflow([
            "review": #""task_type": "apus.wait""#, "ship": #""depends_on": ["review"]"#,
        ])
        let review = try cluster.stepID("review", of: workflow)
        let ship = try why(try cluster.stepID("ship", of: workflow))
        #expect(ship["detail"] == #"Waiting for approval of step \"review\" (task \#(review))."#)
        #expect(ship["blockers.0.task_type"] == "apus.wait" && ship["blockers.0.name"] == "review")
        #expect(try why(workflow)["blockers.0.id"] == review)
        #expect(try why(review)["detail"]?.hasPrefix("Waiting for approval.") == true)
    }

    @Test func joinStepReportsUnfinishedStepsOfItsGroup() throws {
        let workflow = try cluster.submitWorkflow([
            "a": #""group": "pages""#, "b": #""group": "pages""#, "merge": #""after_group": "pages""#,
        ])
        let why = try self.why(try cluster.stepID("merge", of: workflow))
        #expect([why["blockers.0.name"], why["blockers.1.name"], why["blockers.2"]] == ["a", "b", nil], "\(why.text)")
    }

    @Test(arguments: [
        ("/api/queues/default", #"{"concurrency": 1}"#, "concurrency", "1", "concurrency limit of 1 task."),
        (
            "/api/queues/default", #"{"rate_limit": 0.01}"#, "rate_limit", "0.01",
            "rate limited to 0.01 tasks per second."
        ),
        ("/api/task-types/work", #"{"concurrency_per_node": 1}"#, "type_limit", "1", "concurrency limit of 1 task on"),
    ])
    func limitIsReportedAsBlockerWithItsValue(path: String, change: String, name: String, value: String, phrase: String)
        throws
    {
        let response = try cluster.request("PATCH", path, change)
        try #require(response.status == 200, "\(response.text)")
        let tasks = try (0..<3).map { _ in try cluster.submit(at: 0) }
        try cluster.wait(for: "the limit") {
            _ = try cluster.leaseReadyTasks()
            return try self.why(tasks[2])["reason"] == name
        }
        let why = try self.why(tasks[2])
        #expect(why["blockers.0.kind"] == "limit" && why["blockers.0.name"] == name && why["blockers.0.value"] == value)
        #expect(name == "type_limit" ? why["blockers.0.task_type"] == "work" : why["blockers.0.queue"] == "default")
        #expect(why["detail"]?.contains(phrase) == true, "\(why.text)")
    }

    @Test func pausedQueueIsReportedAsBlocker() throws {
        _ = try cluster.request("PATCH", "/api/queues/mail", #"{"paused": true}"#)
        let why = try self.why(try cluster.submit(#""queue": "mail""#))
        #expect(why["blockers"] == #"[{"kind":"limit","name":"queue_paused","queue":"mail"}]"#)
    }

    @Test func openCircuitBreakerIsReportedAsBlocker() throws {
        let why = try self.why(try cluster.openBreaker())
        #expect(why["blockers.0.name"] == "breaker_open" && why["blockers.0.task_type"] == "work", "\(why.text)")
        #expect(why["blockers.0.value"] == "1" && why["blockers.0.run_at"] == why["until"])
    }

    @Test(arguments: ["submit", "work"]) func aTokenThatCannotListTasksLearnsNoOtherID(scope: String) throws {
        let tasks = try cluster.blockKey("shop-7", waiting: 1)
        let dependent = try cluster.submit(#""depends_on": ["\#(tasks[1])"]"#)
        func why(_ id: String, scope: String) throws -> String {
            let created = try cluster.request("POST", "/api/tokens/\(scope)-\(id)", #"{"scopes": ["\#(scope)"]}"#)
            let token = try #require(created["token"], "\(created.text)")
            return try cluster.request("GET", "/api/tasks/\(id)/why", token: token).text
        }

        let hidden = try why(tasks[1], scope: scope)
        #expect(hidden.contains(#""blockers":[{"kind":"task"}]"#) && !hidden.contains(tasks[0]), "\(hidden)")
        #expect(try why(dependent, scope: scope).contains(#"{"kind":"task","id":"\#(tasks[1])","#))
        #expect(try why(tasks[1], scope: "read").contains(tasks[0]))
    }

    @Test func aSubmitTokenSeesTheStepThatBlocksAWorkflow() throws {
        let token = try #require(try cluster.request("POST", "/api/tokens/app", #"{"scopes": ["submit"]}"#)["token"])
        let workflow = try cluster.request(
            "POST", "/api/workflows", #"{"tasks": [{"ref": "review", "task_type": "apus.wait"}]}"#, token: token)
        let id = try #require(workflow["id"], "\(workflow.text)")
        let why = try cluster.request("GET", "/api/tasks/\(id)/why", token: token)
        #expect(why["blockers.0.name"] == "review", "\(why.text)")
    }

    @Test func aRestrictedTokenLearnsNothingAboutOtherQueues() throws {
        let head = try cluster.blockKey("shop-7", waiting: 0, queue: "billing")[0]
        let behind = try cluster.submit(#""queue": "mail", "ordering_key": "shop-7""#)
        let dependent = try cluster.submit(#""queue": "mail", "depends_on": ["\#(head)", "\#(behind)"]"#)
        let created = try cluster.request(
            "POST", "/api/tokens/mailer", #"{"scopes": ["read"], "queues": ["mail"]}"#)
        let token = try #require(created["token"], "\(created.text)")

        let order = try cluster.request("GET", "/api/tasks/\(behind)/why", token: token)
        #expect(order["blockers"] == #"[{"kind":"task"}]"# && !order.text.contains(head), "\(order.text)")
        let dependencies = try cluster.request("GET", "/api/tasks/\(dependent)/why", token: token)
        #expect(dependencies["blockers.0"] == #"{"kind":"task","id":"\#(head)"}"#)
        #expect(dependencies["blockers.1.status"] == "blocked")
        for secret in ["billing", "PaymentError", "card expired", "retrying"] {
            #expect(!order.text.contains(secret) && !dependencies.text.contains(secret))
        }
        #expect(try cluster.request("GET", "/api/alerts", token: token).status == 403)
    }
}

extension APICluster {
    /// Fails a task so that it enters a long backoff, and queues other tasks behind it. Returns all IDs, starting with
    /// the failed task.
    func blockKey(_ key: String, waiting: Int, queue: String = "default") throws -> [String] {
        let tasks = try (0...waiting).map { _ in try submit(#""queue": "\#(queue)", "ordering_key": "\#(key)""#) }
        try failNextTask()
        try wait(for: tasks[0], toBe: "scheduled")
        return tasks
    }

    /// Opens the circuit breaker of `workType`, and returns the ID of a task that the breaker blocks.
    func openBreaker() throws -> String {
        let response = try request("PATCH", "/api/task-types/work", #"{"breaker": {"failures": 1, "rest": 600}}"#)
        try #require(response.status == 200, "\(response.text)")
        try submit(at: 0)
        try failNextTask()
        return try submit(at: 0)
    }

    func failNextTask(isRetryable: Bool = true) throws {
        var leased: [LeasedTask] = []
        try wait(for: "a task") {
            leased = try leaseReadyTasks()
            return !leased.isEmpty
        }
        var failure = TaskFailure(type: "PaymentError", message: "card expired", isRetryable: isRetryable)
        if isRetryable { failure.retryAfter = 3_000_000 }
        try reportOutcome(leased[0].lease, .failed(failure))
    }
}
