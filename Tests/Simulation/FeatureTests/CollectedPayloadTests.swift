import ApusMutator
import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// Payloads that were merged into a step, and whose reservation loses that step. See also `RecoveryMergeTests`.
@Suite(.secondTier) struct CollectedPayloadTests {
    @Test(arguments: [("append", "[1,2,3]"), ("replace", "3")])
    func payloadsSurviveTheLossOfTheStep(mode: String, payload: String) throws {
        let cluster = try APICluster(nodes: 3) { $0.copies = 1 }
        for key in 0..<12 {
            try cluster.collectPayloads(#""priority": 8, "unique": {"key": "\#(key)", "on_repeat": "\#(mode)"}"#)
        }
        let surviving = cluster.world.nodes.dropFirst().flatMap { node in
            node.inspect { $0.servedLedgers.flatMap { $0.copy.state.tasks.filter { $0.spec.kind == .reservation } } }
                ?? []
        }
        try #require(!surviving.isEmpty)
        cluster.world.nodes[0].loseDisk()
        cluster.world.nodes[0].start()
        var tasks: [TaskSpec] = []
        try cluster.wait(for: "the payloads", upTo: .seconds(60)) {
            tasks += try cluster.leaseReadyTasks(at: 1).map(\.spec)
            return tasks.count == surviving.count
        }
        #expect(tasks.allSatisfy { $0.payload == Array(payload.utf8) && $0.priority == .high })
    }

    @Test func atMostOncePayloadsThatMayHaveRunAreRestoredAsADeadLetter() throws {
        let cluster = try APICluster(nodes: 3)
        try cluster.collectPayloads(#""delivery": "at_most_once", "unique": {"key": "u", "on_repeat": "append"}"#)
        let backup = try cluster.exportBackup()
        cluster.world.run(for: .seconds(30))
        try cluster.replace(byRestoring: backup, nodes: 2)
        try cluster.wait(for: "the dead letter") {
            let failed = try cluster.request("GET", "/api/tasks?status=failed")
            return try (0..<3).compactMap { failed["tasks.\($0).id"] }.contains {
                try cluster.get($0)["payload"] == "[1,2,3]"
            }
        }
        #expect(try cluster.leaseReadyTasks().isEmpty)
    }

    /// The key model covers cancelled workflows.
    @Test(arguments: [("append", "[2,3]"), ("replace", "3"), ("keep", "2")])
    func otherRequestsRunWhenTheStepsWorkflowFails(mode: String, payload: String) throws {
        let cluster = try APICluster(nodes: 3)
        let key = #""delay": 20, "unique": {"key": "u", "on_repeat": "\#(mode)"}"#
        let failing = try cluster.submitWorkflow(["shared": key + #", "payload": 1"#, "bad": ""])
        try cluster.submit(key + #", "payload": 2"#)
        let other = try cluster.submitWorkflow(["merged": key + #", "payload": 3"#])
        #expect(try cluster.runReadyTasks(failing: ["bad"]) == ["bad"])
        try cluster.wait(for: failing, toBe: "failed")
        cluster.world.run(for: .seconds(25))
        #expect(try cluster.runReadyTasks().first == payload)
        try cluster.wait(for: other, toBe: "completed")
    }

    @Test func successorOfARetriedStepKeepsItsPeriod() throws {
        let cluster = try APICluster(nodes: 3)
        let key = #""unique": {"key": "u", "until": 60}"#
        let workflow = try cluster.submitWorkflow(["step": key])
        #expect(try cluster.runReadyTasks(failing: ["step"]) == ["step"])
        try cluster.wait(for: workflow, toBe: "failed")
        try cluster.post("/api/workflows/\(workflow)/retry")
        cluster.world.run(for: .seconds(1))
        try cluster.submit(key + #", "payload": 2"#)
        _ = try cluster.request("DELETE", "/api/workflows/\(workflow)")
        cluster.world.run(for: .seconds(1))
        #expect(try cluster.runReadyTasks() == ["2"])
        #expect(try cluster.get(cluster.submit(key))["status"] == "completed")
        cluster.world.run(for: .seconds(60))
        #expect(try cluster.get(cluster.submit(key))["status"] == "pending")
    }

    @Test func cancellingTheStepDiscardsThePayloads() throws {
        let cluster = try APICluster(nodes: 3)
        let step = try cluster.collectPayloads(#""unique": {"key": "u", "on_repeat": "append"}"#)
        _ = try cluster.request("DELETE", "/api/tasks/\(step)")
        cluster.world.run(for: .seconds(30))
        #expect(try cluster.leaseReadyTasks().isEmpty)
    }
}

extension APICluster {
    /// Submits a delayed step with the payload 1 to node 0, merges the payloads 2 and 3 into it, and returns its ID.
    @discardableResult
    func collectPayloads(_ fields: String) throws -> String {
        let body = #"{"tasks": [{"ref": "a", "task_type": "work", "delay": 20, "payload": 1, \#(fields)}]}"#
        let step = try stepID("a", of: post("/api/workflows", body, at: 0))
        for payload in 2...3 {
            let id = try submit(#""delay": 20, "payload": \#(payload), \#(fields)"#, at: 0)
            try #require(id == step)
        }
        return step
    }
}
