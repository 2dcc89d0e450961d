import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWebServer

/// Maps each workflow status of the API to the status of the workflow's root task, the task that represents the whole
/// workflow. The root task is `blocked` until the workflow finishes.
private let workflowStatuses: KeyValuePairs<String, TaskStatus> = [
    "running": .blocked, "paused": .blocked, "completed": .completed, "failed": .failed, "cancelled": .cancelled,
]

extension Operation.Parameter {
    static let workflowFilters: [Self] =
        [
            .query(
                "status", Schemas.array(Schemas.stringEnum(workflowStatuses.map(\.key))),
                "Only workflows with one of these comma-separated statuses. `running` matches every unfinished workflow."
            ),
            .query(
                "text", ["type": "string", "maxLength": .integer(Int64(Limits.errorFilterBytes))],
                "Only workflows whose name, ID, error or idempotency key contains this string (case-insensitive)."),
            .query(
                "messages", Schemas.boolean,
                "If true, list only pub/sub messages. If false, exclude them. By default, list both."),
        ] + submissionTimeParameters(describing: "workflows")
}

extension API {
    /// Handles `GET /api/workflows`.
    func handleListWorkflows(_ request: APIRequest) async throws -> Response {
        let parameters = try request.parseQuery(
            allowing: Operation.Parameter.workflowFilters.map(\.name) + ["limit", "cursor"])
        let query = try parseWorkflowQuery(parameters)
        let statuses = parameters["status"]?.split(separator: ",") ?? []
        let document: WorkflowListDocument
        if statuses.contains("paused"), !statuses.contains("running") {
            document = await pausedOrFinishedWorkflows(matching: query)
        } else {
            let page = await service.tasks.tasks(matching: query)
            document = WorkflowListDocument(
                page, progressByID: await service.workflows.workflowProgress(of: page.tasks))
        }
        return jsonResponse(document, reservingBytes: 256 + 512 * document.workflows.count)
    }

    /// Lists the paused and finished workflows that match `query`. This node does the filtering, because "paused" is
    /// derived from step counts and is not a stored status that a query could match.
    private func pausedOrFinishedWorkflows(matching query: TaskQuery) async -> WorkflowListDocument {
        /// Bound: at most one entry per workflow that this request scans.
        var progressByID: [TaskID: WorkflowProgress] = [:]
        var unresponsiveOwners: [NodeName] = []
        var found = await fetchFilteredPage(of: query) { roots in
            let candidates = roots.filter { $0.status.isFinal || $0.spec.plan?.pausesOnFailure == true }
            let reported = await service.workflows.workflowProgress(of: candidates)
            progressByID.merge(reported) { $1 }
            unresponsiveOwners += candidates.filter { !$0.status.isFinal && reported[$0.id] == nil }.compactMap(\.owner)
            return candidates.filter {
                $0.status.isFinal || $0.unfinishedWorkflowStatus(stepCounts: reported[$0.id]?.steps) == "paused"
            }
        }
        found.missing = Set(found.missing + unresponsiveOwners).indexSorted()
        return WorkflowListDocument(found, progressByID: progressByID)
    }

    /// Builds the query for a workflow list. The query has no scan limit, so that a running workflow is found however
    /// many newer tasks exist.
    private func parseWorkflowQuery(_ parameters: [String: String]) throws(Problem) -> TaskQuery {
        var query = TaskQuery()
        query.listsWorkflows = true
        for name in parameters["status"]?.split(separator: ",", omittingEmptySubsequences: false) ?? [] {
            guard let status = workflowStatuses.first(where: { $0.key == name })?.value else {
                let names = workflowStatuses.map(\.key).joined(separator: ", ")
                throw Problem.invalid(at: "?status", "must be one or more of \(names), got \(quoted(name))")
            }
            query.statuses.insert(status)
        }
        if let text = parameters["text"], !text.isEmpty {
            guard text.utf8.count <= Limits.errorFilterBytes else {
                throw Problem.invalid(at: "?text", "must be at most \(Limits.errorFilterBytes) bytes")
            }
            query.text = text
        }
        if let flagText = parameters["messages"] {
            guard let isOfMessages = Bool(flagText) else {
                throw Problem.invalid(at: "?messages", "must be true or false, got \(quoted(flagText))")
            }
            query.listsMessages = isOfMessages
        }
        try readPagination(parameters, into: &query)
        try readSubmissionTimeRange(parameters, into: &query)
        return query
    }
}
