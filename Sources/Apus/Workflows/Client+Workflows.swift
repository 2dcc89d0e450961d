import Foundation

extension Client {
    /// Submits a workflow, and returns once all of its steps are durably stored.
    ///
    /// A workflow that is too large for one request is sent in parts. Steps can start as soon as their part arrives,
    /// but a step that joins a group waits for the last part.
    ///
    /// - Parameters:
    ///   - workflow: The workflow to submit.
    ///   - idempotencyKey: A key that lets a program safely repeat the call, even after crashing between two parts.
    /// - Throws: `Refused` if the workflow is invalid. If a later part is invalid, the workflow is cancelled.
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

    /// Returns a handle for an existing workflow, which may have been submitted by another process.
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

/// A reference to a submitted workflow.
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

    /// Returns the workflow's status: `running`, `paused`, `failing`, `compensating`, `calling_back`, `completed`,
    /// `failed` or `cancelled`.
    public func status() async throws -> String { try await state().status }

    /// Waits until the workflow finishes or pauses.
    ///
    /// - Returns: `completed`, `failed`, `cancelled` or `paused`.
    /// - Throws: `WaitTimedOut` if the workflow is still in progress after `timeout`.
    @discardableResult
    public func wait(timeout: Duration = .seconds(60)) async throws -> String {
        let deadline = ContinuousClock.now + timeout
        var pause = Duration.milliseconds(50)
        while true {
            let status = try await status()
            if ["completed", "failed", "cancelled", "paused"].contains(status) { return status }
            guard .now < deadline else { throw WaitTimedOut(id: id) }
            // Nodes tell of an end at once, but not of a pause.
            _ = try await cluster.ask("GET", "/api/tasks/\(id)?wait=\(pause.seconds)", wait: pause)
            pause = min(.seconds(2), pause * 2)
        }
    }

    /// Returns the task of a step, for example to read its result or to complete an `Approval`.
    public func task<Parameters>(_ step: WorkflowBuilder.Step<Parameters>) async throws -> TaskHandle<Parameters> {
        guard let task = try await state().tasks.first(where: { $0.ref == step.ref && $0.role == "step" }) else {
            throw Refused(status: 404, detail: "workflow \(id) has no step \"\(step.ref)\" outside its groups")
        }
        return TaskHandle(id: task.id, cluster: cluster)
    }

    /// Retries a failed or paused workflow. Steps that did not complete, or that were compensated, run again.
    ///
    /// - Parameter parameters: New payloads for failed steps, keyed by step name.
    public func retry(with parameters: [String: any TaskParameters] = [:]) async throws {
        var steps: [String: AnyJSON] = [:]
        for (ref, task) in parameters {
            let payload = try JSON.encoder(hasTextDates: type(of: task).hasTextDates).encode(task)
            steps[ref] = .object(["payload": try JSONDecoder().decode(AnyJSON.self, from: payload)])
        }
        _ = try await cluster.ask("POST", "/api/workflows/\(id)/retry", try JSON.encoder().encode(["tasks": steps]))
    }

    /// Cancels the workflow. No further steps start, but steps that are already running continue.
    public func cancel() async throws { _ = try await cluster.ask("DELETE", "/api/workflows/\(id)") }
}
