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
                id: "submitWorkflow", summary: "Submits tasks that depend on each other: all are accepted, or none.",
                parameters: [.idempotencyKey, .traceParent, .declared], body: "Workflow",
                answers: [
                    .init(
                        status: 202, description: "Accepted; Location tells where it is.", schema: "AcceptedWorkflow"),
                    .init(
                        status: 200,
                        description:
                            "It was accepted before, for the same bytes under the same idempotency key "
                            + "(Idempotent-Replayed: true).", schema: "WorkflowState"),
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
                id: "listWorkflows", summary: "Workflows of the whole cluster, newest first.",
                parameters: Operation.Parameter.workflowFilters + Operation.Parameter.page(of: "Workflows"),
                answers: [.init(status: 200, description: "A page.", schema: "WorkflowList")],
                problems: [.invalidInput]),
            handler: { try await $0.workflows($1) }),
        Route(
            method: .get, path: "/api/workflows/{id}", scope: .task,
            operation: Operation(
                id: "getWorkflow", summary: "The graph of a workflow, with the state of every task.",
                parameters: [.workflow],
                answers: [.init(status: 200, description: "The workflow.", schema: "WorkflowState")],
                problems: [.notFound, .resultExpired, .invalidInput, .unavailable]),
            handler: { try await $0.workflow($1) }),
        Route(
            method: .get, path: "/api/workflows/{id}/graph", scope: .task,
            operation: Operation(
                id: "getWorkflowGraph", summary: "A workflow in boxes of like tasks, and what holds it up.",
                parameters: [.workflow],
                answers: [.init(status: 200, description: "Its boxes.", schema: "WorkflowGraph")],
                problems: [.notFound, .resultExpired, .invalidInput, .unavailable]),
            handler: { try await $0.workflowGraph($1) }),
        Route(
            method: .post, path: "/api/workflows/{id}/tasks", scope: .submit,
            operation: Operation(
                id: "extendWorkflow",
                summary:
                    "Adds tasks to a workflow that is not over: all of them, or none. Refs that it has are not added again.",
                parameters: [.workflow, .traceParent, .declared], body: "MoreTasks",
                answers: [
                    .init(
                        status: 202, description: "These tasks, and all outside of groups, by ref.",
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
                summary: "Cancels what has not begun. What runs goes on; what has completed is compensated.",
                parameters: [.workflow],
                answers: [.init(status: 202, description: "It was asked to end.", schema: "WorkflowState")],
                problems: [.notFound, .alreadyFinished, .invalidInput, .unavailable]),
            handler: { try await $0.cancelWorkflow($1) }),
    ]
}

extension Operation.Parameter {
    static let workflow = Self(
        name: "id", place: "path", schema: ["type": "string", "format": "uuid"], description: "The id of a workflow.")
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
                throw Problem(.internalError, "some tasks of the workflow got no answer")
            }
            return json(
                document, status: .accepted, headers: [.location: "/api/workflows/\(document.id)"],
                reserving: 256 + 128 * draft.steps.count)
        case .repeated(let id): return try await repeated(id)
        case .refused(.unknownParents(let positions), let step):
            let shift = step.map { draft.steps[$0].parents.count } ?? 0
            throw Problem(
                .invalidInput, "a task depends on tasks that do not exist; nothing was accepted",
                errors: positions.map { position in
                    ProblemDocument.Item(
                        pointer: "/tasks/\(step ?? 0)/depends_on/\(position + shift)",
                        detail: "neither a task of this workflow nor one that exists")
                })
        case .refused(.unconfirmed(let id), _):
            throw Problem(
                .unconfirmed,
                "the node that decides did not answer in time; ask for /api/workflows/\(id) before trying again",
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
                .resultExpired, "this request was accepted before as workflow \(id), whose result_ttl is over", id: id)
        } catch {
            throw Problem(
                .unavailable,
                "this request was accepted before as workflow \(id), of which nothing can be told now", id: id,
                headers: [.location: "/api/workflows/\(id)", .retryAfter: "1"])
        }
    }

    /// `POST /api/workflows/{id}/tasks`: tasks that it has already, by their refs, are answered and not added again.
    func extendWorkflow(_ request: APIRequest) async throws -> Response {
        let id = try taskID(request)
        _ = try request.query([])
        _ = try BodyFormat.of(request.headers, allowsLines: false)
        let gone = Problem(.alreadyFinished, "workflow \(id) has ended: it takes no more tasks", id: id)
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
        let over = Problem(.wrongState, "workflow \(id) is about to end, or has ended: it takes no more tasks", id: id)
        var all = known
        // Also if none is new: what is there may not be committed, and is once this is answered.
        switch try await ask(aboutWorkflow: id, gone: gone, { try await service.extend(id, with: draft) }) {
        case .accepted(let ids): for (step, task) in zip(draft.steps, ids) { all[step.ref] = task }
        case .refused(.unknownParents, _):
            throw Problem.invalid("/tasks", "a task depends on tasks that do not exist; nothing was added")
        case .refused(let refusal, _): throw problem(of: refusal, taskType: "")
        case .unknownTaskTypes(let types, let nearest): throw unknownTypes(types, nearest)
        case .over: throw over
        case .taken:
            throw Problem(.wrongState, "another task was given one of these refs just now: try again", id: id)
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
            throw .invalid("/added_by", "\(step) is not a step of this workflow")
        }
    }

    private func unknownTypes(_ types: [String], _ nearest: String?) -> Problem {
        Problem(
            .unknownTaskType,
            Problem.unknownTypes(types, nearest: nearest),
            errors: [ProblemDocument.Item(pointer: "/tasks", detail: "unknown task types")])
    }

    /// `GET /api/workflows/{id}`
    func workflow(_ request: APIRequest) async throws -> Response {
        let id = try taskID(request)
        _ = try request.query([])
        let gone = Problem(.resultExpired, "workflow \(id) ended, and its result_ttl is over", id: id)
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
        let gone = Problem(.resultExpired, "workflow \(id) ended, and its result_ttl is over", id: id)
        let graph = try await ask(aboutWorkflow: id, gone: gone) {
            do {
                let workflow = try await service.workflow(id)
                let hold = await service.standings(of: [workflow.root])[id]?.holds.first
                return WorkflowGraphDocument(WorkflowDocument(workflow), hold: hold)
            } catch Untold.archived(let document) {
                // Dropped: the client is told, and `GET /api/workflows/{id}` shows what the registry has.
                guard let workflow = try? JSONDecoder().decode(WorkflowDocument.self, from: Data(document)) else {
                    throw Problem(.internalError, "the registry's document of workflow \(id) is damaged", id: id)
                }
                return WorkflowGraphDocument(workflow, hold: nil)
            }
        }
        return json(graph, reserving: 512 + 512 * graph.boxes.count)
    }

    /// `GET /api/workflows`
    func workflows(_ request: APIRequest) async throws -> Response {
        let page = await service.tasks(try workflowQuery(request))
        let standings = await service.standings(of: page.tasks)
        return json(WorkflowListDocument(page, standings: standings), reserving: 256 + 512 * page.tasks.count)
    }

    /// `DELETE /api/workflows/{id}`
    func cancelWorkflow(_ request: APIRequest) async throws -> Response {
        let id = try taskID(request)
        _ = try request.query([])
        let ended = Problem(.alreadyFinished, "workflow \(id) has ended: nothing is left to cancel", id: id)
        try await ask(aboutWorkflow: id, gone: ended) {
            // A task that is no workflow must not be cancelled here.
            _ = try await service.workflow(id)
            if case .finished = try await service.cancel(id) { throw ended }
        }
        // Dropped: that it is cancelled matters more to the client than why the rest cannot be told.
        guard let workflow = try? await service.workflow(id) else {
            throw Problem.unavailable("workflow \(id) is cancelled; what is left of it cannot be told now")
        }
        return json(WorkflowDocument(workflow), status: .accepted, reserving: 512 + 512 * workflow.tasks.count)
    }

    func ask<Value>(
        aboutWorkflow id: TaskID, gone: Problem, _ question: () async throws -> Value
    ) async throws -> Value {
        let unknown = Problem(.notFound, "there is no workflow \(id)", id: id)
        return try await ask(about: id, unknown: unknown, gone: gone, question)
    }
}
