import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger

/// A workflow's own record is `blocked` for as long as it runs.
private let workflowStatuses: KeyValuePairs<String, TaskStatus> = [
    "running": .blocked, "completed": .completed, "failed": .failed, "cancelled": .cancelled,
]

extension Operation.Parameter {
    static let workflowFilters: [Self] = [
        .query(
            "status", Schemas.array(Schemas.words(workflowStatuses.map(\.key))),
            "Any of these. running: all that have not ended."),
        .query(
            "text", ["type": "string", "maxLength": .integer(Int64(Limits.errorFilterBytes))],
            "A part of its name, id, error or idempotency key, in either case."),
        .query("messages", Schemas.boolean, "true: only messages of topics; false: none of them. Without it, both."),
        .query("created_after", Schemas.time, "Accepted then or later."),
        .query("created_before", Schemas.time, "Accepted earlier."),
    ]
}

extension API {
    /// It has no budget: a workflow that runs is found behind any number of newer tasks.
    func workflowQuery(_ request: APIRequest) throws(Problem) -> TaskQuery {
        let parameters = try request.query(Operation.Parameter.workflowFilters.map(\.name) + ["limit", "cursor"])
        var query = TaskQuery()
        query.isOfWorkflows = true
        for name in parameters["status"]?.split(separator: ",", omittingEmptySubsequences: false) ?? [] {
            guard let status = workflowStatuses.first(where: { $0.key == name })?.value else {
                let names = workflowStatuses.map(\.key).joined(separator: ", ")
                throw Problem.invalid("?status", "must be some of \(names), got \(quoted(name))")
            }
            query.statuses.insert(status)
        }
        if let text = parameters["text"], !text.isEmpty {
            guard text.utf8.count <= Limits.errorFilterBytes else {
                throw Problem.invalid("?text", "must be at most \(Limits.errorFilterBytes) bytes")
            }
            query.text = text
        }
        if let word = parameters["messages"] {
            guard let isOfMessages = Bool(word) else {
                throw Problem.invalid("?messages", "must be true or false, got \(quoted(word))")
            }
            query.isOfMessages = isOfMessages
        }
        try readPage(parameters, into: &query)
        try readTimes(parameters, into: &query)
        return query
    }
}
