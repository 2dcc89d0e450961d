import ApusHistory
import ApusPrimitives
public import ApusService
import ApusTaskLedger

/// The response body of `GET /api/archive` and of its deprecated alias `GET /api/tasks/ended`.
public struct ArchivePageDocument: ResponseDocument {
    struct Failure: ResponseDocument {
        @Field("type") var type: String
        @Field("cause") var cause: String
    }

    struct Task: ResponseDocument {
        @Field("id") var id: TaskID
        @Field("task_type") var taskType: String
        @Field("queue") var queue: String
        @Field("status", whenNil: .olderNode, schema: Schemas.finalStatus) var status: String?
        @Field("workflow") var workflow: TaskID?
        @Field("metadata") var metadata: [String: String]
        @Field("idempotency_key") var idempotencyKey: String?
        @Field("ordering_key") var orderingKey: String?
        @Field("submitted_by") var submittedBy: String?
        @Field("error") var error: Failure?
        @Field("worker") var worker: String?
        @Field("created_at") var createdAt: Timestamp
        @Field("started_at") var startedAt: Timestamp?
        @Field("finished_at") var finishedAt: Timestamp
    }

    @Field("tasks") var tasks: [Task]
    @Field(
        "next_cursor",
        "The cursor for the next page, or null on the last page. It can be set even if this page is not full.")
    var next: String?
    @Field(
        "searched_until",
        "The search covered all tasks that finished after this time. Null if it covered the whole archive.")
    var searchedUntil: Timestamp?
    @Field("known_since", "When the oldest task in the archive finished.") var knownSince: Timestamp?
    @Field("missing", schema: Schemas.missing) var missing: [String]

    public init() {}

    public init(_ report: ArchiveReport) {
        let page = report.page
        tasks = page.tasks.map(Task.init)
        (next, searchedUntil, knownSince) = (page.next?.description, page.next?.finishedAt, page.knownSince)
        missing = report.missing.map(\.rawValue)
    }
}

extension ArchivePageDocument.Task {
    fileprivate init(_ task: ArchiveEntry) {
        func nilIfEmpty(_ text: String) -> String? { text.isEmpty ? nil : text }
        (id, taskType, queue, workflow) = (task.key.id, task.taskType, task.queue, task.workflow)
        status = TaskStatus(rawValue: task.status)?.name
        metadata = Dictionary(task.metadata.map { ($0.key, $0.value) }) { first, _ in first }
        (idempotencyKey, orderingKey) = (nilIfEmpty(task.idempotencyKey), nilIfEmpty(task.orderingKey))
        (submittedBy, worker) = (nilIfEmpty(task.submittedBy), nilIfEmpty(task.worker))
        (createdAt, startedAt, finishedAt) = (task.key.id.createdAt, task.startedAt, task.key.finishedAt)
        guard !task.errorType.isEmpty else { return }
        var failure = ArchivePageDocument.Failure()
        (failure.type, failure.cause) = (task.errorType, task.cause)
        error = failure
    }
}
