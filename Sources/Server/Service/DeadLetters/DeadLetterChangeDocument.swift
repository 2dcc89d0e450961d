public import ApusPrimitives

/// The response body of `POST /api/dead-letters/retry` and `POST /api/dead-letters/purge`.
public struct DeadLetterChangeDocument: ResponseDocument {
    @Field("action", schema: Schemas.stringEnum(["retried", "purged"])) public var action: String
    @Field("dry_run", "Whether the dead letters were only counted.", whenNil: .olderNode) public var isDryRun: Bool?
    @Field("count") public var count: Int
    @Field(
        "left",
        "Matching dead letters that were not processed because the cluster lacks capacity or time ran out. Repeat the request."
    )
    public var left: Int
    @Field(
        "rejected",
        "Matching dead letters whose state does not allow the action. A request for one of them would return 409.",
        whenNil: .olderNode)
    public var rejected: Int?
    @Field(
        "missing",
        "Nodes that did not respond or whose tasks moved during the request. If not empty, repeat the request.")
    public var missing: [String]
    @Field(
        "skipped", "Entries of `ids` that are not dead letters, cannot be changed, or are currently unreachable.",
        whenNil: .olderNode)
    public var skipped: [TaskID]?
    @Field(
        "id",
        "The retry ID, for GET /api/dead-letters/retries/{retry}. Null for a purge, or if the retry cannot be tracked.",
        schema: Schemas.retryID)
    public var id: String?

    public init() {}

    public init(
        isPurge: Bool, isDryRun: Bool = false, count: Int = 0, left: Int = 0, rejected: Int = 0,
        missing: [NodeName] = []
    ) {
        action = isPurge ? "purged" : "retried"
        self.isDryRun = isDryRun
        self.count = count
        self.left = left
        self.rejected = rejected
        self.missing = missing.map(\.rawValue)
        skipped = []
    }
}
