import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger

/// The schemas of the worker protocol's requests and responses.
extension Schemas {
    static let leaseSchemas: [String: JSONValue] = [
        "LeaseRequest": leaseRequest, "Leases": leases, "LeaseOutcomes": leaseOutcomes, "LeaseVerdict": leaseVerdict,
        "LeaseVerdicts": object(["outcomes": array(reference(toSchema: "LeaseVerdict"))]), "LeaseResult": leaseResult,
        "LeaseError": leaseError, "LeaseExtension": leaseExtension, "ExtendedLease": extendedLease,
        "LeaseProgress": leaseProgress, "NotedProgress": recordedProgress, "LeaseWait": leaseWait,
    ]

    private static let leaseDuration: JSONValue = [
        "type": ["number", "null"], "minimum": .integer(Int64(Limits.leaseSecondsRange.lowerBound)),
        "maximum": .integer(Int64(Limits.leaseSecondsRange.upperBound)),
        "description":
            "Seconds without a request from the worker after which its leases expire. This is independent of task timeouts.",
    ]

    private static func arraySchema(of itemSchema: JSONValue, maxItems: Int) -> JSONValue {
        array(itemSchema).settingMember("maxItems", to: .integer(Int64(maxItems)))
    }

    static let leaseRequest: JSONValue = [
        "type": "object", "additionalProperties": false, "required": ["worker", "task_types"],
        "properties": [
            "worker": [
                "type": "string", "pattern": "^[a-z0-9][a-z0-9._-]{0,62}$",
                "description": "The worker's name. Each worker process must use a different name.",
            ],
            "task_types": described(
                arraySchema(of: name, maxItems: Limits.workerTypes), "The task types that the worker handles."),
            "queues": described(
                nullable(
                    arraySchema(
                        of: ["type": "string", "pattern": "^[a-z0-9][a-z0-9._-]{0,62}$"],
                        maxItems: Limits.queuesPerWorker)),
                "The queues to take tasks from. Defaults to all."),
            "max": [
                "type": ["integer", "null"], "minimum": 0, "maximum": .integer(Int64(Limits.leasesPerWorker)),
                "description":
                    "Maximum number of leases to hold, including those in `holding`. Defaults to 1. Use 0 to renew leases without taking new tasks.",
            ],
            "wait": secondsSchema(
                description: "Seconds to wait for a task if none is ready.", maxSeconds: Limits.waitSeconds),
            "lease_seconds": leaseDuration.settingMember("default", to: .integer(Int64(Limits.leaseSeconds))),
            "holding": described(
                nullable(arraySchema(of: lease, maxItems: Limits.leasesPerWorker)),
                "All leases that the worker holds. Its other leases are released immediately. If omitted, none are released."
            ),
            "outcomes": nullable(leaseOutcomes),
        ],
    ]

    static let leaseOutcomes = arraySchema(
        of: [
            "type": "object", "additionalProperties": false, "required": ["lease"],
            "allOf": exactlyOne(of: [
                ["required": ["result"]], ["required": ["error"]], ["required": ["release"]], ["required": ["wait"]],
            ]),
            "properties": [
                "lease": lease, "result": described([:], "Any JSON value."), "error": leaseError, "wait": leaseWait,
                "release": [
                    "type": "boolean", "const": true,
                    "description": "Returns the task to its queue without using a retry.",
                ],
                "started": described(
                    nullable(["type": "boolean"]),
                    "With `release`, whether the attempt has started. By default, it has if the lease was listed in `holding`. "
                        + "A started at-most-once task fails as `interrupted`."),
            ],
        ], maxItems: Limits.leasesPerWorker)

    static let leaseWait: JSONValue = [
        "type": "object", "additionalProperties": false, "minProperties": 1,
        "properties": [
            "seconds": secondsSchema(
                description: "Resume the task after this many seconds at the latest. Defaults to a year.",
                maxSeconds: Limits.horizonSeconds),
            "signals": nullable(arraySchema(of: signalName, maxItems: Limits.awaited)),
            "tasks": nullable(arraySchema(of: uuid, maxItems: Limits.awaited)),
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
            "type": boundedStringSchema(
                description: "A stable, machine-readable error type.", maxBytes: Limits.nameBytes),
            "message": described(nullable(string), "The error message. A long message is truncated in the middle."),
            "retryable": described(nullable(boolean), "Whether the task should be retried. Defaults to true."),
            "logs": described(
                nullable(AttemptLogs.schema),
                "The attempt's last log lines, oldest first, or their encoded form. The last \(Limits.attemptLogBytes) bytes are kept."
            ),
            "retry_after": secondsSchema(
                description: "Seconds to wait before the retry.", maxSeconds: Int(Limits.retryAfterMilliseconds / 1000)),
        ],
    ]

    static let leaseExtension: JSONValue = [
        "type": "object", "additionalProperties": false, "required": ["lease_seconds"],
        "properties": ["lease_seconds": leaseDuration.settingMember("type", to: "number")],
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
}
