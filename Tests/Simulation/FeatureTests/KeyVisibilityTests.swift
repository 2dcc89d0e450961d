import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// Users see one task with one ID and the key that holds it back, wherever the task and its key are stored.
@Suite(.secondTier) struct KeyVisibilityTests {
    private let cluster: APICluster
    private let ordered = #""ordering_key": "shop-7""#

    init() throws { cluster = try APICluster(nodes: 3) }

    private func read(_ path: String) throws -> APICluster.Response { try cluster.request("GET", "/api/" + path) }
    private func why(_ id: String) throws -> APICluster.Response { try read("tasks/\(id)/why") }

    private func submitStep(_ fields: String, at node: Int = 0) throws -> (id: String, workflow: String) {
        let body = #"{"tasks": [{"ref": "a", "task_type": "work", \#(fields)}]}"#
        let workflow = try cluster.post("/api/workflows", body, at: node)
        return (try cluster.stepID("a", of: workflow), workflow)
    }

    @Test func reservationIsNotListedFoundOrCounted() throws {
        let step = try submitStep(ordered).id
        try cluster.wait(for: step, toBe: "pending")
        for path in ["tasks", "tasks?text=shop-7"] {
            let list = try read(path)
            #expect(list["tasks.0.id"] == step && list["tasks.1"] == nil, "\(list.text)")
            #expect(list["tasks.0.ordering_key"] == "shop-7")
        }
        let id = try #require(TaskID(step))
        let reservation = KeyClaim(orderingKey: "shop-7").reservationID(of: id)
        for (method, suffix) in [("GET", ""), ("GET", "/why"), ("DELETE", ""), ("POST", "/retry")] {
            #expect(try cluster.request(method, "/api/tasks/\(reservation)\(suffix)").status == 404)
        }
        let child = #"{"task_type": "work", "depends_on": ["\#(reservation)"]}"#
        #expect(try cluster.request("POST", "/api/tasks", child).status == 422)
        cluster.world.run(for: .seconds(5))
        let report = try read("cluster")
        let open = (0..<3).compactMap { report["ledgers.\($0).open_tasks"] }.compactMap { Int($0) }
        #expect(open.reduce(0, +) == 2, "the workflow and its step")
    }

    @Test func stepsAndPlainTasksNameTheStepThatHoldsTheirKey() throws {
        let head = try submitStep(ordered).id
        let second = try submitStep(ordered, at: 1)
        for (id, ahead) in [(second.id, "1"), (try cluster.submit(ordered), "2")] {
            let why = try self.why(id)
            #expect(why["reason"] == "order" && why["ahead"] == ahead, "\(why.text)")
            #expect(why["blockers.0.id"] == head && why["blockers.0.name"] == "a")
            #expect(why["detail"]?.contains(#"ordering key \"shop-7\""#) == true)
        }
        #expect(try why(second.workflow)["detail"]?.contains("shop-7") == true)
    }

    @Test func mergedStepNamesItsDuplicateAndHasNoAttempt() throws {
        let unique = #""unique": {"key": "rebuild"}"#
        let first = try cluster.submit(unique)
        let step = try submitStep(unique).id
        try cluster.wait(for: "the merge") { try cluster.get(step)["unique.merged_into"] == first }
        #expect(try why(step)["blockers.0.id"] == first && why(step).text.contains("rebuild"))
        #expect(try !cluster.get(first).text.contains("merged_into"))
        try cluster.runReadyTasks()
        try cluster.wait(for: step, toBe: "completed")
        let task = try cluster.get(step)
        #expect(task["unique.merged_into"] == first && task["attempt"] == "0")
        #expect(task["worker"] ?? "null" == "null" && task["ordering_key"] ?? "null" == "null")
    }

    @Test func stepThatCollectsPayloadsReportsItsStartTime() throws {
        let step = try submitStep(#""delay": 600, "payload": 1, "unique": {"key": "words", "on_repeat": "append"}"#)
        let why = try self.why(step.id)
        #expect(why["reason"] == "not_due" && why["until"] != nil, "\(why.text)")
        #expect(why["detail"]?.contains(#"deduplication key \"words\""#) == true)
    }

    @Test(.disabled(if: TestScale.isQuick, "runs only with --thorough"))
    func keyIsStalledOnlyIfTheStepThatHoldsItIsWaiting() throws {
        let head = try submitStep(ordered + #", "delay": 3600"#).id
        _ = try submitStep(ordered)
        for _ in 0..<2 { _ = try submitStep(#""ordering_key": "ready-key""#) }
        cluster.world.run(for: Limits.stalledKeyAge + .seconds(10))
        let alerts = try read("alerts").text
        #expect(alerts.contains(#""task_id":"\#(head)""#) && alerts.contains(#""ordering_key":"shop-7""#))
        #expect(!alerts.contains("ready-key"))
    }

    @Test(arguments: [("concurrency", "1"), ("rate_limit", "0.01")])
    func everyOwnerReportsALimitOnlyOnceItIsReached(limit: String, value: String) throws {
        let change = try cluster.request("PATCH", "/api/queues/crawl", #"{"per_key": {"\#(limit)": \#(value)}}"#)
        try #require(change.status == 200)
        let steps = try (0..<4).map { try submitStep(#""queue": "crawl", "fairness_key": "host-1""#, at: $0 % 3) }
        cluster.world.run(for: .seconds(1))
        for step in steps {
            #expect(try ["next", "behind"].contains(why(step.id)["reason"] ?? ""))
            #expect(try !why(step.workflow).text.contains("host-1"))
        }
        let running = try cluster.leaseReadyTasks().map(\.lease.attempt.id.description)
        try #require(running.count == 1)
        for step in steps where step.id != running[0] {
            try cluster.wait(for: "the limit") { try why(step.id)["reason"] == limit }
            #expect(try why(step.id).text.contains("host-1") && why(step.workflow).text.contains("host-1"))
        }
    }
}
