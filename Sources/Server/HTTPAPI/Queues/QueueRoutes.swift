import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusViews
import ApusWebServer
import HTTPTypes

/// The routes that read queues and change their settings.
enum QueueRoutes {
    static let all: [Route] = [
        Route(
            method: .get, path: "/api/queues", aliases: ["/queues"], scope: .watch,
            operation: Operation(
                id: "listQueues", summary: "List all queues that have tasks or settings, with cluster-wide statistics.",
                parameters: [overviewParameter],
                responses: [.init(status: 200, description: "The queues.", schema: "Queues")],
                problems: [.invalidInput]),
            handler: { try await $0.handleListQueues($1) }),
        Route(
            method: .get, path: "/api/queues/{queue}", aliases: ["/queues/{queue}"], scope: .watch,
            operation: Operation(
                id: "getQueue", summary: "Get a queue's cluster-wide statistics and settings.",
                parameters: [queueParameter],
                responses: [.init(status: 200, description: "The queue.", schema: "Queue")],
                problems: [.notFound, .unavailable]),
            handler: { try await $0.handleGetQueue($1) }),
        Route(
            method: .patch, path: "/api/queues/{queue}", aliases: ["/queues/{queue}"], scope: .admin,
            operation: Operation(
                id: "changeQueue",
                summary:
                    "Change a queue's settings for the whole cluster. Omitted fields are unchanged, and null resets a field.",
                parameters: [queueParameter], body: "QueueChange",
                responses: [
                    .init(
                        status: 200,
                        description:
                            "The new settings are in effect on every node. The response normally arrives within milliseconds, or within 16 seconds if a node is unreachable.",
                        schema: "QueueSettings")
                ],
                problems: [
                    .malformedJSON, .contentTooLarge, .unsupportedMediaType, .invalidInput, .tooManyQueues, .wrongState,
                    .unavailable,
                ]),
            handler: { try await $0.handleChangeQueue($1) }),
        Route(
            method: .post, path: "/api/queues/{queue}/redrive", scope: .admin,
            operation: Operation(
                id: "redriveQueue",
                summary: "Move the messages of an SQS dead-letter queue back to the queues that they came from.",
                parameters: [queueParameter],
                responses: [.init(status: 202, description: "The move has started.", schema: "MessageMove")],
                problems: [
                    .invalidInput, .wrongState, .unavailable, .unconfirmed, .diskFull, .keyPending,
                ]),
            handler: { try await $0.handleRedriveQueue($1) }),
    ]

    private static let queueParameter = Operation.Parameter(
        name: "queue", location: "path", schema: ["type": "string"], description: "The queue name.")
    private static let overviewParameter = Operation.Parameter.query(
        "overview", ["type": "boolean"],
        "List only the queues that `apus status` needs: the paused and the unpaused queue with the longest wait, the "
            + "first two queues by name, and the first two for each wait reason.")
}

extension API {
    /// Handles `GET /api/queues`.
    func handleListQueues(_ request: APIRequest) async throws -> Response {
        // Released versions ignore unknown parameters on this route, so the empty prefix allows them all.
        let overviewText = try request.parseQuery(allowing: ["overview"], orPrefix: "")["overview"] ?? "false"
        guard let isOverview = Bool(overviewText) else {
            throw Problem.invalid(at: "?overview", "must be true or false, got \(quoted(overviewText))")
        }
        let queues = await service.monitoring.queueSummaries()
        return jsonResponse(
            QueuesDocument((isOverview ? queues.overview : queues).map(QueueDocument.init(withSQSAttributes:))))
    }

    /// Handles `GET /api/queues/{queue}`.
    func handleGetQueue(_ request: APIRequest) async throws -> Response {
        guard let queue = await service.monitoring.queueSummaries().first(where: { $0.name == request.pathParameter })
        else {
            try await currentSettings()
            throw Problem(
                .notFound,
                "queue \(quoted(request.pathParameter)) not found; a queue exists once it has tasks or settings")
        }
        return jsonResponse(QueueDocument(withSQSAttributes: queue))
    }

    /// Handles `PATCH /api/queues/{queue}`.
    func handleChangeQueue(_ request: APIRequest) async throws -> Response {
        let name = request.pathParameter
        _ = try request.parseQuery(allowing: [])
        _ = try BodyFormat.validate(request.headers, allowsNDJSON: false)
        guard NodeName.isValid(name) else {
            throw Problem.invalid(at: "queue", "\(nameRule), got \(quoted(name))")
        }
        let fields = try QueueChangeParser.parse(request.body)
        let settings = try await changeSettings(.queue(name, fields))
        return jsonResponse(QueueSettingsDocument(settings.queueSettings(named: name)))
    }
}

extension Schemas {
    static let queueSchemas: [String: JSONValue] = [
        "Queue": QueueDocument.objectSchema, "Queues": QueuesDocument.objectSchema, "QueueChange": queueChange,
        "QueueSettings": QueueSettingsDocument.objectSchema,
        "MessageMove": object(["id": described(uuid, "The task that moves the messages.")]),
    ]

    static let retry: JSONValue = [
        "type": ["object", "null"], "additionalProperties": false,
        "properties": [
            "backoff": described(
                nullable(stringEnum(RetryPolicy.Backoff.allCases.map(\.name))),
                "How the delay grows. `exponential` (default) doubles it, `linear` adds `base`, `fixed` always waits `base`, and `none` retries immediately."
            ),
            "base": secondsSchema(
                description: "Delay before the first retry, in seconds. Defaults to 1.",
                maxSeconds: APILimits.retryDelaySeconds),
            "max": secondsSchema(
                description: "Maximum delay between retries, in seconds. Defaults to 3600.",
                maxSeconds: APILimits.retryDelaySeconds),
            "jitter": [
                "type": ["number", "null"], "minimum": 0, "maximum": 1,
                "description": "The fraction by which each delay varies at random. Defaults to 0.2.",
            ],
        ],
    ]

    private static func integerSchema(in range: ClosedRange<Int>, description: String) -> JSONValue {
        [
            "type": ["integer", "null"], "minimum": .integer(Int64(range.lowerBound)),
            "maximum": .integer(Int64(range.upperBound)), "description": .string(description),
        ]
    }

    private static let rateLimit: JSONValue = [
        "type": ["number", "null"], "minimum": .number(0.001), "maximum": .integer(Int64(Limits.queueRate / 1000)),
    ]

    static let queueChange: JSONValue = [
        "type": "object", "additionalProperties": false, "minProperties": 1,
        "description": "Omitted fields are unchanged, and null resets a field.",
        "properties": [
            "paused": described(nullable(boolean), "If true, no task in the queue starts. Running tasks continue."),
            "max_length": integerSchema(
                in: 0...Int(UInt32.max),
                description:
                    "Maximum number of unfinished tasks, divided evenly among the nodes. Further submissions are rejected."
            ),
            "max_bytes": integerSchema(
                in: 0...Int(Limits.queueBytes),
                description:
                    "Approximate size limit for unfinished tasks, divided evenly among the nodes. At least one task is always accepted."
            ),
            "max_retries": integerSchema(
                in: 0...Limits.retries, description: "Default for tasks that do not set `max_retries`."),
            "retry": described(retry, "Default for tasks that do not set `retry`."),
            "timeout": secondsSchema(
                description: "Default for tasks that do not set `timeout`, in seconds.",
                maxSeconds: Limits.timeoutSeconds),
            "weight": integerSchema(
                in: 1...Int(Limits.queueWeight),
                description:
                    "The queue's share of task starts, relative to other queues with ready tasks of the same priority."),
            "rate_limit": described(
                rateLimit,
                "Maximum task starts per second across the cluster. Up to a tenth of this number can start in one burst."
            ),
            "concurrency": integerSchema(
                in: 1...Int(UInt32.max), description: "Maximum number of running tasks across the cluster."),
            "per_key": [
                "type": ["object", "null"], "additionalProperties": false, "minProperties": 1,
                "description": "Limits for each `fairness_key`.",
                "properties": [
                    "concurrency": integerSchema(
                        in: 1...Int(UInt32.max), description: "Maximum number of running tasks per key."),
                    "rate_limit": described(rateLimit, "Maximum task starts per second and key."),
                ],
            ],
        ],
    ]
}
