import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWebServer
import HTTPTypes

/// The routes that retry workflows and list a task's dependencies.
enum WorkflowRetryRoutes {
    static let all: [Route] = [
        Route(
            method: .post, path: "/api/workflows/{id}/retry", scope: .submit,
            operation: Operation(
                id: "retryWorkflow",
                summary: "Retry a workflow. Steps that did not complete or were compensated run again.",
                parameters: [.workflow], body: "WorkflowRetry", isBodyOptional: true,
                responses: [.init(status: 202, description: "The workflow has resumed.", schema: "WorkflowState")],
                problems: [
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput, .notFound, .wrongState,
                    .alreadyFinished, .resultExpired, .full, .unavailable, .unconfirmed,
                ]),
            handler: { try await $0.handleRetryWorkflow($1) }),
        Route(
            method: .get, path: "/api/tasks/{id}/parents", scope: .task, patternCheck: .task,
            operation: Operation(
                id: "getParents", summary: "List the results and errors of a task's dependencies.",
                parameters: [.id, .query("cursor", Schemas.uuid, "The `next_cursor` of the previous page.")],
                responses: [.init(status: 200, description: "A page of dependencies.", schema: "ParentPage")],
                problems: [.notFound, .resultExpired, .invalidInput, .unavailable]),
            handler: { try await $0.handleListParents($1) }),
    ]
}

extension Schemas {
    private static let taskRetry: JSONValue = [
        "type": "object", "additionalProperties": false,
        "properties": ["payload": described([:], "A new payload that replaces the original one.")],
    ]

    static let retrySchemas: [String: JSONValue] = [
        "TaskRetry": taskRetry,
        "WorkflowRetry": [
            "type": "object", "additionalProperties": false,
            "properties": [
                "tasks": [
                    "type": ["object", "null"], "additionalProperties": taskRetry,
                    "maxProperties": .integer(Int64(Limits.newPayloads)),
                    "description": "New payloads for failed steps, keyed by step ref.",
                ]
            ],
        ],
        "ParentPage": parentPage,
    ]
}

extension API {
    /// Handles `POST /api/workflows/{id}/retry`.
    func handleRetryWorkflow(_ request: APIRequest) async throws -> Response {
        let id = try taskID(from: request)
        _ = try request.parseQuery(allowing: [])
        let payloads = try RetryRequestParser.parseStepPayloads(of: request)
        let gone = Problem(
            .resultExpired,
            "workflow \(id) has finished, and some of its steps are no longer stored; submit it "
                + "again, and set \"on_task_failure\": \"pause\" to keep a workflow available for retry", id: id)
        let outcome = try await mapLookupErrors(forWorkflow: id, ifNoLongerStored: gone) {
            // Verify that `id` is a workflow. The lookup throws for an ordinary task, which this route must not retry.
            _ = try await service.workflows.workflow(id)
            return try await service.tasks.applyChange(.retryWithPayloads(payloads), to: id)
        }
        if case .rejected(let decision, let root) = outcome {
            throw workflowRetryProblem(for: decision, rootTask: root, workflowID: id, problemIfExpired: gone)
        }
        // Dropped: the lookup error. The retry succeeded, and the response below reports that to the client.
        guard let workflow = try? await service.workflows.workflow(id) else {
            throw Problem(.unconfirmed, "workflow \(id) has resumed, but its current state is unavailable", id: id)
        }
        return jsonResponse(
            WorkflowDocument(workflow), status: .accepted, reservingBytes: 512 + 512 * workflow.tasks.count)
    }

    private func workflowRetryProblem(
        for decision: TaskChangeDecision, rootTask root: TaskSnapshot?, workflowID id: TaskID, problemIfExpired: Problem
    ) -> Problem {
        switch decision {
        case .completed, .ended:
            Problem(
                .alreadyFinished,
                "workflow \(id) cannot be retried (status \(root?.status.name ?? "unknown")); submit it again", id: id)
        case .notEnded:
            Problem(
                .wrongState,
                "workflow \(id) has no failed step or is still running compensations; retry after it has finished",
                id: id
            )
        case .notRetryable where root.map({ $0.run > Limits.workflowRetries }) ?? false:
            Problem(
                .wrongState,
                "workflow \(id) has reached the limit of \(Limits.workflowRetries) retries; submit it again",
                id: id)
        case .notRetryable: problemIfExpired
        case .noSuchFailedStep:
            Problem.invalid(at: "/tasks", "must list only failed steps of this workflow")
        case .full:
            Problem(
                .full, "the node that owns workflow \(id) has no capacity for more unfinished tasks; try again later",
                headers: [.retryAfter: "1"])
        default: Problem.unavailable("workflow \(id) is changing state; try again")
        }
    }

    /// Handles `GET /api/tasks/{id}/parents`.
    func handleListParents(_ request: APIRequest) async throws -> Response {
        let id = try taskID(from: request)
        var query = TaskQuery()
        try readPagination(try request.parseQuery(allowing: ["cursor"]), into: &query)
        let gone = Problem(
            .resultExpired,
            "the dependencies of task \(id) are no longer stored, because the task or its workflow has finished", id: id
        )
        let page = try await mapLookupErrors(forTask: id, ifNoLongerStored: gone) {
            try await service.workflows.parents(of: id, after: query.before)
        }
        return jsonResponse(
            ParentPageDocument(page), reservingBytes: page.parents.reduce(64) { $0 + 128 + ($1.outcome?.cost ?? 0) })
    }
}
