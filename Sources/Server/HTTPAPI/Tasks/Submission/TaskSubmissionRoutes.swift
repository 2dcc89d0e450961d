import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWebServer
import HTTPTypes

/// The routes that submit tasks.
enum TaskSubmissionRoutes {
    static let submit = Route(
        method: .post, path: "/api/tasks", aliases: ["/tasks"], scope: .submit, patternCheck: .inHandler,
        operation: Operation(
            id: "submitTask", summary: "Submit a task. The task is stored durably before the response is sent.",
            parameters: [.wait, .prefer, .idempotencyKey, .traceParent, .declared, .callerLease], body: "Submission",
            responses: [
                .init(
                    status: 202, description: "The task was accepted. The Location header has its URL.",
                    schema: "Accepted"),
                .init(
                    status: 200,
                    description:
                        "The task finished while the client waited, or the request repeats an "
                        + "earlier one with the same idempotency key (Idempotent-Replayed: true).",
                    schema: "Submitted"),
            ],
            problems: [
                .malformedJSON, .malformedHeader, .contentTooLarge, .unsupportedMediaType, .invalidInput,
                .unavailable, .unconfirmed, .diskFull, .keyConflict, .keyPending, .tooManyTaskTypes,
            ]),
        handler: { try await $0.handleSubmitTask($1) })

    static let submitBatch = Route(
        method: .post, path: "/api/tasks/batch", aliases: ["/tasks/batch"], scope: .submit,
        patternCheck: .inHandler,
        operation: Operation(
            id: "submitBatch",
            summary: "Submit up to \(Limits.batchTasks) tasks. Each is accepted or rejected individually.",
            parameters: [.traceParent, .declared, .callerLease], body: "Batch", acceptsNDJSON: true,
            responses: [
                .init(status: 202, description: "All tasks were accepted.", schema: "BatchResult"),
                .init(status: 207, description: "At least one task was rejected.", schema: "BatchResult"),
            ],
            problems: [
                .malformedJSON, .malformedHeader, .contentTooLarge, .unsupportedMediaType, .invalidInput,
                .tooManyTaskTypes,
            ]),
        handler: { try await $0.handleSubmitBatch($1) })
}

extension API {
    /// Handles `POST /api/tasks`: parses and submits one task, and optionally waits for the task to finish.
    func handleSubmitTask(_ request: APIRequest) async throws -> Response {
        let query = try request.parseQuery(allowing: ["wait"])
        let wait = try RequestedWait.parse(
            waitParameter: query["wait"], preferHeaders: request.headers[values: .prefer])
        let key = try idempotencyKey(from: request)
        _ = try BodyFormat.validate(request.headers, allowsNDJSON: false)
        var spec = try parseSubmission(request.body, idempotencyKey: key)
        TraceParent(of: request.headers)?.addToMetadata(of: &spec)
        caller?.applyIdentity(to: &spec)
        if restrictedToken != nil, let problem = await tokenRestrictionProblem(for: spec) { throw problem }
        try await registerDeclaredTaskTypes(in: request)
        let outcomes = await submitTasks([spec], requestBody: request.body)
        guard case .accepted(let accepted) = outcomes.first else {
            guard case .rejected(let rejection) = outcomes.first else {
                throw Problem(
                    .internalError,
                    "an internal error occurred, and the task may have been accepted; check the task list before resubmitting"
                )
            }
            throw submissionProblem(for: rejection, of: spec)
        }
        var headers: HTTPFields = [.location: "/api/tasks/\(accepted.id)"]
        headers[.apusKeyShards] = await keyShardsHeader(after: [spec])
        wait?.addPreferenceAppliedHeader(to: &headers)
        if accepted.isRepeated { headers[.idempotentReplayed] = "true" }
        if let wait {
            if wait.duration > keepAliveInterval * 3 {
                // During a long wait, the "accepted" status is sent early so that proxies do not time out. Send it as
                // late as possible (after three keep-alive intervals), because a task that finishes before then can
                // still determine the status code.
                let early = jsonResponse(
                    AcceptedDocument(accepted, of: spec), status: accepted.isRepeated ? .ok : .accepted,
                    headers: headers)
                request.allowEarlyResponse(with: early, afterKeepAliveIntervals: 3)
            }
            switch await fetchTask(accepted.id, wait: wait, for: request) {
            case .found(let task) where task.status.isFinal:
                return jsonResponse(
                    TaskDocument(task), headers: headers, reservingBytes: estimatedDocumentSize(of: task))
            case .archived(let document):
                return try archivedDocumentResponse(document, taskID: accepted.id, headers: headers)
            // Fall back to the "accepted" response, because the task was accepted even if its final state is
            // unavailable.
            case .found, .unknown, .expired, .unavailable: break
            }
        }
        guard accepted.isRepeated else {
            return jsonResponse(AcceptedDocument(accepted, of: spec), status: .accepted, headers: headers)
        }
        var repeated = accepted
        switch await fetchTask(accepted.id, wait: nil, for: request) {
        case .found(let task) where task.status.isFinal:
            return jsonResponse(TaskDocument(task), headers: headers, reservingBytes: estimatedDocumentSize(of: task))
        case .found(let task): repeated.status = task.status
        case .archived(let document):
            return try archivedDocumentResponse(document, taskID: accepted.id, headers: headers)
        // The task's current state is not available. Still respond with "accepted", because this request repeats an
        // earlier submission that was accepted.
        case .unknown, .expired, .unavailable: break
        }
        return jsonResponse(AcceptedDocument(repeated, of: spec), headers: headers)
    }

    /// Returns the value of the `Idempotency-Key` header, or nil if the header is absent. The value can be a quoted
    /// string (RFC 9651), as the IETF draft specifies, or the bare key that most clients send.
    func idempotencyKey(from request: APIRequest) throws(Problem) -> String? {
        guard var key = request.headers[.idempotencyKey] else { return nil }
        if key.utf8.count >= 2, key.hasPrefix("\""), key.hasSuffix("\"") { key = String(key.dropFirst().dropLast()) }
        guard (1...Limits.keyBytes).contains(key.utf8.count) else {
            throw Problem.invalid(
                at: "Idempotency-Key", "must be 1 to \(Limits.keyBytes) bytes long, got \(key.utf8.count)")
        }
        return key
    }

    private func parseSubmission(_ body: [UInt8], idempotencyKey key: String?) throws(Problem) -> TaskSpec {
        let outcome: SubmissionParser.Outcome
        do {
            var parser = JSONPullParser(body)
            outcome = try SubmissionParser.parse(
                &parser, now: clock(), idempotencyKey: key, settings: service.settings.lastSeen)
            try parser.requireEndOfInput()
        } catch {
            throw Problem.malformedJSON(error)
        }
        switch outcome {
        case .spec(let spec): return spec
        case .invalid(let errors): throw Problem.invalid(errors)
        }
    }

    func rejectIdempotencyKeyHeader(in request: APIRequest) throws(Problem) {
        guard request.headers[.idempotencyKey] == nil else {
            throw Problem.invalid(
                at: "Idempotency-Key", "is not allowed on a batch; set \"idempotency_key\" on each task instead")
        }
    }

    func submissionProblem(for rejection: SubmissionRejection, of spec: TaskSpec) -> Problem {
        // The `expires_at` that has passed may belong to a step of the task's nested workflow.
        if case .late = rejection, spec.type == TaskSpec.nestedType,
            let error = WorkflowParser.validationErrors(inNestedWorkflow: spec.payload, now: clock(), settings: nil)
                .first
        {
            return .invalid(at: "/payload" + error.pointer, error.detail)
        }
        return submissionProblem(for: rejection, taskType: spec.type)
    }

    func submissionProblem(for rejection: SubmissionRejection, taskType: String) -> Problem {
        switch rejection {
        case .full(let retryAfter):
            Problem(
                .full,
                "no node has capacity for more tasks; try again in \(retryAfter)s. If `apus status` warns about dead letters, run `apus dlq purge`",
                headers: [.retryAfter: String(retryAfter)])
        case .keysFull(let home, let retryAfter):
            Problem(
                .full,
                "\(home) is responsible for this idempotency key and has no capacity for more keys; try "
                    + "again in \(retryAfter)s, use a shorter \"idempotency_window\", or raise --max-queued-bytes",
                headers: [.retryAfter: String(retryAfter)])
        case .diskFull(let disks):
            Problem(
                .diskFull,
                "no node has disk space for more tasks; free up space in "
                    + disks.map { "\($0.directory) on \($0.node)" }.joined(separator: ", ")
                    + "; accepted tasks are safe and keep running, and submissions resume automatically")
        case .queueFull(let queue, let limit, let retryAfter):
            Problem(
                .full,
                "queue \(quoted(queue)) is full\(limit.text); try again in \(retryAfter)s",
                headers: [.retryAfter: String(retryAfter)])
        case .unavailable(let reason): .unavailable(reason)
        case .unknownNestedType(let type, let nearest): .unknownTaskType(type, closestMatch: nearest, at: "/payload")
        case .unknownTaskType(let nearest): .unknownTaskType(taskType, closestMatch: nearest, at: "/task_type")
        case .unknownParents(let positions):
            Problem(
                .invalidInput, "the task depends on tasks that do not exist; nothing was accepted",
                errors: positions.map { position in
                    ProblemDocument.Item(
                        pointer: "/depends_on/\(position)",
                        detail: "refers to a task that does not exist or whose result_ttl has passed")
                })
        // Omit the existing task's ID from the error if the caller's token has limited read access. With the ID, the
        // caller could read a task that may belong to another client.
        case .keyConflict where restrictedToken != nil || caller?.token.scopes.implied.contains(.read) == false:
            Problem(
                .keyConflict,
                "this idempotency key was already used for a different request or with "
                    + "another API token; use a new key for a new task; nothing was accepted")
        case .keyConflict(let id):
            Problem(
                .keyConflict,
                "this idempotency key was already used for a different request "
                    + "(task \(id)); use a new key for a new task; nothing was accepted", id: id,
                headers: [.location: "/api/tasks/\(id)"])
        case .callbackUnsigned: .callbackUnsigned
        case .keyDeadlock:
            .invalid(
                at: "/tasks",
                "would deadlock, because a task has the \"ordering_key\" or \"unique\" key of an enclosing \(TaskSpec.nestedType) task; remove one of the keys"
            )
        case .late: .invalid(at: "/expires_at", SubmissionParser.timeMustBeInFutureMessage(now: clock()))
        case .keyPending:
            Problem(
                .keyPending,
                "another request with this idempotency key is still in progress; send the same request again in 1s",
                headers: [.retryAfter: "1"])
        case .unconfirmed(let id):
            Problem(
                .unconfirmed,
                "the task's owner did not respond in time, so the task may have been accepted; check /api/tasks/\(id) before resubmitting",
                id: id, headers: [.location: "/api/tasks/\(id)"])
        }
    }
}

extension QueueBounds {
    fileprivate var text: String {
        let tasks = length.map { $0 == 1 ? "1 unfinished task" : "\($0) unfinished tasks" }
        let parts = [tasks, bytes.map { "\($0) bytes" }].compactMap { $0 }
        return parts.isEmpty ? "" : " (limit: \(parts.joined(separator: " and ")))"
    }
}
