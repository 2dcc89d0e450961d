import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// Results, files, signals and failed workflows are retained exactly as long as documented.
@Suite(.secondTier) struct RetentionTests {
    @Test(arguments: ["emptied Redis", "restore", "no Redis"]) func filesAndSignalsOutliveOtherOutcomes(event: String)
        throws
    {
        let cluster = try APICluster {
            $0.keepOutcomes(2, hasRedis: event != "no Redis")
            $0.inlineResultBytes = 200
        }
        let contents = ["\"small\"", "\"\(String(repeating: "x", count: 500))\""]
        let files = try contents.map { try cluster.post("/api/files?ttl=604800", $0) }
        try cluster.post("/api/signals/x", "7")
        try cluster.completeUnrelatedTasks(10)
        if event == "restore" { try cluster.replaceByRestoredBackup(nodes: 2) } else { cluster.world.redis?.flushAll() }
        #expect(try files.map { try cluster.request("GET", "/api/files/\($0)").text } == contents)
        #expect(try cluster.request("POST", "/api/signals/x", "8")["recorded"] == "false")
        try cluster.wait(for: try cluster.submit(#""depends_on": [{"signal": "x"}]"#), toBe: "pending")
    }

    /// Apus 1.2 wrote backups with the name of a signal but without its value.
    @Test func aSignalWhoseValueIsLostCanBeSentAgain() throws {
        let (old, cluster) = (try APICluster(), try APICluster { $0.seed = 2 })
        try old.post("/api/signals/x", "7")
        let keys = String(decoding: try old.exportBackup(), as: UTF8.self).split(separator: "\n").filter {
            $0.hasPrefix(#"{"kind":"key""#)
        }
        let lines = Array((keys.joined(separator: "\n") + "\n").utf8)
        #expect(try cluster.callService { try? await $0.backups.restoreBackup(lines, RestoreOptions()).keys } == 1)
        #expect(try cluster.request("POST", "/api/signals/x", "8")["recorded"] == "true")
        try cluster.wait(for: try cluster.submit(#""depends_on": [{"signal": "x"}]"#), toBe: "pending")
    }

    @Test func restoredWorkflowAcceptsMoreSteps() throws {
        let cluster = try APICluster(nodes: 2)
        let id = try cluster.post(
            "/api/workflows", #"{"more": true, "tasks": [{"ref": "a", "task_type": "work"}]}"#, at: 1)
        try cluster.replaceByRestoredBackup(nodes: 1)
        try cluster.post("/api/workflows/\(id)/tasks", #"{"last": true, "tasks": [{"ref": "b", "task_type": "work"}]}"#)
        #expect(try cluster.runReadyTasks().sorted() == ["a", "b"])
    }

    @Test func signalsAndFilesAreRejectedAtTheirCapacityAndTasksAreNot() throws {
        let cluster = try APICluster { $0.retention.storedValueBytes = 3000 }
        let responses = try (0..<8).map { try cluster.request("POST", "/api/signals/s\($0)?ttl=3", "1") }
        #expect(responses[0].status == 200 && responses[7].status == 503)
        #expect(responses[7].text.contains("storage for signals and files is full"))
        #expect(try cluster.request("POST", "/api/files", "\"\(String(repeating: "x", count: 900))\"").status == 503)
        try cluster.submit(#""idempotency_key": "k""#)
        cluster.world.run(for: .seconds(4))
        #expect(try cluster.request("POST", "/api/signals/s7", "1")["recorded"] == "true")
    }

    @Test(arguments: [false, true]) func nothingIsServedAfterItsResultTTL(hasRedis: Bool) throws {
        let cluster = try APICluster(nodes: 2) { $0.hasRedis = hasRedis }
        let id = try cluster.submit(#""payload": "secret", "result_ttl": 2"#)
        let workflow = try cluster.submitWorkflow(["a": #""payload": "secret", "result_ttl": 2"#])
        try cluster.runReadyTasks()
        #expect(try cluster.get(id)["payload"] == "secret")
        cluster.world.run(for: .seconds(2))
        for path in ["/api/tasks/\(id)", "/api/tasks/\(id)/events", "/api/workflows/\(workflow)"] {
            #expect(try cluster.request("GET", path).status == 410, "\(path)")
        }
        #expect(try cluster.request("GET", "/api/tasks")["tasks"] == "[]")
        #expect(!String(decoding: try cluster.exportBackup(), as: UTF8.self).contains(id))
        #expect(
            try cluster.request("POST", "/api/tasks", #"{"task_type": "work", "depends_on": ["\#(id)"]}"#).status == 422
        )
    }

    @Test func eachWorkflowStepExpiresByItsOwnTTL() throws {
        let cluster = try APICluster()
        let id = try cluster.submitWorkflow(["short": #""result_ttl": 2"#, "long": ""])
        let (short, long) = (try cluster.stepID("short", of: id), try cluster.stepID("long", of: id))
        try cluster.runReadyTasks()
        cluster.world.run(for: .seconds(2))
        #expect(try cluster.get(short).status == 410 && cluster.get(long).status == 200)
    }

    @Test(arguments: [false, true], ["completed", "failed"])
    func evictionNeverLeavesAWorkflowWithMissingSteps(hasRedis: Bool, status: String) throws {
        let cluster = try APICluster {
            $0.keepOutcomes(hasRedis || status == "failed" ? 5 : 8, hasRedis: hasRedis)
            $0.retention.deadLetterPolicy = .evict
        }
        let id = try cluster.submitWorkflow(["a": "", "b": "", "c": #""depends_on": ["a", "b"]"#])
        try cluster.runReadyTasks(failing: status == "failed" ? ["c"] : [])
        var responses: [String?] = []
        for _ in 0..<8 {
            let response = try cluster.request("GET", "/api/workflows/\(id)")
            responses.append(response.status == 200 ? response["progress.total"] : "\(response.status)")
            try cluster.completeUnrelatedTasks(1)
        }
        #expect(Set(responses) == (hasRedis ? ["3"] : ["3", "410"]))
    }

    @Test(arguments: [false, true]) func deadLetterEvictionNeverLeavesAWorkflowWithMissingSteps(hasRedis: Bool) throws {
        let cluster = try APICluster {
            ($0.retention.deadLetterMilliseconds, $0.retention.outcomeBytes, $0.hasRedis) = (0, 1, hasRedis)
            $0.retention.deadLetterPolicy = .evict
        }
        let id = try cluster.submitWorkflow(["a": "", "b": "", "c": #""depends_on": ["a", "b"]"#])
        try cluster.runReadyTasks(failing: ["c"])
        cluster.world.run(for: .seconds(5))
        #expect(try cluster.request("GET", "/api/tasks?status=failed")["tasks"] == "[]")
        let response = try cluster.request("GET", "/api/workflows/\(id)")
        let total: String? = response.status == 200 ? response["progress.total"] : "\(response.status)"
        #expect(total == (hasRedis ? "3" : "410"))
    }

    @Test func failoverDoesNotExtendResultTTLInRedis() throws {
        let cluster = try APICluster()
        let id = try cluster.submit(#""result_ttl": 8"#)
        try cluster.runReadyTasks()
        let end = cluster.world.now + .seconds(8)
        cluster.world.run(for: .seconds(3))
        cluster.world.redis?.flushAll()
        try cluster.restartNode(0)
        cluster.world.run(for: end - cluster.world.now + .milliseconds(200))
        #expect(try cluster.get(id).status == 410)
    }

    @Test func aFailedWorkflowCanBeRetriedAfterManyRollingRestarts() throws {
        let cluster = try APICluster(nodes: 2)
        let id = try cluster.submitWorkflow(["a": "", "b": #""depends_on": ["a"]"#])
        try cluster.runReadyTasks(failing: ["b"])
        for round in 0..<4 {
            try cluster.completeUnrelatedTasks(1)
            try cluster.restartGracefully(round % 2)
        }
        // The restarts were so close together that the fencing delay applies.
        cluster.world.run(for: .seconds(2))
        try cluster.post("/api/workflows/\(id)/retry")
        #expect(try cluster.runReadyTasks() == ["b"])
    }

    @Test func restoreKeepsFutureAtMostOnceTaskScheduled() throws {
        let cluster = try APICluster()
        let later = try cluster.submit(#""delay": 2592000, "delivery": "at_most_once""#)
        let due = try cluster.submit(#""delivery": "at_most_once""#)
        try cluster.replaceByRestoredBackup()
        #expect(try cluster.get(later)["status"] == "scheduled" && cluster.get(due)["status"] == "failed")
    }

    @Test func nodesWithLargeResultsLeaveTogetherWithoutWaiting() throws {
        let cluster = try APICluster(nodes: 3) { $0.inlineResultBytes = 200 }
        for node in 0..<3 { try cluster.post("/api/files", "\"\(String(repeating: "x", count: 500))\"", at: node) }
        for node in cluster.world.nodes { node.leave() }
        try cluster.wait(for: "all nodes to leave", upTo: .seconds(5)) { cluster.world.runningNodes.isEmpty }
    }
}
