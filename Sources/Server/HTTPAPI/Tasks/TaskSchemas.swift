import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger

extension Schemas {
    static let taskSchemas: [String: JSONValue] = [
        "Submission": submission(),
        "Batch": ["type": "array", "maxItems": .integer(Int64(Limits.batchTasks)), "items": reference("Submission")],
        "Accepted": accepted, "Submitted": ["anyOf": [reference("Accepted"), reference("Task")]],
        "BatchResult": batchResult, "Task": task, "TaskSummary": taskSummary, "TaskList": taskList, "Change": change,
        "Events": events, "Why": explanation, "Cancelled": cancelled,
    ]

    /// Returns the schema of a submission, limited to the fields that `context` allows. A nil context means a
    /// standalone task.
    static func submission(in context: TaskField.Context? = nil, with members: [String: JSONValue] = [:]) -> JSONValue {
        var properties: [String: JSONValue] = [:]
        for field in TaskField.allCases where context.map(field.isAllowed) ?? true {
            properties[field.rawValue] = requestSchema(for: field)
            for name in field.names.dropFirst() {
                properties[name] = described(requestSchema(for: field), "Alias of `\(field.rawValue)`.")
            }
        }
        return [
            "type": "object", "additionalProperties": false,
            "oneOf": [["required": ["task_type"]], ["required": ["name"]], ["required": ["type"]]],
            "properties": .object(properties.merging(members) { $1 }),
        ]
    }

    private static let accepted = object(
        [
            "id": uuid, "status": status, "task_type": string, "queue": string, "priority": count,
            "node": described(string, "The node that owns the task."),
            "durability": object([
                "level": described(
                    stringEnum(["replicated", "degraded", "local"]),
                    "`replicated` if all replicas were written, `degraded` if fewer were, or `local` if the cluster is configured for one replica."
                ),
                "holders": described(array(string), "The nodes that store the task, starting with the owner."),
            ]), "created_at": time,
            "taken_in": described(
                boolean, "Present with `unique`: whether the submission was merged into an existing task."),
        ], optional: ["taken_in"])

    private static let batchResult = object([
        "accepted": count, "rejected": count,
        "durability": described(
            nullable(stringEnum(["replicated", "degraded", "local"])),
            "The lowest durability level among the accepted tasks."),
        "results": array([
            "oneOf": [object(["id": uuid]), object(["error": reference("Problem")])],
            "description": "One entry per task, in request order. Error pointers are relative to the task.",
        ]),
    ])

    static let retryPolicy = object(["backoff": string, "base": number, "max": number, "jitter": number])

    private static let taskProperties: [String: JSONValue] = echoedFields.merging([
        "id": uuid, "status": status, "node": described(nullable(string), "The node that owns the task."),
        "attempt": described(count, "The number of attempts started in the current run."),
        "run": described(count, "The run number, starting at 1. Each manual retry starts a new run."),
        "interruptions": described(
            count, "Attempts that were interrupted, for example because their node or worker died."),
        "created_at": time,
        "run_at": nullable(time), "started_at": nullable(time), "finished_at": nullable(time),
        "expires_at": nullable(time),
        "worker": described(nullable(string), "The worker or node that is running or ran the latest attempt."),
        "stolen_by": described(
            nullable(string), "The same as `worker` if the task ran outside the node that owns it; otherwise null."),
        "idempotency_key": nullable(string), "ordering_key": nullable(string),
        "schedule": described(nullable(string), "The schedule that created the task, if any."),
        "scheduled_for": described(nullable(time), "The scheduled time of the run that created the task."),
        "cancel_requested": boolean,
        "workflow": described(nullable(uuid), "The workflow that the task belongs to, if any."),
        "duplicates_discarded": described(
            count, "The number of duplicate results that were discarded because the task had already finished."),
        "error": nullable(failure),
        "progress": described(
            nullable(
                object([
                    "fraction": number, "note": nullable(string),
                    "at": described(time, "When the progress was reported."),
                ])), "Progress reported by the running attempt, or null if there is none."),
        "depends_on": array(uuid),
        "on_dependency_failure": nullable(stringEnum(TaskDependencies.FailurePolicy.allCases.map(\.name))),
        "parents": described(
            array(parent),
            "The state of each task in `depends_on`. `status` is null until the dependency finishes. A result that is too large "
                + "to pass on inline is omitted."),
        "callback": described(
            nullable(object(["url": string, "task_id": nullable(uuid), "status": nullable(status)])),
            "The webhook. `task_id` is the delivery task, which is created when this task finishes. `status` is the delivery "
                + "task's status; it is null in lists and after either task has been evicted."),
        "unique": object([
            "key": string, "on_repeat": string,
            "requests": described(count, "The number of submissions whose payloads were merged into the task."),
        ]),
        "awaited": described(
            array(parent),
            "The tasks and signals that this task has waited for. An entry's `status` is null until its task finishes or its signal is sent."
        ),
        "group": string, "after_group": string,
    ]) { $1 }

    private static let optionalTaskFields: Set<String> = ["unique", "awaited", "group", "after_group"]

    static let parent = object(
        [
            "id": uuid, "status": nullable(stringEnum(ParentOutcome.End.allCases.map(\.name))), "result_bytes": count,
            "result": [:], "error": nullable(failure), "signal": string, "ref": string,
        ], optional: ["result", "signal", "ref"])

    private static let anyJSON: JSONValue = [:]

    private static let taskSummary = object(
        taskProperties.merging([
            "waiting": described(nullable(waitReason), "Why the task is waiting, or null if it is not.")
        ]) { $1 },
        optional: optionalTaskFields)

    private static let task = object(
        taskProperties.merging([
            "payload": anyJSON,
            "checkpoint": described(anyJSON, "State that an attempt saved for the next attempt."),
            "result": described(
                anyJSON,
                "The task's result. If it is null while `result_bytes` is not, the nodes in `result_holders` are unreachable; if "
                    + "`result_holders` is empty, the result was lost with their disks."
            ),
            "result_bytes": nullable(count),
            "result_holders": described(
                array(string),
                "The nodes that store a large result. Empty if the result is stored with the task or was lost."),
        ]) { $1 }, optional: optionalTaskFields)

    private static let taskList = object([
        "tasks": array(reference("TaskSummary")), "next_cursor": nullable(uuid),
        "searched_until": described(
            nullable(uuid),
            "Set if the search reached its scan limit before the page was full. Pass it as `cursor` to continue."
        ),
        "missing": missing,
    ])

    static let change: JSONValue = [
        "type": "object", "additionalProperties": false, "minProperties": 1,
        "properties": [
            "priority": priority,
            "run_at": described(nullable(time), "The earliest start time, or null to start immediately."),
        ],
    ]

    static let events = object([
        "id": uuid, "status": status,
        "events": array(
            object([
                "at": time, "event": stringEnum(TaskTransition.Kind.allCases.map(\.rawValue)),
                "node": described(
                    nullable(string), "The node or worker involved, or null if the task's owner acted on its own."),
                "run": count,
                "attempt": nullable(count),
                "term": described(
                    nullable(count),
                    "The task's ownership epoch when the attempt was leased: a counter that increases when another node becomes the task's owner."
                ),
                "priority": described(nullable(count), "The new priority, for a `changed` event."),
                "counts": described(
                    nullable(boolean),
                    "Whether this interruption counts toward the limit at which a repeatedly interrupted task fails as `poison`."
                ),
                "error": nullable(failure),
            ])),
        "cut": described(
            count, "The number of older attempts, changes and runs that were dropped from the task's history."),
    ])

    private static let blocker = object(
        [
            "kind": stringEnum(Blocker.Kind.allCases.map(\.rawValue)),
            "id": described(uuid, "The blocking task, or the task that represents the signal."),
            "name": described(
                string,
                "The signal's name, the step's `ref`, or the limit: `rate_limit`, `concurrency`, `queue_paused`, `type_limit` or "
                    + "`breaker_open`."),
            "task_type": described(
                string,
                "The task type of the blocking task, or the task type that the limit applies to. An approval has the type `apus.wait`."
            ),
            "queue": described(string, "The queue of the task or limit."), "status": status, "error": failure,
            "run_at": described(time, "When the task is due, or when the circuit breaker allows a trial task."),
            "value": described(number, "The limit, in tasks per second, concurrent tasks or consecutive failures."),
        ], optional: ["id", "name", "task_type", "queue", "status", "error", "run_at", "value"])

    static let explanation = object([
        "id": uuid,
        "status": described(
            nullable(status),
            "The task's status. Null if the node that owns the task is unreachable or no longer stores it."),
        "node": nullable(string),
        "reason": stringEnum(Explanation.Reason.allCases.map(\.rawValue)),
        "detail": described(string, "A human-readable explanation. Its wording can change between releases."),
        "ahead": described(nullable(count), "The number of tasks that run before this one."),
        "until": described(nullable(time), "When the wait ends, if that is known."),
        "waits_for": described(array(uuid), "The unfinished tasks that this task depends on."),
        "waiting": described(
            nullable(waitReason),
            "Why the task is waiting, as reported in task lists and task counts. Null if the task is not waiting."),
        "blockers": described(
            array(blocker),
            "Up to \(Limits.blockers) tasks, signals or limits that block the task. For an ordering key, this is the key's first "
                + "task. A restricted token gets no details of tasks outside its queues and types."),
    ])

    static let cancelled = object([
        "dry_run": described(boolean, "Whether the tasks were only counted, not cancelled."),
        "cancelled": described(count, "Waiting tasks that were cancelled."),
        "stopping": described(count, "Running tasks that were asked to stop."),
        "next_cursor": described(
            nullable(uuid),
            "Set if older tasks may also match; repeat the request with it as `cursor`. Null if all tasks were checked."
        ),
        "missing": described(
            array(string),
            "Nodes that did not respond, or whose tasks changed owners during the request. Repeat the request to cover their tasks."
        ),
    ])
}
