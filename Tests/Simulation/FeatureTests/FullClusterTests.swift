import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// A full cluster gives up results before work, and accepted work can always finish.
@Suite(.secondTier) struct FullClusterTests {
    private static let task = #"{"task_type": "work"}"#

    @Test(arguments: ["max-queued", "max_length"]) func onlyARunningTaskSubmitsBeyondALengthLimit(limit: String) throws
    {
        let cluster = try APICluster(nodes: 2) { if limit == "max-queued" { $0.maxQueued = 2 } }
        if limit == "max_length" { _ = try cluster.request("PATCH", "/api/queues/default", #"{"max_length": 2}"#) }
        while try cluster.request("POST", "/api/tasks", Self.task).status == 202 {}
        let lease = try #require(cluster.leaseReadyTasks().first).lease
        func status(_ path: String, _ body: String, as lease: WorkerLease) throws -> Int {
            try cluster.request("POST", path, body, headers: [CallerLease.headerName: "\(lease)"]).status
        }
        let workflow = #"{"chain": [\#(Array(repeating: Self.task, count: 9).joined(separator: ","))]}"#
        for (path, body) in [
            ("/api/tasks", Self.task), ("/api/tasks", #"{"task_type": "work", "idempotency_key": "k"}"#),
            ("/api/tasks/batch", "[\(Self.task), \(Self.task)]"), ("/api/workflows", workflow),
        ] {
            #expect(try status(path, body, as: lease) == 202, "\(path)")
        }

        var forged = lease
        forged.holder = NodeID(name: lease.holder.name, generation: Generation(lease.holder.generation.rawValue ^ 1))
        #expect(try status("/api/tasks", Self.task, as: forged) == 503)
        let key = TaskSpec.nestedWorkflowIdempotencyKey(of: lease.attempt.id, run: 1)
        #expect(
            try cluster.request("POST", "/api/workflows", workflow, headers: ["Idempotency-Key": key]).status == 503)
        try cluster.reportOutcome(lease, .completed(Array("1".utf8)))
        #expect(try status("/api/tasks", Self.task, as: lease) == 503)
    }

    @Test func stepsPassTheLimitOnlyForARunningTask() throws {
        let cluster = try APICluster { $0.maxQueued = 3 }
        let created = try cluster.request(
            "POST", "/api/workflows",
            #"{"tasks": [{"ref": "a", "task_type": "work"}, {"ref": "b", "task_type": "work", "delay": 600}]}"#)
        let id = try #require(created["id"])
        let waiting = try cluster.stepID("b", of: id)
        let lease = try #require(cluster.leaseReadyTasks().first).lease
        func status(ref: String, addedBy: String? = nil, headers: [String: String] = [:]) throws -> Int {
            let body =
                #"{"tasks": [{"ref": "\#(ref)", "task_type": "work"}]\#(addedBy.map { #", "added_by": "\#($0)""# } ?? "")}"#
            return try cluster.request("POST", "/api/workflows/\(id)/tasks", body, headers: headers).status
        }
        #expect(try status(ref: "c") == 503 && status(ref: "c", addedBy: waiting) == 503)
        #expect(try status(ref: "c", addedBy: "\(lease.attempt.id)") == 202)
        #expect(try status(ref: "d", headers: [CallerLease.headerName: "\(lease)"]) == 202)
    }

    @Test func aFullQueueOfWideNestedWorkflowsDrains() throws {
        let cluster = try APICluster()
        _ = try cluster.request("PATCH", "/api/queues/default", #"{"max_length": 4}"#)
        let steps = (0..<12).map { #"{"ref": "s\#($0)", "task_type": "run_number"}"# }.joined(separator: ",")
        for _ in 0..<4 {
            try cluster.post(
                "/api/tasks", #"{"task_type": "apus.workflow", "delay": 1, "payload": {"tasks": [\#(steps)]}}"#)
        }
        try cluster.wait(for: "an empty queue") { try cluster.backlogs().owned == [0] }
        #expect(try cluster.request("GET", "/api/dead-letters")["tasks"] == "[]")
    }

    @Test func aRedisOutageCostsResultsAndNoSubmissions() throws {
        let cluster = try APICluster { $0.memoryBytes = 200_000 }
        cluster.world.redis?.stop()
        for _ in 0..<20 { try cluster.completeUnrelatedTasks(10) }
        let report = try cluster.report(at: 0)
        #expect(try #require(report["outcomes.retention"].flatMap(Double.init), "\(report.text)") < 20)
    }

    @Test(arguments: Retention.DeadLetterPolicy.allCases) func deadLettersRaiseAWarningBeforeAnythingIsRejected(
        policy: Retention.DeadLetterPolicy
    ) throws {
        let cluster = try APICluster { ($0.memoryBytes, $0.retention.deadLetterPolicy) = (200_000, policy) }
        func failTasks() throws -> APICluster.Response {
            let response = try cluster.request(
                "POST", "/api/tasks/batch", "[\(Array(repeating: Self.task, count: 5).joined(separator: ","))]")
            try cluster.runReadyTasks(failing: ["null"])
            return response
        }
        for _ in 0..<6 { try #require(failTasks().status == 202) }
        cluster.world.run(for: .seconds(2))
        #expect(try cluster.report(at: 0).text.contains("apus dlq purge"))
        let last = try (0..<15).map { _ in try failTasks() }[14]
        #expect(policy == .evict ? last.status == 202 : last.text.contains("apus dlq purge"), "\(last.text)")
        #expect(try (cluster.report(at: 0)["dead_letters.dropped"] == "0") == (policy == .keep))
    }
}
