import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger

extension Schemas {
    static let ofWorkflows: [String: JSONValue] = [
        "Workflow": workflow, "WorkflowTask": workflowTask, "AcceptedWorkflow": acceptedWorkflow,
        "WorkflowState": workflowState, "WorkflowList": workflowList, "MoreTasks": moreTasks,
        "ExtendedWorkflow": extendedWorkflow, "WorkflowGraph": workflowGraph,
    ]

    private static let refs: JSONValue = [
        "type": ["array", "null"], "items": ["anyOf": [string, signalParent]],
        "maxItems": .integer(Int64(Limits.dependencies)),
    ]
    private static let policy: JSONValue = [
        "anyOf": [
            words(["all", "any"]), ["type": "integer", "minimum": 1, "maximum": .integer(Int64(Limits.dependencies))],
        ],
        "description": "Of the tasks that it depends on: all have to complete, any one, or so many.",
    ]

    static let followUp = submission(in: .followUp)

    static let workflowTask = submission(
        in: .workflow,
        with: [
            "ref": described(string, "How it is called in this workflow; of a chain by default its number."),
            "depends_on": described(refs, "Refs of tasks of this workflow, ids of tasks that exist, and signals."),
            "group": text("It is one of many like it. Only groups take more than 1,000 steps.", upTo: Limits.nameBytes),
            "after_group": text("It waits for all steps of this group.", upTo: Limits.nameBytes),
            "wait_at_most": seconds(
                "With after_group: so long after it was accepted it begins with what is there.",
                upTo: Limits.horizonSeconds),
            "gather": policy,
            "compensate": described(
                nullable(followUp),
                "Undoes it, should the workflow fail after it has completed: the last first, each with the task's result."
            ),
        ])

    static let workflow: JSONValue = [
        "type": "object", "additionalProperties": false,
        "properties": [
            "name": nullable(string),
            "tasks": [
                "type": ["array", "null"], "minItems": 1, "maxItems": .integer(Int64(Limits.workflowTasks)),
                "items": reference("WorkflowTask"),
            ],
            "chain": [
                "type": ["array", "null"], "minItems": 1, "maxItems": .integer(Int64(Limits.workflowTasks)),
                "items": reference("WorkflowTask"),
                "description": "Instead of tasks: each waits for the one before it.",
            ],
            "gather": described(
                nullable(
                    submission(
                        in: .workflow,
                        with: [
                            "ref": string, "depends_on": refs, "gather": policy, "policy": policy,
                            "compensate": nullable(followUp), "group": nullable(string),
                            "after_group": nullable(string), "wait_at_most": nullable(number),
                        ])),
                "A last task, which gets the results of those that nothing else waits for."),
            "on_task_failure": described(
                nullable(words(["stop", "continue", "pause"])),
                "stop (the default): what has not begun is cancelled; continue: what does not depend on it goes on; "
                    + "pause: the same, and then nothing is undone until somebody retries or cancels it."),
            "more": described(nullable(boolean), "More parts follow, until one says that it is the last."),
            "on_success": described(nullable(followUp), "Enqueued when all has completed."),
            "on_failure": described(nullable(followUp), "Enqueued when it has failed, after the compensations."),
            "always": described(nullable(followUp), "Enqueued at the end, in any case."),
            "callback_url": callbackURL,
            "idempotency_key": described(
                key, "Stands for the workflow and all its tasks: the same request again is answered with it."),
            "idempotency_window": seconds(
                "For how long the key stands for it; a day if it is not given.", upTo: Limits.horizonSeconds),
        ],
    ]

    static let moreTasks: JSONValue = [
        "type": "object", "additionalProperties": false, "minProperties": 1,
        "properties": [
            "tasks": [
                "type": "array", "maxItems": .integer(Int64(Limits.workflowTasks)), "items": reference("WorkflowTask"),
            ], "last": described(nullable(boolean), "It is the last part of a workflow that said \"more\"."),
            "added_by": described(
                nullable(uuid), "The step that adds these. If a retry runs it again, they are removed."),
        ],
    ]

    static let extendedWorkflow = object([
        "id": uuid, "tasks": array(object(["ref": string, "id": uuid])),
    ])

    static let acceptedWorkflow = object([
        "id": uuid, "status": string, "node": string,
        "durability": object([
            "level": words(["replicated", "degraded", "local"]), "holders": array(string),
        ]), "tasks": array(object(["ref": string, "id": uuid])),
    ])

    private static let workflowStatus = words([
        "running", "paused", "failing", "compensating", "calling_back", "completed", "failed", "cancelled",
    ])
    private static let workflowRole = words(["step", "compensation", "callback"])
    private static let workflowSteps = object([
        "total": count, "completed": count, "failed": count, "cancelled": count, "running": count, "waiting": count,
    ])
    private static let workflowHold = described(
        nullable(
            object([
                "task": uuid, "name": string, "reason": words(WorkflowHold.Reason.allCases.map { "\($0)" }),
                "text": string,
            ])),
        "The task that holds it up, or by which it has failed. Of several reasons the first in their list is told.")

    static let workflowGraph = object([
        "id": uuid, "name": nullable(string), "status": workflowStatus, "steps": workflowSteps,
        "held_by": workflowHold,
        "boxes": described(
            array(
                object([
                    "index": count, "name": string,
                    "task_type": described(nullable(string), "null: it has tasks of several types."),
                    "role": workflowRole, "after": described(array(count), "Earlier boxes that it waits for."),
                    "steps": workflowSteps,
                    "tasks": described(
                        array(object(["id": uuid, "name": string, "status": status])),
                        "\(Limits.tasksOfBox) at most; those that have failed first."),
                ])),
            "\(Limits.boxes) at most. \(Limits.boxedTasks) or more tasks of a type that wait for the same boxes are one."
        ),
    ])

    static let workflowState = object(
        [
            "id": uuid, "name": nullable(string), "status": workflowStatus, "node": nullable(string),
            "on_task_failure": words(["stop", "continue", "pause"]), "cancel_requested": boolean,
            "failed_by": described(nullable(string), "The task by which it fails."), "created_at": time,
            "finished_at": nullable(time), "error": nullable(failure),
            "callback": nullable(object(["url": string, "task_id": nullable(uuid), "status": nullable(status)])),
            "progress": workflowSteps,
            "tasks": array(
                object(
                    [
                        "ref": string, "id": uuid, "role": workflowRole, "task_type": string,
                        "status": status, "depends_on": array(string), "attempt": count, "worker": nullable(string),
                        "started_at": nullable(time), "finished_at": nullable(time), "error": nullable(failure),
                        "group": string, "after_group": string,
                    ], optional: ["group", "after_group"])), "edges": array(object(["from": string, "to": string])),
            "groups": described(
                array(object(["name": string, "steps": workflowSteps])),
                "Of each only \(Limits.toldOfGroup) steps are in tasks, those that have failed first."),
        ], optional: ["groups"])

    static let workflowList = object([
        "workflows": array(
            object([
                "id": uuid, "name": nullable(string),
                "status": words(["running", "paused", "failing", "completed", "failed", "cancelled"]),
                "node": nullable(string), "created_at": time, "finished_at": nullable(time),
                "steps": described(nullable(workflowSteps), "null: its owner does not tell."), "held_by": workflowHold,
            ])), "next_cursor": nullable(uuid),
        "missing": described(array(string), "Nodes that did not answer: what they own is not in here."),
    ])
}
