import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger

extension Schemas {
    static let ofTasks: [String: JSONValue] = [
        "Submission": submission(),
        "Batch": ["type": "array", "maxItems": .integer(Int64(Limits.batchTasks)), "items": reference("Submission")],
        "Accepted": accepted, "Submitted": ["anyOf": [reference("Accepted"), reference("Task")]],
        "BatchResult": batchResult, "Task": task, "TaskSummary": taskSummary, "TaskList": taskList, "Change": change,
        "Events": events, "Why": why, "Cancelled": cancelled,
    ]

    /// A task, but for what it cannot have in `place`; nil: by itself.
    static func submission(in place: TaskField.Place? = nil, with members: [String: JSONValue] = [:]) -> JSONValue {
        var properties: [String: JSONValue] = [:]
        for field in TaskField.allCases where place.map(field.isAllowed) ?? true {
            properties[field.rawValue] = sent(field)
            for name in field.names.dropFirst() {
                properties[name] = described(sent(field), "The same as \(field.rawValue).")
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
            "node": described(string, "The owner: the node that decides about the task."),
            "durability": object([
                "level": words(["replicated", "degraded", "local"]),
                "holders": described(array(string), "The nodes that hold the task, the owner first."),
            ]), "created_at": time,
            "taken_in": described(
                boolean, "With a unique key: whether a task that was there has taken the request in."),
        ], optional: ["taken_in"])

    private static let batchResult = object([
        "accepted": count, "rejected": count,
        "durability": described(
            nullable(words(["replicated", "degraded", "local"])), "The weakest of the accepted tasks."),
        "results": array([
            "oneOf": [object(["id": uuid]), object(["error": reference("Problem")])],
            "description": "In the order of the tasks. Pointers are relative to the task.",
        ]),
    ])

    static let retryPolicy = object(["backoff": string, "base": number, "max": number, "jitter": number])

    private static let taskProperties: [String: JSONValue] = told.merging([
        "id": uuid, "status": status, "node": nullable(string), "attempt": count,
        "run": described(count, "A manual retry begins a new one."), "interruptions": count, "created_at": time,
        "run_at": nullable(time), "started_at": nullable(time), "finished_at": nullable(time),
        "expires_at": nullable(time), "worker": nullable(string), "stolen_by": nullable(string),
        "idempotency_key": nullable(string), "ordering_key": nullable(string),
        "schedule": described(nullable(string), "The schedule whose firing it is, if any."),
        "scheduled_for": described(nullable(time), "The time for which that has fired."),
        "cancel_requested": boolean, "workflow": described(nullable(uuid), "The workflow that it belongs to."),
        "duplicates_discarded": count,
        "error": nullable(failure),
        "progress": described(
            nullable(
                object([
                    "fraction": number, "note": nullable(string), "at": described(time, "When it was said."),
                ])), "Of the attempt that runs, as its handler says; null: it does not."),
        "depends_on": array(uuid),
        "on_dependency_failure": nullable(words(TaskDependencies.FailurePolicy.allCases.map(\.name))),
        "parents": described(
            array(parent),
            "The tasks of depends_on, as the task sees them; status is null until one has ended. A result that is too large to be "
                + "handed on is left out."),
        "callback": described(
            nullable(object(["url": string, "task_id": nullable(uuid), "status": nullable(status)])),
            "Who is told of its end: the task that tells exists once this one has ended. Its status is known while a "
                + "ledger has both, and is not in listings."),
        "unique": object(["key": string, "on_repeat": string, "requests": count]),
        "awaited": described(array(parent), "What its attempts have waited for; status is null if that has not ended."),
        "group": string, "after_group": string,
    ]) { $1 }

    private static let seldom: Set<String> = ["unique", "awaited", "group", "after_group"]

    static let parent = object(
        [
            "id": uuid, "status": nullable(words(ParentOutcome.End.allCases.map(\.name))), "result_bytes": count,
            "result": [:], "error": nullable(failure), "signal": string, "ref": string,
        ], optional: ["result", "signal", "ref"])

    private static let anything: JSONValue = [:]

    private static let taskSummary = object(
        taskProperties.merging(["waiting": described(nullable(waitReason), "Why it waits; null: it does not.")]) { $1 },
        optional: seldom)

    private static let task = object(
        taskProperties.merging([
            "payload": anything,
            "checkpoint": described(anything, "What an attempt has left for the next one."),
            "result": described(
                anything,
                "What the task returned. If it is null and result_bytes is not, the nodes that keep it cannot be asked now; or, if "
                    + "there are none, it is lost with their disks."
            ),
            "result_bytes": nullable(count),
            "result_holders": described(
                array(string), "The nodes that keep a large result; none: it is with the task, or lost."),
        ]) { $1 }, optional: seldom)

    private static let taskList = object([
        "tasks": array(reference("TaskSummary")), "next_cursor": nullable(uuid),
        "searched_until": described(
            nullable(uuid),
            "The search stopped here before the page was full, since it had looked at many tasks: the cursor to go on from."
        ),
        "missing": missing,
    ])

    static let change: JSONValue = [
        "type": "object", "additionalProperties": false, "minProperties": 1,
        "properties": [
            "priority": priority, "run_at": described(nullable(time), "Not started before; null: at once."),
        ],
    ]

    static let events = object([
        "id": uuid, "status": status,
        "events": array(
            object([
                "at": time, "event": words(TaskTransition.Kind.allCases.map(\.rawValue)),
                "node": described(nullable(string), "Null: the owner of that time decided it by itself."), "run": count,
                "attempt": nullable(count),
                "term": described(nullable(count), "Of the ledger, when the attempt was granted."),
                "priority": described(nullable(count), "What a change has set."),
                "counts": described(nullable(boolean), "Whether an interruption counts towards poison."),
                "error": nullable(failure),
            ])),
        "cut": described(count, "Earlier attempts, changes and runs that are not kept any more."),
    ])

    static let why = object([
        "id": uuid, "status": described(nullable(status), "Null: its owner cannot be asked."), "node": nullable(string),
        "reason": words(Explanation.Reason.allCases.map(\.rawValue)), "detail": string,
        "ahead": described(nullable(count), "Ready tasks that come first."),
        "until": described(nullable(time), "When the reason is over, if that is known."),
        "waits_for": described(array(uuid), "The tasks whose end it waits for."),
        "waiting": described(
            nullable(waitReason), "Under which reason lists and sums have it; null: it does not wait."),
    ])

    static let cancelled = object([
        "dry_run": described(boolean, "Whether they were only counted."),
        "cancelled": described(count, "They waited, and will not run."),
        "stopping": described(count, "They run, and were asked to stop."),
        "next_cursor": described(
            nullable(uuid), "Older tasks may fit as well: ask again with this `cursor`. Null: all were looked at."),
        "missing": described(
            array(string),
            "Nodes that did not answer, or whose tasks changed owners meanwhile: some may have been left out. Ask again."
        ),
    ])
}
