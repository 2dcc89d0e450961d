import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWebServer
import HTTPTypes

extension Route {
    static let queues: [Route] = [
        Route(
            method: .get, path: "/api/queues", aliases: ["/queues"], scope: .watch,
            operation: Operation(
                id: "listQueues", summary: "List all queues that have tasks or settings, with cluster-wide statistics.",
                responses: [.init(status: 200, description: "The queues.", schema: "Queues")]),
            handler: { try await $0.handleListQueues($1) }),
        Route(
            method: .get, path: "/api/queues/{queue}", aliases: ["/queues/{queue}"], scope: .watch,
            operation: Operation(
                id: "getQueue", summary: "Get a queue's cluster-wide statistics and settings.", parameters: [.queue],
                responses: [.init(status: 200, description: "The queue.", schema: "Queue")], problems: [.notFound]),
            handler: { try await $0.handleGetQueue($1) }),
        Route(
            method: .patch, path: "/api/queues/{queue}", aliases: ["/queues/{queue}"], scope: .admin,
            operation: Operation(
                id: "changeQueue",
                summary:
                    "Change a queue's settings for the whole cluster. Omitted fields are unchanged, and null resets a field.",
                parameters: [.queue], body: "QueueChange",
                responses: [
                    .init(
                        status: 200,
                        description:
                            "The new settings are in effect on every node. The response normally arrives within milliseconds, or within 16 seconds if a node is unreachable.",
                        schema: "QueueSettings")
                ],
                problems: [
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput, .tooManyQueues,
                    .unavailable,
                ]),
            handler: { try await $0.handleChangeQueue($1) }),
    ]
}

extension Operation.Parameter {
    fileprivate static let queue = Self(
        name: "queue", location: "path", schema: ["type": "string"], description: "The queue name.")
}

extension API {
    /// Handles `GET /api/queues`.
    func handleListQueues(_ request: APIRequest) async throws -> Response {
        jsonResponse(QueuesDocument(await service.monitoring.queueSummaries()))
    }

    /// Handles `GET /api/queues/{queue}`.
    func handleGetQueue(_ request: APIRequest) async throws -> Response {
        guard let queue = await service.monitoring.queueSummaries().first(where: { $0.name == request.pathParameter })
        else {
            throw Problem(
                .notFound,
                "queue \(quoted(request.pathParameter)) not found; a queue exists once it has tasks or settings")
        }
        return jsonResponse(QueueDocument(queue))
    }

    /// Handles `PATCH /api/queues/{queue}`.
    func handleChangeQueue(_ request: APIRequest) async throws -> Response {
        let name = request.pathParameter
        _ = try request.parseQuery(allowing: [])
        _ = try BodyFormat.validate(request.headers, allowsNDJSON: false)
        guard NodeName.isValid(name) else {
            throw Problem.invalid("queue", "\(nameRule), got \(quoted(name))")
        }
        let fields = try QueueChangeParser.parse(request.body)
        let settings = try await changeSettings(.queue(name, fields))
        return jsonResponse(QueueSettingsDocument(settings.queue(name)))
    }
}

extension Schemas {
    static let queueSchemas: [String: JSONValue] = [
        "Queue": queue, "Queues": queues, "QueueChange": queueChange, "QueueSettings": object(queueSettings),
    ]

    static let retry: JSONValue = [
        "type": ["object", "null"], "additionalProperties": false,
        "properties": [
            "backoff": described(
                nullable(stringEnum(RetryPolicy.Backoff.allCases.map(\.name))),
                "How the delay grows. `exponential` (default) doubles it, `linear` adds `base`, `fixed` always waits `base`, and `none` retries immediately."
            ),
            "base": seconds(
                "Delay before the first retry, in seconds. Defaults to 1.", upTo: APILimits.retryDelaySeconds),
            "max": seconds(
                "Maximum delay between retries, in seconds. Defaults to 3600.", upTo: APILimits.retryDelaySeconds),
            "jitter": [
                "type": ["number", "null"], "minimum": 0, "maximum": 1,
                "description": "The fraction by which each delay varies at random. Defaults to 0.2.",
            ],
        ],
    ]

    private static func boundedInteger(_ range: ClosedRange<Int>, _ description: String) -> JSONValue {
        [
            "type": ["integer", "null"], "minimum": .integer(Int64(range.lowerBound)),
            "maximum": .integer(Int64(range.upperBound)), "description": .string(description),
        ]
    }

    static let queueChange: JSONValue = [
        "type": "object", "additionalProperties": false, "minProperties": 1,
        "description": "Omitted fields are unchanged, and null resets a field.",
        "properties": [
            "paused": described(nullable(boolean), "If true, no task in the queue starts. Running tasks continue."),
            "max_length": boundedInteger(
                0...Int(UInt32.max),
                "Maximum number of unfinished tasks, divided evenly among the nodes. Further submissions are rejected."),
            "max_bytes": boundedInteger(
                0...Int(Limits.queueBytes),
                "Approximate size limit for unfinished tasks, divided evenly among the nodes. At least one task is always accepted."
            ),
            "max_retries": boundedInteger(0...Limits.retries, "Default for tasks that do not set `max_retries`."),
            "retry": described(retry, "Default for tasks that do not set `retry`."),
            "timeout": seconds("Default for tasks that do not set `timeout`, in seconds.", upTo: Limits.timeoutSeconds),
            "weight": boundedInteger(
                1...Int(Limits.queueWeight),
                "The queue's share of task starts, relative to other queues with ready tasks of the same priority."),
            "rate_limit": [
                "type": ["number", "null"], "minimum": .number(0.001),
                "maximum": .integer(Int64(Limits.queueRate / 1000)),
                "description":
                    "Maximum task starts per second across the cluster. Up to a tenth of this number can start in one burst.",
            ],
            "concurrency": boundedInteger(1...Int(UInt32.max), "Maximum number of running tasks across the cluster."),
        ],
    ]

    static let durationStats = object([
        "p50": nullable(number), "p95": nullable(number), "p99": nullable(number), "mean": nullable(number),
    ])

    static let queues = object([
        "queues": array(reference("Queue")),
        "aging_seconds": described(number, "A waiting task gains one priority level each time this many seconds pass."),
        "overtaken_at_most_seconds": described(
            number,
            "Starvation limit: a task that arrives more than this many seconds after a waiting task cannot start ahead of it."
        ),
    ])

    static let queueSettings: [String: JSONValue] = [
        "paused": boolean, "max_length": nullable(count), "max_bytes": nullable(count),
        "max_retries": nullable(count),
        "retry": nullable(object(["backoff": string, "base": number, "max": number, "jitter": number])),
        "timeout": nullable(number), "weight": count, "rate_limit": nullable(number), "concurrency": nullable(count),
    ]

    static let queue = object(
        [
            "name": string,
            "depth": object(Dictionary(uniqueKeysWithValues: TaskStatus.allCases.map { ($0.name, count) })),
            "oldest_age_seconds": nullable(number), "settings": reference("QueueSettings"),
            "recent": described(
                object([
                    "seconds": described(number, "Length of the measurement window, in seconds."),
                    "arrival_rate": described(number, "Tasks submitted per second."), "completion_rate": number,
                    "wait": described(durationStats, "Seconds that tasks waited for their first attempt."),
                    "run": described(durationStats, "Run time of completed and failed attempts, in seconds."),
                ]), "Statistics for the last minute. Durations are accurate to 6.3%."),
            "waiting": described(
                nullable(waitReasons), "Waiting tasks, counted by reason. Null if a node runs an older version."),
            "held_task_types": described(
                array(string),
                "Task types in this queue that are blocked by an open circuit breaker. See /api/task-types."),
            "missing": missing,
        ])
}
