import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// The schemas of the worker protocol's requests and responses.
extension Schemas {
    static let leaseSchemas: [String: JSONValue] = [
        "LeaseRequest": leaseRequest, "Leases": leases, "LeaseOutcomes": leaseOutcomes, "LeaseVerdict": leaseVerdict,
        "LeaseVerdicts": object(["outcomes": array(reference("LeaseVerdict"))]), "LeaseResult": leaseResult,
        "LeaseError": leaseError, "LeaseExtension": leaseExtension, "ExtendedLease": extendedLease,
        "LeaseProgress": leaseProgress, "NotedProgress": recordedProgress, "LeaseWait": leaseWait,
    ]

    private static let lease = described(string, "An opaque lease ID. Send it back unchanged.")
    private static let leaseDuration: JSONValue = [
        "type": ["number", "null"], "minimum": .integer(Int64(Limits.leaseSecondsRange.lowerBound)),
        "maximum": .integer(Int64(Limits.leaseSecondsRange.upperBound)),
        "description":
            "Seconds without a request from the worker after which its leases expire. This is independent of task timeouts.",
    ]

    private static func boundedArray(_ items: JSONValue, upTo limit: Int) -> JSONValue {
        array(items).with("maxItems", .integer(Int64(limit)))
    }

    static let leaseRequest: JSONValue = [
        "type": "object", "additionalProperties": false, "required": ["worker", "task_types"],
        "properties": [
            "worker": [
                "type": "string", "pattern": "^[a-z0-9][a-z0-9._-]{0,62}$",
                "description": "The worker's name. Each worker process must use a different name.",
            ],
            "task_types": described(
                boundedArray(name, upTo: Limits.workerTypes), "The task types that the worker handles."),
            "queues": described(
                nullable(
                    boundedArray(
                        ["type": "string", "pattern": "^[a-z0-9][a-z0-9._-]{0,62}$"], upTo: Limits.queuesPerWorker)),
                "The queues to take tasks from. Defaults to all."),
            "max": [
                "type": ["integer", "null"], "minimum": 0, "maximum": .integer(Int64(Limits.leasesPerWorker)),
                "description":
                    "Maximum number of leases to hold, including those in `holding`. Defaults to 1. Use 0 to renew leases without taking new tasks.",
            ],
            "wait": seconds("Seconds to wait for a task if none is ready.", upTo: Limits.waitSeconds),
            "lease_seconds": leaseDuration.with("default", .integer(Int64(Limits.leaseSeconds))),
            "holding": described(
                nullable(boundedArray(lease, upTo: Limits.leasesPerWorker)),
                "All leases that the worker holds. Its other leases are released immediately. If omitted, none are released."
            ),
            "outcomes": nullable(leaseOutcomes),
        ],
    ]

    static let leaseOutcomes = boundedArray(
        [
            "type": "object", "additionalProperties": false, "required": ["lease"],
            "oneOf": [
                ["required": ["result"]], ["required": ["error"]], ["required": ["release"]], ["required": ["wait"]],
            ],
            "properties": [
                "lease": lease, "result": described([:], "Any JSON value."), "error": leaseError, "wait": leaseWait,
                "release": ["const": true, "description": "Returns the task to its queue without using a retry."],
            ],
        ], upTo: Limits.leasesPerWorker)

    static let leaseWait: JSONValue = [
        "type": "object", "additionalProperties": false, "minProperties": 1,
        "properties": [
            "seconds": seconds(
                "Resume the task after this many seconds at the latest. Defaults to a year.",
                upTo: Limits.horizonSeconds),
            "signals": nullable(boundedArray(signalName, upTo: Limits.awaited)),
            "tasks": nullable(boundedArray(uuid, upTo: Limits.awaited)),
            "any": described(
                nullable(boolean), "Resume as soon as any one of the signals or tasks is done. Defaults to false."),
            "checkpoint": described(
                [:], "Any JSON value up to \(Limits.checkpointBytes) bytes, passed to the next attempt."),
        ],
    ]

    static let leaseResult: JSONValue = [
        "type": "object", "additionalProperties": false,
        "properties": ["result": described([:], "Any JSON value. Defaults to null.")],
    ]

    static let leaseError: JSONValue = [
        "type": "object", "additionalProperties": false,
        "properties": [
            "type": boundedString("A stable, machine-readable error type.", upTo: Limits.nameBytes),
            "message": described(nullable(string), "The error message. A long message is truncated in the middle."),
            "retryable": described(nullable(boolean), "Whether the task should be retried. Defaults to true."),
            "retry_after": seconds(
                "Seconds to wait before the retry.", upTo: Int(Limits.retryAfterMilliseconds / 1000)),
        ],
    ]

    static let leaseExtension: JSONValue = [
        "type": "object", "additionalProperties": false, "required": ["lease_seconds"],
        "properties": ["lease_seconds": leaseDuration.with("type", "number")],
    ]

    static let leaseProgress: JSONValue = [
        "type": "object", "additionalProperties": false,
        "properties": [
            "progress": [
                "type": ["number", "null"], "minimum": 0, "maximum": 1,
                "description": "The fraction of the work that is done, from 0 to 1.",
            ],
            "note": described(nullable(string), "A status message to display with the task. A long note is truncated."),
            "checkpoint": described(
                [:],
                "Any JSON value up to \(Limits.checkpointBytes) bytes, passed to the next attempt. Null clears the checkpoint."
            ),
        ],
    ]

    static let recordedProgress = object(["lease": lease])

    static let extendedLease = object(["lease": lease, "lease_seconds": number])

    static let leases = object([
        "leases": array(
            object([
                "lease": lease,
                "task": object(
                    [
                        "id": uuid, "task_type": string, "queue": string, "priority": count,
                        "payload": described([:], "The payload, exactly as submitted."), "run": count, "attempt": count,
                        "token": described(
                            string,
                            "The fencing token. Pass it to external systems so that they can reject stale attempts. To order two tokens, compare their numeric parts from left to right."
                        ),
                        "timeout": described(number, "Time limit for this attempt, in seconds."),
                        "metadata": ["type": "object", "additionalProperties": ["type": "string"]], "created_at": time,
                        "submitted_by": nullable(string), "parents": array(["type": "object"]),
                        "checkpoint": described([:], "The checkpoint saved by an earlier attempt."),
                        "awaited": described(
                            array(parent),
                            "The tasks and signals that earlier attempts waited for, with their results or errors."),
                        "paged_parents": described(
                            boolean,
                            "True if the full list of dependencies must be fetched from /api/tasks/{id}/parents."),
                        "last_attempt": described(boolean, "True if a failure of this attempt is not retried."),
                    ], optional: ["awaited", "paged_parents"]),
            ])),
        "stop": described(
            array(object(["lease": lease, "reason": stringEnum(StoppedLease.Reason.allCases.map(\.name))])),
            "Leases whose tasks the worker should stop."), "outcomes": array(reference("LeaseVerdict")),
    ])

    static let leaseVerdict = object([
        "lease": lease,
        "recorded": described(
            boolean,
            "False if the report was ignored because the task had already finished or was leased to another worker."),
        "status": described(nullable(status), "The task's status. Null if the task is no longer stored."),
        "next_attempt_at": nullable(time),
        "error": described(nullable(reference("Problem")), "Set if the report could not be confirmed. Send it again."),
    ])
}
