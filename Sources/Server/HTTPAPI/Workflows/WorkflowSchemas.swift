import ApusAPIModel
import ApusPrimitives
import ApusService

extension Schemas {
    static let workflowSchemas: [String: JSONValue] = [
        "Workflow": workflow, "WorkflowTask": workflowTask, "AcceptedWorkflow": acceptedWorkflow,
        "WorkflowState": workflowState, "WorkflowList": WorkflowListDocument.objectSchema, "MoreTasks": moreTasks,
        "ExtendedWorkflow": extendedWorkflow, "WorkflowGraph": WorkflowGraphDocument.objectSchema,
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

    /// Released schemas list `callback_url`, which the parser accepts only as null.
    static let followUp = submissionSchema(in: .followUp, extraProperties: ["callback_url": onlyNull])
    private static let onlyNull = described(["type": "null"], "Not supported in this kind of task.")

    static let workflowTask = submissionSchema(
        in: .workflow,
        extraProperties: [
            "ref": described(
                string,
                "The step's name within the workflow. In a chain, it defaults to the step's position, starting at 1."),
            "depends_on": described(
                refs, "Refs of steps in this workflow, IDs of existing tasks, and signals to wait for."),
            "group": boundedStringSchema(
                description: "The group that this step belongs to. Use groups for more than 1,000 steps.",
                maxBytes: Limits.nameBytes),
            "after_group": boundedStringSchema(
                description: "Wait for all steps in this group.", maxBytes: Limits.nameBytes),
            "wait_at_most": secondsSchema(
                description:
                    "With `after_group`: stop waiting this many seconds after the step was accepted, and start with the results available.",
                maxSeconds: Limits.horizonSeconds),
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
                "items": reference(toSchema: "WorkflowTask"),
                "description": "The steps, which refer to each other by `ref`.",
            ],
            "chain": [
                "type": ["array", "null"], "minItems": 1, "maxItems": .integer(Int64(Limits.workflowTasks)),
                "items": reference(toSchema: "WorkflowTask"),
                "description": "Steps that run in sequence. An alternative to `tasks`.",
            ],
            "gather": described(
                nullable(
                    submissionSchema(
                        in: .workflow,
                        extraProperties: [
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
            "idempotency_window": secondsSchema(
                description: "Seconds to remember the idempotency key. Defaults to one day.",
                maxSeconds: Limits.horizonSeconds),
        ],
    ]

    static let moreTasks: JSONValue = [
        "type": "object", "additionalProperties": false, "minProperties": 1,
        "properties": [
            "tasks": [
                "type": "array", "maxItems": .integer(Int64(Limits.workflowTasks)),
                "items": reference(toSchema: "WorkflowTask"),
            ],
            "last": described(nullable(boolean), "Marks the last part of a workflow that was submitted with `more`."),
            "added_by": described(
                nullable(uuid),
                "The ID of the step that adds these tasks. If a retry runs that step again, they are removed."),
        ],
    ]
}
