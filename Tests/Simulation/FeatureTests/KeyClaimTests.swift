import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// Ordering and deduplication keys of tasks that are not stored at their key's home.
@Suite(.secondTier) struct KeyClaimTests {
    private let cluster: APICluster

    init() throws { cluster = try APICluster(nodes: 3) }

    /// Submits a workflow of one step, and returns the step's ID.
    private func step(_ fields: String) throws -> String {
        let body = #"{"tasks": [{"ref": "a", "task_type": "work", \#(fields)}]}"#
        return try cluster.stepID("a", of: cluster.post("/api/workflows", body))
    }

    private func subscribe(_ fields: String) throws {
        let body = #"{"topic": "t", "task": {"task_type": "work", \#(fields)}}"#
        try #require(try cluster.request("PUT", "/api/subscriptions/s", body).status == 201)
    }

    @discardableResult
    private func publish(_ payload: Int) throws -> String {
        try cluster.stepID("s", of: cluster.post("/api/topics/t", #"{"payload": \#(payload)}"#))
    }

    /// Waits for a ready task, which must be the only one.
    private func leaseOnlyTask(within limit: Duration = .seconds(20)) throws -> LeasedTask {
        var tasks: [LeasedTask] = []
        try cluster.wait(for: "a ready task", upTo: limit) {
            tasks = try cluster.leaseReadyTasks()
            return !tasks.isEmpty
        }
        cluster.world.run(for: .milliseconds(100))
        #expect(try tasks.count == 1 && cluster.leaseReadyTasks().isEmpty)
        return tasks[0]
    }

    /// Completes `count` tasks one after the other, and returns their payloads.
    private func run(_ count: Int, within limit: Duration = .seconds(20)) throws -> [String] {
        try (0..<count).map { _ in
            let task = try leaseOnlyTask(within: limit)
            try cluster.reportOutcome(task.lease, .completed([0x31]))
            return String(decoding: task.spec.payload, as: UTF8.self)
        }
    }

    @Test(arguments: ["nothing", "failover", "restart", "restore"])
    func allSourcesShareOneOrder(disruption: String) throws {
        try subscribe(#""ordering_key": "k""#)
        for number in [0, 3] {
            try publish(number)
            _ = try step(#""ordering_key": "k", "payload": \#(number + 1)"#)
            try cluster.submit(#""ordering_key": "k", "payload": \#(number + 2)"#)
        }
        if disruption == "restore" {
            try cluster.replaceByRestoredBackup(nodes: 2)
        } else if disruption != "nothing" {
            try cluster.restartEachNode(isKilled: disruption == "failover")
        }
        #expect(try run(6, within: .seconds(disruption == "nothing" ? 1 : 20)) == (0..<6).map { "\($0)" })
    }

    @Test func moreClaimsThanFitInOneRequestKeepTheirOrder() throws {
        let steps = (0...Bound.claims.count).map {
            #"{"ref": "s\#($0)", "task_type": "work", "ordering_key": "k", "payload": \#($0)}"#
        }
        let workflow = try cluster.post("/api/workflows", #"{"tasks": [\#(steps.joined(separator: ","))]}"#)
        try cluster.submit(#""ordering_key": "k", "payload": -1"#)
        #expect(try run(2) == ["0", "1"])
        _ = try cluster.request("DELETE", "/api/workflows/\(workflow)")
        #expect(try run(1, within: .seconds(2)) == ["-1"])
    }

    @Test func restoredScheduleRunGivesUpItsPlaceToTheRunsBeforeIt() throws {
        let schedule = #"{"interval": 1, "overlap": "queue", "task": {"task_type": "work", "ordering_key": "k"}}"#
        let fireTwice = { [cluster] in
            try #require(try cluster.request("PUT", "/api/schedules/s", schedule).status == 201)
            try cluster.wait(for: "two runs") { try cluster.request("GET", "/api/tasks")["tasks.1.id"] != nil }
            _ = try cluster.request("DELETE", "/api/schedules/s")
        }
        try fireTwice()
        try cluster.replace(byRestoring: cluster.exportBackup(), nodes: 2, afterPreparing: fireTwice)
        #expect(try run(4).count == 4)
    }

    @Test func stepPassesATaskThatDependsOnIt() throws {
        let workflow = try cluster.submitWorkflow(["a": "", "b": #""depends_on": ["a"], "ordering_key": "k""#])
        let last = try cluster.submit(#""ordering_key": "k", "payload": 3, "depends_on": ["\#(workflow)"]"#)
        #expect(try run(3).last == "3" && cluster.get(last)["status"] == "completed")
    }

    /// The workflow's owner polls the retried task locally from one of the nodes, and remotely from the others.
    @Test(arguments: 0..<3) func retriedTaskPassesATaskThatWaitsForItThroughAWorkflow(node: Int) throws {
        let retried = try cluster.submit(#""ordering_key": "k", "payload": 1"#)
        _ = try cluster.request("DELETE", "/api/tasks/\(retried)")
        let delayed = #"{"tasks": [{"ref": "a", "task_type": "work", "delay": 30, "payload": 3}]}"#
        let workflow = try cluster.post("/api/workflows", delayed, at: node)
        try cluster.submit(#""ordering_key": "k", "payload": 4, "depends_on": ["\#(workflow)"]"#)
        try cluster.post("/api/tasks/\(retried)/retry")
        let added = #"{"tasks": [{"ref": "b", "task_type": "work", "payload": 2, "depends_on": ["\#(retried)"]}]}"#
        try cluster.post("/api/workflows/\(workflow)/tasks", added)
        #expect(try run(4, within: .seconds(30)) == ["1", "2", "3", "4"])
    }

    @Test func stepsThatArriveLaterCannotTakeTheKeyOfTheirEnclosingTask() throws {
        let steps = #"{"tasks": [{"ref": "a", "task_type": "work"}]}"#
        let outer = try cluster.post(
            "/api/tasks", #"{"task_type": "apus.workflow", "ordering_key": "k", "payload": \#(steps)}"#)
        let inner = try leaseOnlyTask()
        let keyed = #"{"tasks": [{"ref": "b", "task_type": "work", "ordering_key": "k"}]}"#
        let workflow = try #require(inner.spec.workflow?.workflow)
        let response = try cluster.request("POST", "/api/workflows/\(workflow)/tasks", keyed)
        #expect(response.status == 422 && response.text.contains("deadlock"), "\(response.text)")
        try cluster.reportOutcome(inner.lease, .failed(TaskFailure(type: "e", message: "", isRetryable: false)))
        try cluster.wait(for: outer, toBe: "failed")
        try cluster.post("/api/tasks/\(outer)/retry", #"{"payload": \#(keyed)}"#)
        try cluster.wait(for: "the refusal") { try cluster.get(outer)["error.type"] == "workflow_refused" }
    }

    @Test func repeatedMessageNeedsNoValueForANewerKey() throws {
        let message = #"{"payload": 1, "idempotency_key": "m"}"#
        try cluster.post("/api/topics/t", message)
        try subscribe(#""ordering_key": "{{payload.account}}""#)
        #expect(try cluster.request("POST", "/api/topics/t", message).status == 200)
        #expect(try cluster.request("POST", "/api/topics/t", #"{"payload": 1}"#).status == 422)
    }

    @Test func duplicatesAreMergedExactlyUntilTheStepStarts() throws {
        let (first, second) = (try step(#""unique": "u""#), try step(#""unique": "u""#))
        #expect(try cluster.submit(#""unique": "u""#) == first && cluster.get(second)["unique.merged_into"] == first)
        let running = try leaseOnlyTask()
        let third = try step(#""unique": "u", "payload": 3"#)
        #expect(try cluster.submit(#""unique": "u""#) == third && cluster.leaseReadyTasks().isEmpty)
        try cluster.reportOutcome(running.lease, .completed([0x37]))
        try cluster.wait(for: second, toBe: "completed")
        #expect(try cluster.get(second)["result"] == "7" && run(1) == ["3"])
    }

    @Test(arguments: [Limits.parentResultBytes, Limits.parentResultBytes + 1, 2 << 20])
    func mergedStepGetsTheWholeResult(bytes: Int) throws {
        let (_, second) = (try step(#""unique": "u""#), try step(#""unique": "u""#))
        let text = String(repeating: "x", count: bytes - 2)
        try cluster.reportOutcome(leaseOnlyTask().lease, .completed(Array("\"\(text)\"".utf8)))
        try cluster.wait(for: second, toBe: "completed")
        #expect(try cluster.get(second)["result"]?.utf8.count == text.utf8.count)
    }

    @Test(arguments: [#""start""#, #""end""#, "600"])
    func mergedStepRunsIfItsDuplicateIsCancelled(until: String) throws {
        let steps = try (0..<3).map { _ in try step(#""unique": {"key": "u", "until": \#(until)}"#) }
        _ = try cluster.request("DELETE", "/api/tasks/\(steps[0])")
        cluster.world.run(for: .seconds(1))
        _ = try run(1)
        for id in steps.dropFirst() { try cluster.wait(for: id, toBe: "completed") }
    }

    @Test(arguments: [("append", "[1,2,3]"), ("replace", "3")], [false, true])
    func subscriptionMergesPayloads(mode: (name: String, payload: String), isRestored: Bool) throws {
        try subscribe(#""delay": 10, "unique": {"key": "u", "on_repeat": "\#(mode.name)"}"#)
        let tasks = try (1...3).map(publish)
        if isRestored { try cluster.replaceByRestoredBackup(nodes: 2) }
        #expect(try cluster.leaseReadyTasks().isEmpty && run(1) == [mode.payload])
        for id in tasks { try cluster.wait(for: id, toBe: "completed") }
        #expect(try cluster.get(tasks[0])["unique.requests"] == "3")
    }

    @Test func debouncedTaskOutlivesTheExpiryOfItsFirstMessage() throws {
        try subscribe(#""delay": 3, "expires_in": 5, "unique": {"key": "u", "on_repeat": "replace"}"#)
        for number in 1...4 {
            try publish(number)
            cluster.world.run(for: .seconds(2))
        }
        #expect(try run(1) == ["4"])
    }

    @Test func failedBatchIsOneDeadLetterThatKeepsItsPayloads() throws {
        try subscribe(#""delay": 60, "unique": {"key": "u", "on_repeat": "append", "size": 2}"#)
        let tasks = try (1...2).map(publish)
        try cluster.reportOutcome(
            leaseOnlyTask().lease, .failed(TaskFailure(type: "e", message: "", isRetryable: false)))
        try cluster.wait(for: tasks[1], toBe: "cancelled")
        try cluster.wait(for: "the retry") {
            let status = try cluster.request("POST", "/api/tasks/\(tasks[0])/retry").status
            // The message keeps its tasks unchanged until the registry has its outcome.
            try #require(status != 409)
            return status < 300
        }
        #expect(try run(1, within: .seconds(70)) == ["[1,2]"])
    }
}
