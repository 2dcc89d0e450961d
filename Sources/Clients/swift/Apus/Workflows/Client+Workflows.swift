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
        let workflow = try workflow.transformingTasks(encodingTasks)
        let keys = TaskOptions(idempotencyKey: idempotencyKey).withIdempotencyKey()
        var first = try workflow.encodedHeader().addingJSONMember(
            "idempotency_key", encodedValue: try JSON.encode(keys.idempotencyKey))
        if let window = keys.idempotencyWindow {
            first = first.addingJSONMember("idempotency_window", encodedValue: try JSON.encode(window))
        }
        let parts = workflow.encodedStepBatches(reservingBytes: first.count)
        first = first.addingJSONMember("tasks", encodedValue: parts[0])
        if parts.count > 1 { first = first.addingJSONMember("more", encodedValue: Data("true".utf8)) }
        let headers = DeclaredTypes.header(declaring: workflow.types)
        let response = try await send(
            ClusterRequest(
                "POST", "/api/workflows", first, headers: headers, extraTime: Self.partTimeout, isIdempotent: true))
        let handle = self.workflow(id: try JSON.decode(AcceptedResponse.self, from: response).id)
        do {
            for index in parts.indices.dropFirst() {
                var body = Data("{}".utf8).addingJSONMember("tasks", encodedValue: parts[index])
                if index == parts.count - 1 { body = body.addingJSONMember("last", encodedValue: Data("true".utf8)) }
                _ = try await send(
                    ClusterRequest("POST", "/api/workflows/\(handle.id)/tasks", body, extraTime: Self.partTimeout))
            }
        } catch let error as Refused {
            // Status 409 means that a step has already failed, or that the workflow already has all its steps. If the
            // workflow is no longer running or paused, the caller learns the outcome from the handle.
            if error.status == 409, try await !["running", "paused"].contains(handle.status()) { return handle }
            try? await handle.cancel()  // Dropped: a failed cancel; the workflow expires anyway.
            throw error
        }
        return handle
    }

    /// Returns a handle for an existing workflow, which may have been submitted by another process.
    public func workflow(id: String) -> WorkflowHandle { WorkflowHandle(id: id, client: self) }

    /// The time added to the request timeout for each part of a workflow, because writing many tasks to disk takes
    /// longer than writing one.
    private static let partTimeout = Duration.seconds(20)
}

extension WorkflowBuilder {
    /// The maximum number of steps in one request. `maxBytesPerPart` limits the request's size.
    private static let maxStepsPerPart = 1000
    private static let maxBytesPerPart = 4 << 20

    /// Splits the steps into request-sized JSON arrays, and returns at least one array.
    ///
    /// - Parameter headerBytes: The size of the other fields in the first request.
    func encodedStepBatches(reservingBytes headerBytes: Int) -> [Data] {
        var parts: [[Data]] = [[]]
        var bytes = headerBytes
        for step in steps {
            // Add a margin to the step's JSON size. The node's size limit also counts the fields that the node adds to
            // each step, and the IDs of the step's dependencies.
            let cost = step.json.count + 1024 + 32 * step.parents
            // If the workflow needs several requests, the first request holds one step fewer. That leaves space for an
            // internal step, which waits until the last request has arrived.
            let maxSteps =
                parts.count == 1 && steps.count > Self.maxStepsPerPart ? Self.maxStepsPerPart - 1 : Self.maxStepsPerPart
            let count = parts[parts.count - 1].count
            if count >= maxSteps || count > 0 && bytes + cost > Self.maxBytesPerPart {
                parts.append([])
                bytes = 0
            }
            parts[parts.count - 1].append(step.json)
            bytes += cost
        }
        return parts.map { Data.jsonArray(of: $0) }
    }
}

/// A reference to a submitted workflow.
public struct WorkflowHandle: Sendable {
    /// The ID of the workflow.
    public let id: String
    let client: Client

    private var path: String { get throws { "/api/workflows/\(try Client.escapedPathSegment(id))" } }

    private struct State: Decodable {
        struct Task: Decodable { var ref, id, role: String }
        var status: String
        var tasks: [Task]
    }

    private func fetchState(limit: ContinuousClock.Instant? = nil) async throws -> State {
        try JSON.decode(State.self, from: try await client.send(ClusterRequest("GET", path), limit: limit))
    }

    /// Returns the workflow's status: `running`, `paused`, `failing`, `compensating`, `calling_back`, `completed`,
    /// `failed` or `cancelled`.
    public func status() async throws -> String { try await fetchState().status }

    /// Waits until the workflow finishes or pauses. It returns at most 2 seconds after `timeout`.
    ///
    /// - Returns: `completed`, `failed`, `cancelled` or `paused`.
    /// - Throws: `WaitTimedOut` if the workflow is still in progress after `timeout`.
    @discardableResult
    public func wait(timeout: Duration = .seconds(60)) async throws -> String {
        let deadline = ContinuousClock.now + max(timeout, .zero)
        func finalStatus() async throws -> String? {
            let status = try await fetchState(limit: deadline + Client.finalPollTime).status
            return ["completed", "failed", "cancelled", "paused"].contains(status) ? status : nil
        }
        if let status = try await finalStatus() { return status }
        // Keep each long poll short. The poll returns early when the workflow finishes but not when it pauses, so a
        // long timeout would delay noticing a pause.
        return try await client.poll(task: id, until: deadline, waits: .milliseconds(50) ... .seconds(2)) { _ in
            try await finalStatus()
        }
    }

    /// Returns the task of a step, for example to read its result or to complete an `Approval`.
    public func task<Parameters>(_ step: WorkflowBuilder.Step<Parameters>) async throws -> TaskHandle<Parameters> {
        guard let task = try await fetchState().tasks.first(where: { $0.ref == step.ref && $0.role == "step" }) else {
            throw Refused(status: 404, detail: "workflow \(id) has no step \"\(step.ref)\" outside its groups")
        }
        return TaskHandle(id: task.id, client: client)
    }

    /// Retries a failed or paused workflow. Steps that did not complete, or that were compensated, run again.
    ///
    /// - Parameter parameters: New payloads for failed steps, keyed by step name.
    public func retry(with parameters: [String: any TaskParameters] = [:]) async throws {
        let steps = try parameters.mapValues { ["payload": try client.encodedPayload($0)] }
        _ = try await client.send(ClusterRequest("POST", "\(path)/retry", try JSON.encode(["tasks": steps])))
    }

    /// Cancels the workflow. No further steps start, but steps that are already running continue.
    public func cancel() async throws { try await client.call("DELETE", path) }
}
