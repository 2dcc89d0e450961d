import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWebServer
import Foundation
import HTTPTypes

extension Route {
    static let workflows: [Route] = [
        Route(
            method: .post, path: "/api/workflows", scope: .submit,
            operation: Operation(
                id: "submitWorkflow", summary: "Submit a workflow. Either all of its tasks are accepted or none.",
                parameters: [.idempotencyKey, .traceParent, .declared], body: "Workflow",
                answers: [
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
                    .olderMember,
                ]),
            handler: { try await $0.submitWorkflow($1) }),
        Route(
            method: .get, path: "/api/workflows", scope: .read,
            operation: Operation(
                id: "listWorkflows", summary: "List workflows across the cluster, newest first.",
                parameters: Operation.Parameter.workflowFilters + Operation.Parameter.page(of: "Workflows"),
                answers: [.init(status: 200, description: "A page of workflows.", schema: "WorkflowList")],
                problems: [.invalidInput]),
            handler: { try await $0.workflows($1) }),
        Route(
            method: .get, path: "/api/workflows/{id}", scope: .task,
            operation: Operation(
                id: "getWorkflow", summary: "Get a workflow, with its dependencies and the state of each task.",
                parameters: [.workflow],
                answers: [.init(status: 200, description: "The workflow.", schema: "WorkflowState")],
                problems: [.notFound, .resultExpired, .invalidInput, .unavailable]),
            handler: { try await $0.workflow($1) }),
        Route(
            method: .get, path: "/api/workflows/{id}/graph", scope: .task,
            operation: Operation(
                id: "getWorkflowGraph",
                summary:
                    "Get a condensed graph of a workflow, with similar tasks combined, and the task that blocks it.",
                parameters: [.workflow],
                answers: [.init(status: 200, description: "The graph.", schema: "WorkflowGraph")],
                problems: [.notFound, .resultExpired, .invalidInput, .unavailable]),
            handler: { try await $0.workflowGraph($1) }),
        Route(
            method: .post, path: "/api/workflows/{id}/tasks", scope: .submit,
            operation: Operation(
                id: "extendWorkflow",
                summary:
                    "Add tasks to an unfinished workflow, all or none. Tasks whose refs already exist are skipped.",
                parameters: [.workflow, .traceParent, .declared], body: "MoreTasks",
                answers: [
                    .init(
                        status: 202,
                        description: "The refs and IDs of the added tasks and of all steps outside groups.",
                        schema: "ExtendedWorkflow")
                ],
                problems: [
                    .malformedJSON, .malformedHeader, .contentTooLarge, .unsupportedMediaType, .invalidInput, .notFound,
                    .wrongState, .alreadyFinished, .unavailable, .unconfirmed, .diskFull, .tooManyTaskTypes,
                    .olderMember,
                ]),
            handler: { try await $0.extendWorkflow($1) }),
        Route(
            method: .delete, path: "/api/workflows/{id}", scope: .submit,
            operation: Operation(
                id: "cancelWorkflow",
                summary:
                    "Cancel a workflow. Waiting steps are cancelled, running steps continue, and completed steps are compensated.",
                parameters: [.workflow],
                answers: [.init(status: 202, description: "Cancellation was requested.", schema: "WorkflowState")],
                problems: [.notFound, .alreadyFinished, .invalidInput, .unavailable]),
            handler: { try await $0.cancelWorkflow($1) }),
    ]
}

extension Operation.Parameter {
    static let workflow = Self(
        name: "id", place: "path", schema: ["type": "string", "format": "uuid"], description: "The workflow ID.")
}

extension API {
    /// `POST /api/workflows`
    func submitWorkflow(_ request: APIRequest) async throws -> Response {
        _ = try request.query([])
        let key = try idempotencyKey(request)
        _ = try BodyFormat.of(request.headers, allowsLines: false)
        var draft = try WorkflowParser.parse(request.body, now: clock(), key: key, settings: service.settings)
        if isInSaga { for position in draft.steps.indices { draft.steps[position].spec.saga = .outerWorkflow } }
        TraceParent(of: request.headers)?.mark(&draft)
        caller?.mark(&draft)
        try await declareTypes(of: request)
        switch await service.submit(draft) {
        case .accepted(let accepted):
            guard let document = AcceptedWorkflowDocument(accepted, of: draft) else {
                throw Problem(
                    .internalError,
                    "an internal error occurred, and the workflow may have been accepted; check the workflow list before resubmitting"
                )
            }
            return json(
                document, status: .accepted, headers: [.location: "/api/workflows/\(document.id)"],
                reserving: 256 + 128 * draft.steps.count)
        case .repeated(let id): return try await repeated(id)
        case .refused(.unknownParents(let positions), let step):
            let shift = step.map { draft.steps[$0].parents.count } ?? 0
            throw Problem(
                .invalidInput, "a step depends on tasks that do not exist; nothing was accepted",
                errors: positions.map { position in
                    ProblemDocument.Item(
                        pointer: "/tasks/\(step ?? 0)/depends_on/\(position + shift)",
                        detail: "must be a step of this workflow or the ID of an existing task")
                })
        case .refused(.unconfirmed(let id), _):
            throw Problem(
                .unconfirmed,
                "the workflow's owner did not respond in time, so the workflow may "
                    + "have been accepted; check /api/workflows/\(id) before resubmitting",
                id: id,
                headers: [.location: "/api/workflows/\(id)"])
        case .refused(let refusal, _): throw problem(of: refusal, taskType: "")
        case .unknownTaskTypes(let types, let nearest):
            throw unknownTypes(types, nearest)
        }
    }

    /// The workflow that was accepted for the same request before.
    private func repeated(_ id: TaskID) async throws -> Response {
        let headers: HTTPFields = [.location: "/api/workflows/\(id)", .idempotentReplayed: "true"]
        do {
            let workflow = try await service.workflow(id)
            return json(WorkflowDocument(workflow), headers: headers, reserving: 512 + 512 * workflow.tasks.count)
        } catch .archived(let document) {
            return try archived(document, id, headers)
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

    /// `POST /api/workflows/{id}/tasks`: tasks that it has already, by their refs, are answered and not added again.
    func extendWorkflow(_ request: APIRequest) async throws -> Response {
        let id = try taskID(request)
        _ = try request.query([])
        _ = try BodyFormat.of(request.headers, allowsLines: false)
        let gone = Problem(.alreadyFinished, "cannot add tasks to workflow \(id), because it has finished", id: id)
        var parser = try WorkflowParser(request.body, now: clock(), settings: service.settings, isExtension: true)
        let known = try await ask(aboutWorkflow: id, gone: gone) { try await service.steps(parser.refs, of: id) }
        var draft = try parser.finish(request.body, known: known)
        draft.isLastPart = parser.isLast
        if let adder = parser.addedBy {
            try await requireStep(adder, of: id)
            for position in draft.steps.indices { draft.steps[position].spec.addedBy = adder }
        }
        TraceParent(of: request.headers)?.mark(&draft)
        caller?.mark(&draft)
        try await declareTypes(of: request)
        let over = Problem(
            .wrongState, "cannot add tasks to workflow \(id), because it is finishing or has finished", id: id)
        var all = known
        // Also if none is new: what is there may not be committed, and is once this is answered.
        switch try await ask(aboutWorkflow: id, gone: gone, { try await service.extend(id, with: draft) }) {
        case .accepted(let ids): for (step, task) in zip(draft.steps, ids) { all[step.ref] = task }
        case .refused(.unknownParents, _):
            throw Problem.invalid("/tasks", "must depend only on tasks that exist; nothing was added")
        case .refused(let refusal, _): throw problem(of: refusal, taskType: "")
        case .unknownTaskTypes(let types, let nearest): throw unknownTypes(types, nearest)
        case .over: throw over
        case .taken:
            throw Problem(.wrongState, "a concurrent request added a step with one of these refs; try again", id: id)
        case .tooLarge: throw Problem.invalid("/tasks", "\(WorkflowDraft.sizeRule); nothing was added")
        }
        // An owner of Apus 1.2 leaves the step `(more)` open, and may have cancelled it since.
        if parser.isLast, let gate = known[TaskSpec.gateRef] {
            let outcome = try await ask(aboutWorkflow: id, gone: gone) {
                do {
                    return try await service.answer(gate, with: .value(Array("null".utf8)))
                } catch Untold.expired {
                    return .ended(.completed, isRecorded: false)
                }
            }
            guard case .ended(.completed, _) = outcome else { throw over }
        }
        return json(ExtendedWorkflowDocument(id: id, refs: all), status: .accepted, reserving: 128 * (all.count + 1))
    }

    private func requireStep(_ step: TaskID, of workflow: TaskID) async throws(Problem) {
        switch await service.task(step, wait: nil) {
        case .found(let task) where task.spec.workflow?.workflow == workflow && task.spec.workflow?.isStep == true:
            break
        case .unavailable(let reason): throw .unavailable(reason)
        case .found, .archived, .unknown, .expired:
            throw .invalid("/added_by", "must be a step of this workflow, got \(step)")
        }
    }

    private func unknownTypes(_ types: [String], _ nearest: String?) -> Problem {
        Problem(
            .unknownTaskType,
            Problem.unknownTypes(types, nearest: nearest),
            errors: [ProblemDocument.Item(pointer: "/tasks", detail: "names an unknown task type")])
    }

    /// `GET /api/workflows/{id}`
    func workflow(_ request: APIRequest) async throws -> Response {
        let id = try taskID(request)
        _ = try request.query([])
        let gone = Problem(
            .resultExpired, "workflow \(id) has finished and is no longer stored, because its result_ttl has passed",
            id: id)
        return try await ask(aboutWorkflow: id, gone: gone) {
            do {
                let workflow = try await service.workflow(id)
                return json(WorkflowDocument(workflow), reserving: 512 + 512 * workflow.tasks.count)
            } catch Untold.archived(let document) {
                return try archived(document, id, [:])
            }
        }
    }

    /// `GET /api/workflows/{id}/graph`
    func workflowGraph(_ request: APIRequest) async throws -> Response {
        let id = try taskID(request)
        _ = try request.query([])
        let gone = Problem(
            .resultExpired, "workflow \(id) has finished and is no longer stored, because its result_ttl has passed",
            id: id)
        let graph = try await ask(aboutWorkflow: id, gone: gone) {
            do {
                let workflow = try await service.workflow(id)
                let hold = await service.standings(of: [workflow.root])[id]?.holds.first
                return WorkflowGraphDocument(WorkflowDocument(workflow), hold: hold)
            } catch Untold.archived(let document) {
                // Dropped: the client is told, and `GET /api/workflows/{id}` shows what the registry has.
                guard let workflow = try? JSONDecoder().decode(WorkflowDocument.self, from: Data(document)) else {
                    throw Problem(.internalError, "the record of workflow \(id) in Redis is corrupt", id: id)
                }
                return WorkflowGraphDocument(workflow, hold: nil)
            }
        }
        return json(graph, reserving: 512 + 512 * graph.boxes.count)
    }

    /// `DELETE /api/workflows/{id}`
    func cancelWorkflow(_ request: APIRequest) async throws -> Response {
        let id = try taskID(request)
        _ = try request.query([])
        let ended = Problem(.alreadyFinished, "workflow \(id) has already finished and cannot be cancelled", id: id)
        try await ask(aboutWorkflow: id, gone: ended) {
            // A task that is no workflow must not be cancelled here.
            _ = try await service.workflow(id)
            if case .finished = try await service.cancel(id) { throw ended }
        }
        // Dropped: that it is cancelled matters more to the client than why the rest cannot be told.
        guard let workflow = try? await service.workflow(id) else {
            throw Problem.unavailable(
                "cancellation of workflow \(id) was requested, but its current state is unavailable")
        }
        return json(WorkflowDocument(workflow), status: .accepted, reserving: 512 + 512 * workflow.tasks.count)
    }

    func ask<Value>(
        aboutWorkflow id: TaskID, gone: Problem, _ question: () async throws -> Value
    ) async throws -> Value {
        let unknown = Problem(.notFound, "workflow \(id) not found", id: id)
        return try await ask(about: id, unknown: unknown, gone: gone, question)
    }
}
