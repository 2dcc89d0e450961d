import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWebServer
import HTTPTypes

/// The routes that change a task or explain its state.
enum TaskChangeAndDiagnosisRoutes {
    static let all: [Route] = [
        Route(
            method: .patch, path: "/api/tasks/{id}", aliases: ["/tasks/{id}"], scope: .submit, patternCheck: .task,
            operation: Operation(
                id: "changeTask", summary: "Change the priority or start time of a waiting task.",
                parameters: [.id], body: "Change",
                responses: [.init(status: 200, description: "The updated task.", schema: "Task")],
                problems: [
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput, .notFound, .wrongState,
                    .alreadyFinished, .unavailable, .unconfirmed,
                ]),
            handler: { try await $0.handleChangeTask($1) }),
        Route(
            method: .post, path: "/api/tasks/{id}/retry", aliases: ["/tasks/{id}/retry"], scope: .submit,
            patternCheck: .task,
            operation: Operation(
                id: "retryTask",
                summary:
                    "Retry a failed, cancelled or expired task. Retrying a step also resumes its workflow.",
                parameters: [.id], body: "TaskRetry", isBodyOptional: true,
                responses: [
                    .init(status: 200, description: "The retried task, which is ready again.", schema: "Task")
                ],
                problems: [
                    .notFound, .wrongState, .alreadyFinished, .invalidInput, .full, .unavailable, .unconfirmed,
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType,
                ]),
            handler: { try await $0.handleRetryTask($1) }),
        Route(
            method: .get, path: "/api/tasks/{id}/events", aliases: ["/tasks/{id}/events"], scope: .task,
            patternCheck: .task,
            operation: Operation(
                id: "getTaskEvents", summary: "List a task's state transitions, with the time and node of each.",
                parameters: [.id],
                responses: [.init(status: 200, description: "The transitions, oldest first.", schema: "Events")],
                problems: [.notFound, .resultExpired, .invalidInput, .unavailable]),
            handler: { try await $0.handleGetTaskEvents($1) }),
        Route(
            method: .get, path: "/api/tasks/{id}/why", aliases: ["/tasks/{id}/why"], scope: .task, patternCheck: .task,
            operation: Operation(
                id: "explainTask", summary: "Explain why a task is not running.", parameters: [.id],
                responses: [
                    .init(
                        status: 200, description: "The reason, and the tasks, signals or limits that block the task.",
                        schema: "Why")
                ],
                problems: [.notFound, .invalidInput]),
            handler: { try await $0.handleExplainTask($1) }),
    ]
}

extension API {
    /// Handles `PATCH /api/tasks/{id}`, which changes the `priority` or `run_at` of a waiting task.
    func handleChangeTask(_ request: APIRequest) async throws -> Response {
        let id = try taskID(from: request)
        _ = try request.parseQuery(allowing: [])
        _ = try BodyFormat.validate(request.headers, allowsNDJSON: false)
        let change = try TaskChangeParser.parse(request.body, now: clock())
        return try await applyChange(change, toTask: id)
    }

    /// Handles `POST /api/tasks/{id}/retry`, which starts a new run of a failed, cancelled or expired task.
    func handleRetryTask(_ request: APIRequest) async throws -> Response {
        let id = try taskID(from: request)
        _ = try request.parseQuery(allowing: [])
        let payload = try RetryRequestParser.parseTaskPayload(of: request)
        try await requireTokenAllowsWorkflow(containing: id)
        guard let payload else { return try await applyChange(.retry, toTask: id) }
        try await requireReplaceablePayload(of: id)
        return try await applyChange(.retryWithPayloads([NewPayload(ref: "", payload: payload)]), toTask: id)
    }

    /// Throws unless the caller may give the task a new payload when retrying it.
    ///
    /// Replacing the payload of a built-in task would bypass permissions. A token with only the `submit` scope could
    /// redirect a backup task to any destination, or make a webhook task sign arbitrary content. A token that is
    /// restricted to certain queues or task types could start any workflow.
    private func requireReplaceablePayload(of id: TaskID) async throws(Problem) {
        switch await service.tasks.task(id, wait: nil) {
        case .found(let task)
        where task.spec.isDelivery || [TaskSpec.backupType, TaskSpec.messageMoveType].contains(task.spec.type):
            throw Problem.invalid(
                at: "/payload", "cannot be changed for a task of type \(task.spec.type); retry without a payload")
        case .found(let task) where task.spec.kind == .workflow:
            throw Problem.invalid(
                at: "/payload",
                "cannot be changed because \(id) is a workflow; set the payloads of its steps with POST /api/workflows/\(id)/retry"
            )
        case .found(let task): if let problem = await tokenRestrictionProblem(for: task.spec) { throw problem }
        case .unavailable(let reason): throw Problem.unavailable(reason)
        case .archived, .unknown, .expired: break
        }
    }

    func applyChange(_ change: TaskChange, toTask id: TaskID) async throws -> Response {
        let ended = "task \(id) has finished and is no longer stored on any node; submit it again"
        let gone = change == .purge ? deadLetterGoneProblem(for: id) : Problem(.alreadyFinished, ended, id: id)
        switch try await mapLookupErrors(
            forTask: id, ifNoLongerStored: gone, { try await service.tasks.applyChange(change, to: id) })
        {
        case .applied(let task?):
            return jsonResponse(TaskDocument(task), reservingBytes: 1024 + task.spec.payload.count)
        case .applied(nil): return jsonResponse(PurgedDocument(id: id))
        case .rejected(let decision, let task): throw taskChangeProblem(for: decision, task: task, taskID: id)
        }
    }

    private func taskChangeProblem(for decision: TaskChangeDecision, task: TaskSnapshot?, taskID id: TaskID) -> Problem
    {
        let status = task?.status.displayName ?? "unknown"
        switch decision {
        case .running:
            return Problem(.wrongState, "task \(id) is running; only a waiting task can be changed", id: id)
        case .ended:
            return Problem(
                .alreadyFinished, "task \(id) has status \(status); only a waiting task can be changed", id: id)
        case .notEnded:
            return Problem(
                .wrongState, "task \(id) has not finished (status \(status)); to start it sooner, change its run_at",
                id: id)
        case .completed:
            return Problem(
                .alreadyFinished, "task \(id) has completed; to run it again, submit a new task", id: id)
        case .notDeadLetter: return Problem(.wrongState, "task \(id) is not a dead letter (status \(status))", id: id)
        case .inWorkflow:
            return Problem(
                .wrongState,
                "task \(id) is a workflow, or a step that cannot be changed on its own; retry or cancel the workflow instead",
                id: id)
        case .wouldExpire:
            return Problem(
                .invalidInput, "/run_at: must be before the expiration time of task \(id)",
                errors: [
                    ProblemDocument.Item(pointer: "/run_at", detail: "must be before the expiration time of task \(id)")
                ],
                id: id)
        case .full:
            return Problem(
                .full, "the node that owns task \(id) has no capacity for another unfinished task; try again later",
                id: id,
                headers: [.retryAfter: "1"])
        case .compensated:
            let remedy = task?.spec.saga == .outerWorkflow ? "retry the outer workflow" : "submit the workflow again"
            return Problem(
                .wrongState,
                "task \(id) cannot be retried on its own, because compensations may have undone earlier steps; \(remedy)",
                id: id)
        case .superseded:
            let successor =
                task?.spec.kind == .signal
                ? "a newer task for the same signal replaced it"
                : task?.spec.unique != nil
                    ? "a newer submission with the same deduplication key replaced it"
                    : "its workflow has since been retried"
            return Problem(.wrongState, "task \(id) is obsolete: \(successor)", id: id)
        case .done, .unknown, .unsettled, .notExternallyCompletable, .dependenciesPending, .notRetryable,
            .noSuchFailedStep, .storageFull:
            return Problem.unavailable("task \(id) is changing state; try again")
        }
    }

    // MARK: Task history and diagnosis

    /// Handles `GET /api/tasks/{id}?at=`, which returns the task as it was at an earlier time.
    func handleGetTaskAtTime(_ id: TaskID, at timestampText: String, isWaitParameterAbsent: Bool) async throws
        -> Response
    {
        guard isWaitParameterAbsent else {
            throw Problem.invalid(at: "?wait", "cannot be combined with the \"at\" parameter")
        }
        // An unescaped plus sign in the query was decoded as a space.
        guard
            let time = Timestamp(rfc3339: timestampText) ?? Timestamp(rfc3339: timestampText.replacing(" ", with: "+"))
        else {
            throw Problem.invalid(
                at: "?at", "must be an RFC 3339 timestamp such as \(clock().rfc3339), got \(quoted(timestampText))")
        }
        guard time <= clock() else {
            throw Problem.invalid(at: "?at", "must not be in the future; the current time is \(clock().rfc3339)")
        }
        switch try await mapLookupErrors(
            forTask: id, ifNoLongerStored: historyExpiredProblem(for: id),
            { try await service.tasks.task(id, at: time) })
        {
        case .found(let task): return jsonResponse(TaskDocument(task), reservingBytes: 1024 + task.spec.payload.count)
        case .notAccepted(let first):
            throw Problem(
                .notFound, "task \(id) did not exist at that time; it was accepted at \(first.rfc3339)", id: id)
        case .notRetained(let since):
            throw Problem(
                .resultExpired, "the history of task \(id) only goes back to \(since.rfc3339)", id: id)
        }
    }

    /// Handles `GET /api/tasks/{id}/events`.
    func handleGetTaskEvents(_ request: APIRequest) async throws -> Response {
        let id = try taskID(from: request)
        _ = try request.parseQuery(allowing: [])
        let diagnosis = try await mapLookupErrors(forTask: id, ifNoLongerStored: historyExpiredProblem(for: id)) {
            try await service.tasks.diagnosis(of: id)
        }
        return jsonResponse(TaskEventsDocument(diagnosis), reservingBytes: 256 + 256 * diagnosis.transitions.count)
    }

    private func historyExpiredProblem(for id: TaskID) -> Problem {
        Problem(
            .resultExpired,
            "the history of task \(id) is no longer stored; see /api/tasks/\(id) for its final state",
            id: id)
    }

    /// Handles `GET /api/tasks/{id}/why`.
    func handleExplainTask(_ request: APIRequest) async throws -> Response {
        let id = try taskID(from: request)
        _ = try request.parseQuery(allowing: [])
        do {
            var diagnosis = try await service.tasks.diagnosis(of: id)
            // The explanation may name other tasks. Listing them needs the `read` scope, unless the explained task is a
            // workflow: a caller that can read a workflow may also list its steps.
            let mayList = diagnosis.task.spec.kind == .workflow || caller?.token.scopes.implied.contains(.read) ?? true
            if case let token = restrictedToken, token != nil || !mayList {
                diagnosis.explanation = diagnosis.explanation.redacted(mayListTasks: mayList) { task in
                    guard let token else { return true }
                    return task.type != WorkflowDraft.taskType && token.allowsAccess(toQueue: task.queue)
                        && token.allowsAccess(toTaskType: task.type)
                }
            }
            return jsonResponse(TaskExplanationDocument(diagnosis))
        } catch {
            switch error {
            case .archived, .expired:
                let detail = "The task has finished. See /api/tasks/\(id) for its final state."
                return jsonResponse(TaskExplanationDocument(id, Explanation(reason: .ended, detail: detail)))
            case .unknown: throw taskNotFoundProblem(for: id)
            // Respond with success, because an unreachable owner node is a valid explanation of why the task is not
            // running.
            case .unavailable(let reason), .unconfirmed(let reason):
                let detail = "The task's state is unknown: \(reason)."
                return jsonResponse(TaskExplanationDocument(id, Explanation(reason: .ownerUnreachable, detail: detail)))
            }
        }
    }
}
