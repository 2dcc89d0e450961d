import ApusPrimitives
public import ApusService
import ApusTaskLedger

/// The schemas of `TaskDocument` and its parts.
extension Schemas {
    package static let task = object(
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

    package static let taskSummary = object(
        taskProperties.merging([
            "waiting": described(nullable(waitReason), "Why the task is waiting, or null if it is not.")
        ]) { $1 },
        optional: optionalTaskFields)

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
        "stolen": described(
            boolean, "Present and true if `stolen_by` is a node of the cluster, as opposed to a worker."),
        "retries_used": described(
            count, "The automatic retries that the current run has used. Suspensions and interruptions use none."),
        "visible_at": described(time, "When the visibility timeout ends, while an SQS consumer holds the message."),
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
        "unique": object(
            [
                "key": string, "on_repeat": string,
                "requests": described(count, "The number of submissions whose payloads were merged into the task."),
                "merged_into": described(uuid, "Present if the task is a duplicate: the task that runs in its place."),
            ], optional: ["merged_into"]),
        "awaited": described(
            array(parent),
            "The tasks and signals that this task has waited for. An entry's `status` is null until its task finishes or its signal is sent."
        ),
        "group": string, "after_group": string,
    ]) { $1 }

    private static let optionalTaskFields: Set<String> = [
        "unique", "awaited", "group", "after_group", "stolen", "retries_used", "visible_at",
    ]

    private static let anyJSON: JSONValue = [:]

    /// The schemas of the submitted fields that both task and schedule responses include.
    package static let echoedFields: [String: JSONValue] = [
        "task_type": string, "queue": string, "priority": count, "max_retries": count, "retry": retryPolicy,
        "timeout": number, "delivery": stringEnum(TaskSpec.Delivery.allCases.map(\.name)), "result_ttl": number,
        "metadata": ["type": "object", "additionalProperties": string], "fairness_key": nullable(string),
        "submitted_by": nullable(string),
    ]

    /// Without the title, client generators would name it `TaskRetry`, which is the name of another schema.
    package static let retryPolicy = object(["backoff": string, "base": number, "max": number, "jitter": number])
        .settingMember("title", to: "RetryPolicy")

    static let parent = object(
        [
            "id": uuid, "status": nullable(stringEnum(ParentOutcome.End.allCases.map(\.name))), "result_bytes": count,
            "result": [:], "error": nullable(failure), "signal": string, "ref": string,
        ], optional: ["result", "signal", "ref"])

    static let failure = object(
        [
            "type": string, "message": string, "retryable": boolean,
            "cause": described(string, "The line of the error message that states the cause."),
            "place": described(
                nullable(string), "Where the error occurred in your application's code: file, line and function."),
            "version": described(nullable(string), "The worker's app version, if the error message includes it."),
            "trace": described(nullable(string), "The rest of the error message, usually a stack trace."),
            "group": described(
                nullable(errorGroup), "The error's group in /api/errors. Set only for a task's own error."),
            "logs": described(
                AttemptLogs.schema,
                "The attempt's last log lines, if its worker captures them. Set only in the task itself and in its events."
            ),
        ], optional: ["logs"])
}

extension TaskDocument.Retry: FieldValue {
    public static var schema: JSONValue { Schemas.retryPolicy }
}

extension TaskDocument.Failure: FieldValue {
    public static var schema: JSONValue { Schemas.failure }
}
