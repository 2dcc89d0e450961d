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

    /// Checks that a nested workflow is cancelled if it arrives after its task has finished, as the delayed request of an
    /// interrupted attempt may.
    func submitWorkflowOfFinishedTask() throws {
        let waiting = #"{"task_type": "apus.wait", "queue": "kept"}"#
        guard let task = TaskID(try send("POST", "/api/tasks", waiting)["id"] ?? "") else {
            throw APICluster.Failure("a submission returned no ID")
        }
        try send("DELETE", "/api/tasks/\(task)")
        let key = TaskSpec.nestedWorkflowIdempotencyKey(of: task, run: 1)
        let workflow = try send("POST", "/api/workflows", #"{"idempotency_key": "\#(key)", "chain": [\#(waiting)]}"#)
        try cluster.wait(for: "the workflow of a finished task to be cancelled") {
            try send("GET", "/api/workflows/\(workflow["id"] ?? "")")["status"] == "cancelled"
        }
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
