public import ApusPrimitives
public import ApusService
import ApusTaskLedger

/// The response body of `GET /api/workflows`: one page of workflows, newest first.
public struct WorkflowListDocument: ResponseDocument {
    public struct Item: ResponseDocument {
        @Field("id") public var id: TaskID
        @Field("name") public var name: String?
        @Field(
            "status", schema: Schemas.stringEnum(["running", "paused", "failing", "completed", "failed", "cancelled"]))
        public var status: String
        @Field("node") public var node: String?
        @Field("created_at") public var createdAt: Timestamp
        @Field("finished_at") public var finishedAt: Timestamp?
        @Field("steps", "Step counts. Null if the node that owns the workflow did not report them.")
        public var steps: WorkflowDocument.Progress?
        @Field("held_by", WorkflowBlockerDocument.summary) public var heldBy: WorkflowBlockerDocument?

        public init() {}

        fileprivate init(_ root: TaskSnapshot, progress: WorkflowProgress?) {
            id = root.id
            name = root.spec.metadata.first { $0.key == WorkflowDraft.nameLabel }?.value
            status = root.status.isFinal ? root.status.name : root.unfinishedWorkflowStatus(stepCounts: progress?.steps)
            (node, createdAt, finishedAt) = (root.owner?.rawValue, root.createdAt, root.finishedAt)
            steps = progress.map { WorkflowDocument.Progress($0.steps) }
            heldBy = progress?.blockers.first.map(WorkflowBlockerDocument.init)
        }
    }

    @Field("workflows") public var workflows: [Item]
    @Field("next_cursor") public var next: TaskID?
    @Field("missing", "Nodes that did not respond. Their workflows are not listed.") public var missing: [String]

    public init() {}

    public init(_ page: TaskPage, progressByID: [TaskID: WorkflowProgress]) {
        workflows = page.tasks.map { Item($0, progress: progressByID[$0.id]) }
        next = page.next
        missing = page.missing.map(\.rawValue)
    }
}
