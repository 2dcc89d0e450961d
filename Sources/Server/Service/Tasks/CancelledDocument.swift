public import ApusPrimitives

/// The response body of `DELETE /api/tasks`.
public struct CancelledDocument: ResponseDocument {
    @Field("dry_run", "Whether the tasks were only counted, not cancelled.") public var isDryRun: Bool
    @Field("cancelled", "Waiting tasks that were cancelled.") public var cancelled: Int
    @Field("stopping", "Running tasks that were asked to stop.") public var stopping: Int
    @Field(
        "next_cursor",
        "Set if older tasks may also match; repeat the request with it as `cursor`. Null if all tasks were checked.")
    public var nextCursor: TaskID?
    @Field(
        "missing",
        "Nodes that did not respond, or whose tasks changed owners during the request. Repeat the request to cover their tasks."
    )
    public var missing: [String]

    public init() {}

    public init(isDryRun: Bool, cancelled: Int, stopping: Int, nextCursor: TaskID?, missing: [NodeName]) {
        self.isDryRun = isDryRun
        self.cancelled = cancelled
        self.stopping = stopping
        self.nextCursor = nextCursor
        self.missing = missing.map(\.rawValue)
    }

    /// Combines this response with `nextPage`, the response to the follow-up request. Returns a copy of `nextPage` in
    /// which the task counts of both responses are summed and their missing nodes are merged.
    public func adding(_ nextPage: CancelledDocument) -> CancelledDocument {
        var sum = nextPage
        sum.cancelled += cancelled
        sum.stopping += stopping
        sum.missing = Set(missing).union(nextPage.missing).indexSorted()
        return sum
    }
}
