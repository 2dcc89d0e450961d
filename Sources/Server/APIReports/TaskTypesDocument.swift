import ApusPrimitives
public import ApusService
public import ApusViews

/// The response body of `GET /api/task-types`. The CLI decodes it as `TaskTypeStatsDocument`.
public struct TaskTypesDocument: ResponseDocument {
    struct Entry: ResponseDocument {
        @Field("name") var name: String
        @Field("nodes", "Nodes that have their own handler for this type.") var nodes: [String]
        @Field("workers_since", "When a worker last served this type, to the nearest hour. Null if no worker has.")
        var lastServedAt: Timestamp?
        @Field("declared_at", "When a client declared this type. Null once a worker has served it.")
        var declaredAt: Timestamp?
        @Field("settings") var settings: TypeSettingsDocument
        @Field("breakers", "The nodes whose circuit breaker for this type is open or half-open.")
        var breakers: [Breaker]
        @Field("running", "Attempts currently running on nodes and workers.") var running: UInt64
        @Field("recent", "Statistics for the last minute. Null if there was no activity.")
        var recent: TaskTypeStatsDocument.Recent?

        init() {}

        init(_ type: TaskTypeReport) {
            name = type.name
            nodes = type.nodes.map(\.rawValue)
            lastServedAt = type.lastServedAt
            declaredAt = type.declaredAt
            settings = TypeSettingsDocument(type.settings)
            breakers = type.breakers.map { Breaker(node: $0.node, until: $0.until) }
            running = type.stats?.running ?? 0
            recent = type.stats.map(TaskTypeStatsDocument.Recent.init)
        }
    }

    struct Breaker: ResponseDocument {
        @Field("node") var node: String
        @Field("state", schema: Schemas.stringEnum(["open", "half_open"])) var state: String
        @Field("until") var until: Timestamp?

        init() {}

        init(node: NodeName, until: Timestamp?) {
            self.node = node.rawValue
            state = until == nil ? "half_open" : "open"
            self.until = until
        }
    }

    @Field("task_types") var types: [Entry]

    public init() {}

    public init(_ types: [TaskTypeReport]) { self.types = types.map(Entry.init) }
}

/// The settings of a task type, as returned by `PATCH /api/task-types/{type}`.
public struct TypeSettingsDocument: ResponseDocument {
    struct Breaker: ResponseDocument {
        @Field("failures") var failures: UInt32
        @Field("rest", "Seconds that the circuit breaker stays open.") var cooldownSeconds: Double

        init() {}

        init(_ breaker: TypeSettings.Breaker) {
            failures = breaker.failures
            cooldownSeconds = Double(breaker.cooldown) / 1000
        }
    }

    // `endpointDescription` and `concurrencyDescription` are shared with the schema of the `PATCH` request body.
    package static let endpointDescription =
        "If set, nodes run tasks of this type by sending them to this URL in a POST request."
    package static let concurrencyDescription =
        "Maximum number of running tasks of this type. The limit is not cluster-wide: each node applies it to the tasks that it owns."

    @Field("endpoint", Self.endpointDescription) var endpoint: String?
    @Field("concurrency_per_node", Self.concurrencyDescription) var concurrency: UInt32?
    @Field("breaker") var breaker: Breaker?

    public static var schema: JSONValue { Schemas.reference(toSchema: "TaskTypeSettings") }

    public init() {}

    public init(_ settings: TypeSettings) {
        endpoint = settings.endpoint
        concurrency = settings.concurrency
        breaker = settings.breaker.map(Breaker.init)
    }
}
