import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger

extension Schemas {
    static let workflowSchemas: [String: JSONValue] = [
        "Workflow": workflow, "WorkflowTask": workflowTask, "AcceptedWorkflow": acceptedWorkflow,
        "WorkflowState": workflowState, "WorkflowList": workflowList, "MoreTasks": moreTasks,
        "ExtendedWorkflow": extendedWorkflow, "WorkflowGraph": workflowGraph,
    ]

    private static let refs: JSONValue = [
        "type": ["array", "null"], "items": ["anyOf": [string, signalDependency]],
        "maxItems": .integer(Int64(Limits.dependencies)),
    ]
    private static let gatherPolicy: JSONValue = [
        "anyOf": [
            stringEnum(["all", "any"]),
            ["type": "integer", "minimum": 1, "maximum": .integer(Int64(Limits.dependencies))],
        ],
        "description": "How many dependencies must complete: `all`, `any`, or a number.",
    ]

    static let followUp = submission(in: .followUp)

    static let workflowTask = submission(
        in: .workflow,
        with: [
            "ref": described(
                string,
                "The step's name within the workflow. In a chain, it defaults to the step's position, starting at 1."),
            "depends_on": described(
                refs, "Refs of steps in this workflow, IDs of existing tasks, and signals to wait for."),
            "group": boundedString(
                "The group that this step belongs to. Use groups for more than 1,000 steps.", upTo: Limits.nameBytes),
            "after_group": boundedString("Wait for all steps in this group.", upTo: Limits.nameBytes),
            "wait_at_most": seconds(
                "With `after_group`: stop waiting this many seconds after the step was accepted, and start with the results available.",
                upTo: Limits.horizonSeconds),
            "gather": gatherPolicy,
            "compensate": described(
                nullable(followUp),
                "A task that undoes this step if the workflow fails or is cancelled after the step has "
                    + "completed. Compensations run in reverse order and receive the step's result."
            ),
        ])

    static let workflow: JSONValue = [
        "type": "object", "additionalProperties": false,
        "properties": [
            "name": described(nullable(string), "A display name."),
            "tasks": [
                "type": ["array", "null"], "minItems": 1, "maxItems": .integer(Int64(Limits.workflowTasks)),
                "items": reference("WorkflowTask"),
                "description": "The steps, which refer to each other by `ref`.",
            ],
            "chain": [
                "type": ["array", "null"], "minItems": 1, "maxItems": .integer(Int64(Limits.workflowTasks)),
                "items": reference("WorkflowTask"),
                "description": "Steps that run in sequence. An alternative to `tasks`.",
            ],
            "gather": described(
                nullable(
                    submission(
                        in: .workflow,
                        with: [
                            "ref": string, "depends_on": refs, "gather": gatherPolicy, "policy": gatherPolicy,
                            "compensate": nullable(followUp), "group": nullable(string),
                            "after_group": nullable(string), "wait_at_most": nullable(number),
                        ])),
                "A final task that receives the results of all steps that no other step depends on."),
            "on_task_failure": described(
                nullable(stringEnum(["stop", "continue", "pause"])),
                "What happens when a step fails. `stop` (default) cancels the steps that have "
                    + "not started. `continue` keeps running independent steps. `pause` also keeps "
                    + "running them, then waits for a retry or cancellation without compensating."),
            "more": described(
                nullable(boolean), "More tasks will be added. The workflow stays open until a request sets `last`."),
            "on_success": described(nullable(followUp), "A task to submit when all steps have completed."),
            "on_failure": described(
                nullable(followUp),
                "A task to submit when the workflow has failed or was cancelled, after its compensations."),
            "always": described(
                nullable(followUp), "A task to submit when the workflow finishes, whether or not it succeeded."),
            "callback_url": callbackURL,
            "idempotency_key": described(
                key,
                "Makes the submission safe to repeat. The same request with this key returns the original workflow."),
            "idempotency_window": seconds(
                "Seconds to remember the idempotency key. Defaults to one day.", upTo: Limits.horizonSeconds),
        ],
    ]

    static let moreTasks: JSONValue = [
        "type": "object", "additionalProperties": false, "minProperties": 1,
        "properties": [
            "tasks": [
                "type": "array", "maxItems": .integer(Int64(Limits.workflowTasks)), "items": reference("WorkflowTask"),
            ],
            "last": described(nullable(boolean), "Marks the last part of a workflow that was submitted with `more`."),
            "added_by": described(
                nullable(uuid),
                "The ID of the step that adds these tasks. If a retry runs that step again, they are removed."),
        ],
    ]

    static let extendedWorkflow = object([
        "id": uuid, "tasks": array(object(["ref": string, "id": uuid])),
    ])

    static let acceptedWorkflow = object([
        "id": uuid, "status": string, "node": string,
        "durability": object([
            "level": stringEnum(["replicated", "degraded", "local"]), "holders": array(string),
        ]), "tasks": array(object(["ref": string, "id": uuid])),
    ])

    private static let workflowStatus = stringEnum([
        "running", "paused", "failing", "compensating", "calling_back", "completed", "failed", "cancelled",
    ])
    private static let workflowRole = stringEnum(["step", "compensation", "callback"])
    private static let workflowSteps = object([
        "total": count, "completed": count, "failed": count, "cancelled": count, "running": count, "waiting": count,
    ])
    private static let workflowHold = described(
        nullable(
            object([
                "task": uuid, "name": string, "reason": stringEnum(WorkflowBlocker.Reason.allCases.map { "\($0)" }),
                "text": string,
            ])),
        "The task that blocks the workflow or caused it to fail. If "
            + "several reasons apply, the one listed first among the allowed values is reported.")

    static let workflowGraph = object([
        "id": uuid, "name": nullable(string), "status": workflowStatus, "steps": workflowSteps,
        "held_by": workflowHold,
        "boxes": described(
            array(
                object([
                    "index": count, "name": string,
                    "task_type": described(
                        nullable(string), "The task type. Null if this graph node (box) contains several task types."),
                    "role": workflowRole,
                    "after": described(array(count), "Indexes of the entries of `boxes` that this one depends on."),
                    "steps": workflowSteps,
                    "tasks": described(
                        array(object(["id": uuid, "name": string, "status": status])),
                        "Up to \(Limits.listedTasksPerBox) tasks, failed ones first."),
                ])),
            "Up to \(Limits.graphBoxes) graph nodes. \(Limits.minimumTasksPerBox) or more tasks with the same type and dependencies are combined into one graph node (box)."
        ),
    ])

    static let workflowState = object(
        [
            "id": uuid, "name": nullable(string), "status": workflowStatus, "node": nullable(string),
            "on_task_failure": stringEnum(["stop", "continue", "pause"]), "cancel_requested": boolean,
            "failed_by": described(nullable(string), "The step that caused the workflow to fail."), "created_at": time,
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
                "Step counts for each group. `tasks` lists up to \(Limits.sampledStepsPerGroup) steps per group, failed ones first."
            ),
        ], optional: ["groups"])

    static let workflowList = object([
        "workflows": array(
            object([
                "id": uuid, "name": nullable(string),
                "status": stringEnum(["running", "paused", "failing", "completed", "failed", "cancelled"]),
                "node": nullable(string), "created_at": time, "finished_at": nullable(time),
                "steps": described(
                    nullable(workflowSteps), "Step counts. Null if the node that owns the workflow did not report them."
                ),
                "held_by": workflowHold,
            ])), "next_cursor": nullable(uuid),
        "missing": described(array(string), "Nodes that did not respond. Their workflows are not listed."),
    ])
}
