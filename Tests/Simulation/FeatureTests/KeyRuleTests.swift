import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// Keys mean the same in every field and for every source of tasks.
@Suite(.secondTier) struct KeyRuleTests {
    private let cluster: APICluster

    init() throws { cluster = try APICluster(nodes: 3) }

    @Test(arguments: ["ordering_key", "fairness_key", "unique"]) func templatesUseRealValues(field: String) throws {
        func fields(_ user: String) -> String {
            #""task_type": "work", "\#(field)": "u-{{payload.user}}", "payload": {"user": \#(user)}"#
        }
        for user in ["null", "1"] {
            let statuses = try [
                cluster.request("POST", "/api/tasks", "{\(fields(user))}"),
                cluster.request(
                    "POST", "/api/workflows", #"{"tasks": [{"ref": "a", \#(fields(user == "1" ? "2" : user))}]}"#),
            ].map(\.status)
            #expect(statuses.allSatisfy { user == "null" ? $0 == 422 : $0 < 300 }, "\(statuses)")
        }
        let subscription = #"{"topic": "t", "task": {"task_type": "work", "\#(field)": "u-{{payload.user}}"}}"#
        try #require(try cluster.request("PUT", "/api/subscriptions/s", subscription).status < 300)
        #expect(try cluster.request("POST", "/api/topics/t", #"{"payload": {"user": null}}"#).status == 422)
        try cluster.post("/api/topics/t", #"{"payload": {"user": 3}}"#)
        cluster.world.run(for: .seconds(1))
        let keys = try cluster.leaseReadyTasks().map {
            try cluster.get("\($0.lease.attempt.id)")[field == "unique" ? "unique.key" : field] ?? ""
        }
        #expect(keys.sorted() == ["u-1", "u-2", "u-3"])
    }

    @Test(arguments: ["task", "workflow", "dependent", "other key"]) func waitBehindOnesOwnKeyFails(target: String)
        throws
    {
        let key = #""ordering_key": "account-7""#
        let parent = try cluster.submit(key)
        let lease = try #require(try cluster.leaseReadyTasks().first).lease
        let child =
            switch target {
            case "task": try cluster.submit(key)
            case "workflow": try cluster.submitWorkflow(["a": "", "b": key + #", "depends_on": ["a"]"#])
            case "dependent": try cluster.submit(#""depends_on": ["\#(try cluster.submit(key))"]"#)
            default: try cluster.submit(#""ordering_key": "account-8""#)
            }
        try cluster.reportOutcome(lease, .suspended(Suspension(tasks: [try #require(TaskID(child))])))
        try cluster.runReadyTasks()
        #expect(try cluster.get(child)["status"] == "completed")
        let task = try cluster.get(parent)
        guard target != "other key" else { return #expect(task["status"] == "completed") }
        #expect(task["error.type"] == "cannot_wait" && task["error.message"]?.contains("account-7") == true)
    }

    @Test(arguments: [false, true]) func retriedDeadLettersKeepTheirKeysOrder(selectsIDs: Bool) throws {
        let subscription = #"{"topic": "t", "task": {"task_type": "work", "ordering_key": "k"}}"#
        try #require(try cluster.request("PUT", "/api/subscriptions/s", subscription).status < 300)
        for number in 0..<9 { try cluster.post("/api/topics/t", #"{"payload": \#(number)}"#, at: number % 3) }
        func runAll(_ outcome: LeaseOutcome) throws -> [TaskID] {
            var ran: [TaskID] = []
            try cluster.wait(for: "nine tasks") {
                for task in try cluster.leaseReadyTasks() {
                    ran.append(task.lease.attempt.id)
                    try cluster.reportOutcome(task.lease, outcome)
                }
                return ran.count == 9
            }
            return ran
        }
        let failed = try runAll(.failed(TaskFailure(type: "test", message: "", isRetryable: false)))
        let ids = failed.reversed().map { "\"\($0)\"" }.joined(separator: ",")
        // A message can be retried only once Redis has its outcome. Until then, the response counts it as `left`.
        try cluster.wait(for: "a retry that leaves no task") {
            let body = selectsIDs ? #"{"ids": [\#(ids)]}"# : #"{"all": true}"#
            let response = try cluster.request("POST", "/api/dead-letters/retry", body)
            try #require(response.status < 300, "\(response.text)")
            return response["left"] ?? "0" == "0"
        }
        #expect(try runAll(.completed([0x31])) == failed)
    }
}
