import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Promises that must hold whatever else `ModelRun` does, and that involve no task of the reference model.
final class StandingPromises {
    /// A task that stays blocked, and whose dependency has a large result and a `result_ttl` that has run out.
    private struct Dependent {
        let id: String
        let body: String
        let parent: String
    }

    private static let result = String(repeating: "r", count: Limits.parentResultBytes + 1)
    private let cluster: APICluster
    private var dependent: Dependent?
    private var count = 0

    init(_ cluster: APICluster) { self.cluster = cluster }

    var hasDependent: Bool { dependent != nil }

    @discardableResult private func send(_ method: String, _ path: String, _ body: String = "") throws
        -> APICluster.Response
    {
        let response = try cluster.request(method, path, body)
        guard response.status < 300 else {
            throw APICluster.Failure("\(method) \(path) returned \(response.text.prefix(400))")
        }
        return response
    }

    func createDependent() throws {
        let parent =
            try send("POST", "/api/tasks", #"{"task_type": "apus.wait", "queue": "kept", "result_ttl": 1}"#)["id"] ?? ""
        let body =
            #"{"task_type": "apus.wait", "queue": "kept", "depends_on": ["\#(parent)"], "idempotency_key": "\#(parent)"}"#
        dependent = Dependent(id: try send("POST", "/api/tasks", body)["id"] ?? "", body: body, parent: parent)
        try send("POST", "/api/tasks/\(parent)/complete", #"{"result": "\#(Self.result)"}"#)
        cluster.world.run(for: .seconds(2))
    }

    /// Checks that the dependent task can still fetch its dependency's result.
    func verifyResultIsKept() throws {
        guard let dependent, try send("GET", "/api/tasks/\(dependent.parent)")["result"] != Self.result else { return }
        throw APICluster.Failure("the result of \(dependent.parent) has changed")
    }

    /// Completes the dependent task, and checks that the dependency then expires, and that a repeat still succeeds.
    func completeDependent() throws {
        guard let dependent = dependent.take() else { return }
        try send("POST", "/api/tasks/\(dependent.id)/complete", #"{"result": 1}"#)
        try cluster.wait(for: "\(dependent.parent) to expire", upTo: Limits.keptResultPeriod + .seconds(5)) {
            cluster.world.run(for: .seconds(2))
            return try [404, 410].contains(cluster.request("GET", "/api/tasks/\(dependent.parent)").status)
        }
        guard try send("POST", "/api/tasks", dependent.body)["id"] == dependent.id else {
            throw APICluster.Failure("a repeat did not return task \(dependent.id)")
        }
    }

    /// Checks that no nested workflow outlives a task that timed out while submitting it.
    ///
    /// - Returns: The number of tasks that timed out after their workflow was accepted.
    @discardableResult func timeOutNestedWorkflowTasks() throws -> Int {
        // With such disks, a submission takes longer than the difference between two of the timeouts.
        for node in cluster.world.nodes { node.disk.settings.syncLatency = .milliseconds(2) }
        let workflow = #"{"chain": [{"task_type": "apus.wait", "queue": "kept"}]}"#
        var timedOut: Set<TaskID?> = []
        for timeout in ["0.001", "0.003", "0.005", "0.007", "0.009"] {
            let body =
                #"{"task_type": "apus.workflow", "timeout": \#(timeout), "max_retries": 0, "payload": \#(workflow)}"#
            let id = try send("POST", "/api/tasks", body)["id"] ?? ""
            cluster.world.run(for: .milliseconds(100))
            if let task = TaskID(id), try send("GET", "/api/tasks/\(id)")["status"] == "failed" {
                timedOut.insert(task)
            }
        }
        var query = TaskQuery(limit: Limits.pageTasks)
        query.listsWorkflows = true
        var workflows: [TaskSnapshot] = []
        try cluster.wait(for: "the workflows of tasks that timed out to be cancelled") {
            workflows = try cluster.callService { [query] in await $0.tasks.tasks(matching: query) }.tasks
            workflows.removeAll { !timedOut.contains($0.spec.startingTask) }
            return workflows.allSatisfy { $0.status == .cancelled }
        }
        return workflows.count
    }

    /// Makes two changes at once, each of which alone leaves an administrator with access.
    func raceForLockout(revokingBoth: Bool) throws {
        count += 1
        let names = revokingBoth ? ["a\(count)", "b\(count)"] : ["a\(count)"]
        for name in names { try send("POST", "/api/tokens/\(name)", #"{"scopes": ["admin"]}"#) }
        if revokingBoth { try send("POST", "/api/access/require") }
        let statuses = try cluster.requestConcurrently(
            names.map { ("DELETE", "/api/tokens/\($0)") } + (revokingBoth ? [] : [("POST", "/api/access/require")])
        ).map(\.status)
        guard statuses.count(where: { $0 < 300 }) == 1, statuses.contains(409) else {
            throw APICluster.Failure("exactly one change must be refused, got \(statuses)")
        }
        try send("POST", "/api/access/relax")
        for name in names { _ = try cluster.request("DELETE", "/api/tokens/\(name)") }
    }
}
