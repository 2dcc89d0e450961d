import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWebServer
import Foundation
import HTTPTypes

/// The routes that submit, read, extend and cancel workflows.
enum WorkflowRoutes {
    static let all: [Route] = [
        Route(
            method: .post, path: "/api/workflows", scope: .submit,
            operation: Operation(
                id: "submitWorkflow", summary: "Submit a workflow. Either all of its tasks are accepted or none.",
                parameters: [.idempotencyKey, .traceParent, .declared, .callerLease], body: "Workflow",
                responses: [
                    .init(
                        status: 202, description: "The workflow was accepted. The Location header has its URL.",
                        schema: "AcceptedWorkflow"),
                    .init(
                        status: 200,
                        description:
                            "The request is identical to an earlier one with the same idempotency key (Idempotent-Replayed: true).",
                        schema: "WorkflowState"),
                ],
                problems: [
                    .malformedJSON, .malformedHeader, .contentTooLarge, .unsupportedMediaType, .invalidInput,
                    .unavailable, .unconfirmed, .diskFull, .keyConflict, .keyPending, .resultExpired, .tooManyTaskTypes,
                ]),
            handler: { try await $0.handleSubmitWorkflow($1) }),
        Route(
            method: .get, path: "/api/workflows", scope: .read,
            operation: Operation(
                id: "listWorkflows", summary: "List workflows across the cluster, newest first.",
                parameters: Operation.Parameter.workflowFilters
                    + Operation.Parameter.paginationParameters(forListOf: "Workflows"),
                responses: [.init(status: 200, description: "A page of workflows.", schema: "WorkflowList")],
                problems: [.invalidInput]),
            handler: { try await $0.handleListWorkflows($1) }),
        Route(
            method: .get, path: "/api/workflows/{id}", scope: .task,
            operation: Operation(
                id: "getWorkflow", summary: "Get a workflow, with its dependencies and the state of each task.",
                parameters: [.workflow],
                responses: [.init(status: 200, description: "The workflow.", schema: "WorkflowState")],
                problems: [.notFound, .resultExpired, .invalidInput, .unavailable]),
            handler: { try await $0.handleGetWorkflow($1) }),
        Route(
            method: .get, path: "/api/workflows/{id}/graph", scope: .task,
            operation: Operation(
                id: "getWorkflowGraph",
                summary:
                    "Get a condensed graph of a workflow, with similar tasks combined, and the task that blocks it.",
                parameters: [.workflow],
                responses: [.init(status: 200, description: "The graph.", schema: "WorkflowGraph")],
                problems: [.notFound, .resultExpired, .invalidInput, .unavailable]),
            handler: { try await $0.handleGetWorkflowGraph($1) }),
        Route(
            method: .post, path: "/api/workflows/{id}/tasks", scope: .submit,
            operation: Operation(
                id: "extendWorkflow",
                summary:
                    "Add tasks to an unfinished workflow, all or none. Tasks whose refs already exist are skipped.",
                parameters: [.workflow, .traceParent, .declared, .callerLease], body: "MoreTasks",
                responses: [
                    .init(
                        status: 202,
                        description: "The refs and IDs of the added tasks and of all steps outside groups.",
                        schema: "ExtendedWorkflow")
                ],
                problems: [
                    .malformedJSON, .malformedHeader, .contentTooLarge, .unsupportedMediaType, .invalidInput, .notFound,
                    .wrongState, .alreadyFinished, .unavailable, .unconfirmed, .diskFull, .tooManyTaskTypes,
                ]),
            handler: { try await $0.handleExtendWorkflow($1) }),
        Route(
            method: .delete, path: "/api/workflows/{id}", scope: .submit,
            operation: Operation(
                id: "cancelWorkflow",
                summary:
                    "Cancel a workflow. Waiting steps are cancelled, running steps continue, and completed steps are compensated.",
                parameters: [.workflow],
                responses: [.init(status: 202, description: "Cancellation was requested.", schema: "WorkflowState")],
                problems: [.notFound, .alreadyFinished, .invalidInput, .unavailable, .unconfirmed]),
            handler: { try await $0.handleCancelWorkflow($1) }),
    ]
}

extension Operation.Parameter {
    static let workflow = Self(
        name: "id", location: "path", schema: ["type": "string", "format": "uuid"], description: "The workflow ID.")
}

extension API {
    /// Handles `POST /api/workflows`.
    func handleSubmitWorkflow(_ request: APIRequest) async throws -> Response {
        _ = try request.parseQuery(allowing: [])
        let key = try idempotencyKey(from: request)
        _ = try BodyFormat.validate(request.headers, allowsNDJSON: false)
        var parser = try WorkflowParser(
            request.body, now: clock(), idempotencyKey: key, settings: service.settings.lastSeen, isExtension: false)
        var draft: WorkflowDraft
        do throws(Problem) { draft = try parser.validatedDraft(requestBody: request.body, existingStepIDs: [:]) } catch
        {
            // The same request may have been valid earlier, for example before a step's `expires_at`.
            guard
                let id = await service.submission.workflow(acceptedWith: parser.idempotency(requestBody: request.body))
            else {
                throw error
            }
            return try await replayedSubmissionResponse(forWorkflow: id)
        }
        if isInSaga { for position in draft.steps.indices { draft.steps[position].spec.saga = .outerWorkflow } }
        TraceParent(of: request.headers)?.addToMetadata(of: &draft)
        caller?.applyIdentity(to: &draft)
        try await registerDeclaredTaskTypes(in: request)
        switch await service.submission.submit(draft) {
        case .accepted(let accepted):
            guard let document = AcceptedWorkflowDocument(accepted, of: draft) else {
                throw Problem(
                    .internalError,
                    "an internal error occurred, and the workflow may have been accepted; check the workflow list before resubmitting"
                )
            }
            return jsonResponse(
                document, status: .accepted, headers: [.location: "/api/workflows/\(document.id)"],
                reservingBytes: 256 + 128 * draft.steps.count)
        case .repeated(let id): return try await replayedSubmissionResponse(forWorkflow: id)
        case .rejected(.unknownParents(let positions), let step):
            let shift = step.map { draft.steps[$0].parents.count } ?? 0
            throw Problem(
                .invalidInput, "a step depends on tasks that do not exist; nothing was accepted",
                errors: positions.map { position in
                    ProblemDocument.Item(
                        pointer: "/tasks/\(step ?? 0)/depends_on/\(position + shift)",
                        detail: "must be a step of this workflow or the ID of an existing task")
                })
        case .rejected(.unconfirmed(let id), _):
            throw Problem(
                .unconfirmed,
                "the workflow's owner did not respond in time, so the workflow may "
                    + "have been accepted; check /api/workflows/\(id) before resubmitting",
                id: id,
                headers: [.location: "/api/workflows/\(id)"])
        case .rejected(let rejection, _): throw submissionProblem(for: rejection, taskType: "")
        case .unknownTaskTypes(let types, let nearest):
            throw unknownTypesProblem(types, suggestedType: nearest)
        }
    }

    /// Returns the response to a repeated submission, whose idempotency key already created the workflow `id`.
    private func replayedSubmissionResponse(forWorkflow id: TaskID) async throws -> Response {
        let headers: HTTPFields = [.location: "/api/workflows/\(id)", .idempotentReplayed: "true"]
        do {
            let workflow = try await service.workflows.workflow(id)
            return jsonResponse(
                WorkflowDocument(workflow), headers: headers, reservingBytes: 512 + 512 * workflow.tasks.count)
        } catch .archived(let document) {
            return try archivedDocumentResponse(document, taskID: id, headers: headers)
        } catch .expired {
            throw Problem(
                .resultExpired,
                "this request was already accepted as workflow \(id), which has finished and is no longer stored",
                id: id)
        } catch {
            throw Problem(
                .unavailable,
                "this request was already accepted as workflow \(id), whose state is currently unavailable; try again",
                id: id,
                headers: [.location: "/api/workflows/\(id)", .retryAfter: "1"])
        }
    }

    /// Handles `POST /api/workflows/{id}/tasks`. Steps whose refs already exist are listed in the response but not
    /// added again.
    func handleExtendWorkflow(_ request: APIRequest) async throws -> Response {
        let id = try taskID(from: request)
        _ = try request.parseQuery(allowing: [])
        _ = try BodyFormat.validate(request.headers, allowsNDJSON: false)
        let gone = Problem(.alreadyFinished, "cannot add tasks to workflow \(id), because it has finished", id: id)
        var parser = try WorkflowParser(
            request.body, now: clock(), settings: service.settings.lastSeen, isExtension: true)
        let known = try await mapLookupErrors(forWorkflow: id, ifNoLongerStored: gone) {
            try await service.workflows.stepIDsByRef(includingRefs: parser.refs, inWorkflow: id)
        }
        var draft = try parser.validatedDraft(requestBody: request.body, existingStepIDs: known)
        draft.isLastPart = parser.isLast
        if let adder = parser.addedBy {
            try await requireTask(adder, isStepOf: id)
            for position in draft.steps.indices { draft.steps[position].spec.addedBy = adder }
        }
        TraceParent(of: request.headers)?.addToMetadata(of: &draft)
        caller?.applyIdentity(to: &draft)
        try await registerDeclaredTaskTypes(in: request)
        let finishingProblem = Problem(
            .wrongState, "cannot add tasks to workflow \(id), because it is finishing or has finished", id: id)
        var all = known
        // Call the node that owns the workflow even if all submitted steps already exist. Only that node's response
        // confirms that the existing steps are committed.
        switch try await mapLookupErrors(
            forWorkflow: id, ifNoLongerStored: gone, { try await service.workflows.extendWorkflow(id, with: draft) })
        {
        case .accepted(let ids): for (step, task) in zip(draft.steps, ids) { all[step.ref] = task }
        case .rejected(.unknownParents, _):
            throw Problem.invalid(at: "/tasks", "must depend only on tasks that exist; nothing was added")
        case .rejected(let rejection, _): throw submissionProblem(for: rejection, taskType: "")
        case .unknownTaskTypes(let types, let nearest): throw unknownTypesProblem(types, suggestedType: nearest)
        case .closed: throw finishingProblem
        case .refConflict:
            throw Problem(.wrongState, "a concurrent request added a step with one of these refs; try again", id: id)
        case .tooLarge: throw Problem.invalid(at: "/tasks", "\(WorkflowDraft.sizeLimitMessage); nothing was added")
        case .cycle: throw Problem.invalid(at: "/tasks", "\(WorkflowDraft.cycleMessage); nothing was added")
        }
        return jsonResponse(
            ExtendedWorkflowDocument(id: id, refs: all), status: .accepted, reservingBytes: 128 * (all.count + 1))
    }

    private func requireTask(_ step: TaskID, isStepOf workflow: TaskID) async throws(Problem) {
        switch await service.tasks.task(step, wait: nil) {
        case .found(let task) where task.spec.workflow?.workflow == workflow && task.spec.workflow?.isStep == true:
            break
        case .unavailable(let reason): throw .unavailable(reason)
        case .found, .archived, .unknown, .expired:
            throw .invalid(at: "/added_by", "must be a step of this workflow, got \(step)")
        }
    }

    private func unknownTypesProblem(_ types: [String], suggestedType nearest: String?) -> Problem {
        Problem(
            .unknownTaskType,
            Problem.unknownTypesMessage(types, suggestedType: nearest),
            errors: [ProblemDocument.Item(pointer: "/tasks", detail: "names an unknown task type")])
    }

    /// Handles `GET /api/workflows/{id}`.
    func handleGetWorkflow(_ request: APIRequest) async throws -> Response {
        let id = try taskID(from: request)
        _ = try request.parseQuery(allowing: [])
        let gone = Problem(
            .resultExpired, "workflow \(id) has finished and is no longer stored, because its result_ttl has passed",
            id: id)
        return try await mapLookupErrors(forWorkflow: id, ifNoLongerStored: gone) {
            do {
                let workflow = try await service.workflows.workflow(id)
                return jsonResponse(WorkflowDocument(workflow), reservingBytes: 512 + 512 * workflow.tasks.count)
            } catch TaskLookupError.archived(let document) {
                return try archivedDocumentResponse(document, taskID: id, headers: [:])
            }
        }
    }

    /// Handles `GET /api/workflows/{id}/graph`.
    func handleGetWorkflowGraph(_ request: APIRequest) async throws -> Response {
        let id = try taskID(from: request)
        _ = try request.parseQuery(allowing: [])
        let gone = Problem(
            .resultExpired, "workflow \(id) has finished and is no longer stored, because its result_ttl has passed",
            id: id)
        let graph = try await mapLookupErrors(forWorkflow: id, ifNoLongerStored: gone) {
            do {
                let workflow = try await service.workflows.workflow(id)
                let blocker = await service.workflows.workflowProgress(of: [workflow.root])[id]?.blockers.first
                return WorkflowGraphDocument(WorkflowDocument(workflow), blocker: blocker)
            } catch TaskLookupError.archived(let document) {
                // Dropped: the decoding error. The client gets an error that reports the record as corrupt.
                guard let workflow = try? JSONDecoder().decode(WorkflowDocument.self, from: Data(document)) else {
                    throw Problem(.internalError, "the record of workflow \(id) in Redis is corrupt", id: id)
                }
                return WorkflowGraphDocument(workflow, blocker: nil)
            }
        }
        return jsonResponse(graph, reservingBytes: 512 + 512 * graph.boxes.count)
    }

    /// Handles `DELETE /api/workflows/{id}`.
    func handleCancelWorkflow(_ request: APIRequest) async throws -> Response {
        let id = try taskID(from: request)
        _ = try request.parseQuery(allowing: [])
        let ended = Problem(.alreadyFinished, "workflow \(id) has already finished and cannot be cancelled", id: id)
        try await mapLookupErrors(forWorkflow: id, ifNoLongerStored: ended) {
            // Verify that `id` is a workflow. The lookup throws for an ordinary task, which this route must not cancel.
            _ = try await service.workflows.workflow(id)
            if case .finished = try await service.tasks.cancel(id) { throw ended }
        }
        // Dropped: the lookup error. Cancellation was requested, and the response below reports that to the client.
        guard let workflow = try? await service.workflows.workflow(id) else {
            throw Problem(
                .unconfirmed, "cancellation of workflow \(id) was requested, but its current state is unavailable",
                id: id)
        }
        return jsonResponse(
            WorkflowDocument(workflow), status: .accepted, reservingBytes: 512 + 512 * workflow.tasks.count)
    }

    func mapLookupErrors<Value>(
        forWorkflow id: TaskID, ifNoLongerStored: Problem, _ operation: () async throws -> Value
    ) async throws -> Value {
        let unknown = Problem(.notFound, "workflow \(id) not found", id: id)
        return try await mapLookupErrors(forTask: id, ifUnknown: unknown, ifNoLongerStored: ifNoLongerStored, operation)
    }
}
