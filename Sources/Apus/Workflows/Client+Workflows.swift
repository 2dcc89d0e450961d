import Foundation

extension Client {
    /// Returns once all steps are safe. A workflow that no request has room for goes in parts, whose steps begin as they come. No group
    /// is joined before the last part.
    ///
    /// - Parameter idempotencyKey: with one of its own, a program that has crashed between two parts can submit the same again.
    /// - Throws: `Refused` if something is wrong with it. If that is in a later part, the workflow is cancelled.
    @discardableResult
    public func submit(_ workflow: WorkflowBuilder, idempotencyKey: String? = nil) async throws -> WorkflowHandle {
        let keys = TaskOptions(idempotencyKey: idempotencyKey).keyed()
        var first = try workflow.head().adding("idempotency_key", try JSON.encoder().encode(keys.idempotencyKey))
        if let window = keys.idempotencyWindow {
            first = first.adding("idempotency_window", try JSON.encoder().encode(window))
        }
        let parts = workflow.parts(beside: first.count)
        first = first.adding("tasks", parts[0])
        if parts.count > 1 { first = first.adding("more", Data("true".utf8)) }
        let headers = Declaration.header(of: workflow.types)
        let answer = try await cluster.ask("POST", "/api/workflows", first, headers: headers, wait: Self.partTime)
        let handle = self.workflow(id: try JSONDecoder().decode(Accepted.self, from: answer).id)
        do {
            for place in parts.indices.dropFirst() {
                var body = Data("{}".utf8).adding("tasks", parts[place])
                if place == parts.count - 1 { body = body.adding("last", Data("true".utf8)) }
                _ = try await cluster.ask("POST", "/api/workflows/\(handle.id)/tasks", body, wait: Self.partTime)
            }
        } catch let error as Refused {
            // A step has failed meanwhile, or it was whole before: its status tells.
            if error.status == 409, try await !["running", "paused"].contains(handle.status()) { return handle }
            try? await handle.cancel()  // Dropped: why it is cancelled matters more, and it expires by itself.
            throw error
        }
        return handle
    }

    /// A workflow that was submitted before, perhaps by another process.
    public func workflow(id: String) -> WorkflowHandle { WorkflowHandle(id: id, cluster: cluster) }

    /// Many tasks take a disk longer than one.
    private static let partTime = Duration.seconds(20)
}

extension WorkflowBuilder {
    /// What one request may have.
    private static let partSteps = 1000
    private static let partBytes = 4 << 20

    /// Its steps as arrays of JSON: one at least.
    ///
    /// - Parameter head: bytes that the first request has beside them.
    func parts(beside head: Int) -> [Data] {
        var parts: [[Data]] = [[]]
        var bytes = head
        for step in steps {
            // Nodes count what they add to a step, and the ids of its parents.
            let cost = step.json.count + 1024 + 32 * step.parents
            // The first of several parts needs room for the step that waits for the last.
            let room = parts.count == 1 && steps.count > Self.partSteps ? Self.partSteps - 1 : Self.partSteps
            let count = parts[parts.count - 1].count
            if count >= room || count > 0 && bytes + cost > Self.partBytes {
                parts.append([])
                bytes = 0
            }
            parts[parts.count - 1].append(step.json)
            bytes += cost
        }
        return parts.map { Data.array(of: $0) }
    }
}

/// A workflow that the cluster has.
public struct WorkflowHandle: Sendable {
    public let id: String
    let cluster: any Cluster

    private struct State: Decodable {
        struct Task: Decodable { var ref, id, role: String }
        var status: String
        var tasks: [Task]
    }

    private func state() async throws -> State {
        try JSONDecoder().decode(State.self, from: try await cluster.ask("GET", "/api/workflows/\(id)"))
    }

    /// `running`, `paused`, `failing`, `compensating`, `calling_back`, `completed`, `failed` or `cancelled`.
    public func status() async throws -> String { try await state().status }

    /// Waits until nothing more happens by itself.
    ///
    /// - Returns: `completed`, `failed`, `cancelled` or `paused`.
    /// - Throws: `StillOpen` if that does not come in time.
    @discardableResult
    public func wait(timeout: Duration = .seconds(60)) async throws -> String {
        let deadline = ContinuousClock.now + timeout
        var pause = Duration.milliseconds(50)
        while true {
            let status = try await status()
            if ["completed", "failed", "cancelled", "paused"].contains(status) { return status }
            guard .now < deadline else { throw StillOpen(id: id) }
            // Nodes tell of an end at once, but not of a pause.
            _ = try await cluster.ask("GET", "/api/tasks/\(id)?wait=\(pause.seconds)", wait: pause)
            pause = min(.seconds(2), pause * 2)
        }
    }

    /// The task of a step: for its result, or for the id of an `Approval`.
    public func task<Parameters>(_ step: WorkflowBuilder.Step<Parameters>) async throws -> TaskHandle<Parameters> {
        guard let task = try await state().tasks.first(where: { $0.ref == step.ref && $0.role == "step" }) else {
            throw Refused(status: 404, detail: "workflow \(id) has no step \"\(step.ref)\" outside of groups")
        }
        return TaskHandle(id: task.id, cluster: cluster)
    }

    /// Runs again what has not completed, and what was undone, of a workflow that has failed or is paused.
    ///
    /// - Parameter parameters: by the refs of steps that have failed, instead of those that they had.
    public func retry(with parameters: [String: any TaskParameters] = [:]) async throws {
        var steps: [String: AnyJSON] = [:]
        for (ref, task) in parameters {
            let payload = try JSON.encoder(hasTextDates: type(of: task).hasTextDates).encode(task)
            steps[ref] = .object(["payload": try JSONDecoder().decode(AnyJSON.self, from: payload)])
        }
        _ = try await cluster.ask("POST", "/api/workflows/\(id)/retry", try JSON.encoder().encode(["tasks": steps]))
    }

    /// Begins nothing more of it, and asks what runs to stop.
    public func cancel() async throws { _ = try await cluster.ask("DELETE", "/api/workflows/\(id)") }
}
