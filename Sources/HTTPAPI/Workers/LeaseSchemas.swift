import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// What workers send and get.
extension Schemas {
    static let ofLeases: [String: JSONValue] = [
        "LeaseRequest": leaseRequest, "Leases": leases, "LeaseOutcomes": leaseOutcomes, "LeaseVerdict": leaseVerdict,
        "LeaseVerdicts": object(["outcomes": array(reference("LeaseVerdict"))]), "LeaseResult": leaseResult,
        "LeaseError": leaseError, "LeaseExtension": leaseExtension, "ExtendedLease": extendedLease,
        "LeaseProgress": leaseProgress, "NotedProgress": notedProgress, "LeaseWait": leaseWait,
    ]

    private static let lease = described(string, "As it was given; it means nothing to a worker.")
    private static let silence: JSONValue = [
        "type": ["number", "null"], "minimum": .integer(Int64(Limits.leaseSecondsRange.lowerBound)),
        "maximum": .integer(Int64(Limits.leaseSecondsRange.upperBound)),
        "description":
            "For how long nobody may hear of the worker, whatever its tasks take. Each request is a sign of life.",
    ]

    private static func some(_ items: JSONValue, upTo limit: Int) -> JSONValue {
        array(items).with("maxItems", .integer(Int64(limit)))
    }

    static let leaseRequest: JSONValue = [
        "type": "object", "additionalProperties": false, "required": ["worker", "task_types"],
        "properties": [
            "worker": [
                "type": "string", "pattern": "^[a-z0-9][a-z0-9._-]{0,62}$",
                "description": "Of one process: a name that no other one has.",
            ],
            "task_types": some(name, upTo: Limits.workerTypes),
            "queues": nullable(
                some(["type": "string", "pattern": "^[a-z0-9][a-z0-9._-]{0,62}$"], upTo: Limits.queuesOfWorker)),
            "max": [
                "type": ["integer", "null"], "minimum": 0, "maximum": .integer(Int64(Limits.leasesOfWorker)),
                "description": "How many tasks it may have, those of `holding` included; 0: it only keeps these.",
            ],
            "wait": seconds("How long the answer may take if there is nothing.", upTo: Limits.waitSeconds),
            "lease_seconds": silence,
            "holding": described(
                nullable(some(lease, upTo: Limits.leasesOfWorker)),
                "All that it has. What it was given besides is ready again at once. Left out: nothing follows from it."),
            "outcomes": nullable(leaseOutcomes),
        ],
    ]

    static let leaseOutcomes = some(
        [
            "type": "object", "additionalProperties": false, "required": ["lease"],
            "oneOf": [
                ["required": ["result"]], ["required": ["error"]], ["required": ["release"]], ["required": ["wait"]],
            ],
            "properties": [
                "lease": lease, "result": described([:], "Any JSON."), "error": leaseError, "wait": leaseWait,
                "release": ["const": true, "description": "It was not begun, or is to begin anew."],
            ],
        ], upTo: Limits.leasesOfWorker)

    static let leaseWait: JSONValue = [
        "type": "object", "additionalProperties": false, "minProperties": 1,
        "properties": [
            "seconds": seconds("After which the next attempt begins in any case.", upTo: Limits.horizonSeconds),
            "signals": nullable(some(signalName, upTo: Limits.awaited)),
            "tasks": nullable(some(uuid, upTo: Limits.awaited)),
            "any": described(nullable(boolean), "The first of the signals and tasks is enough (false)."),
            "checkpoint": described([:], "Any JSON of at most \(Limits.checkpointBytes) bytes, for the next attempt."),
        ],
    ]

    static let leaseResult: JSONValue = [
        "type": "object", "additionalProperties": false,
        "properties": ["result": described([:], "Any JSON; null if it is left out.")],
    ]

    static let leaseError: JSONValue = [
        "type": "object", "additionalProperties": false,
        "properties": [
            "type": text("A stable word for programs.", upTo: Limits.nameBytes),
            "message": described(nullable(string), "Of a long one the end is kept."),
            "retryable": described(nullable(boolean), "Whether trying again may help (true)."),
            "retry_after": seconds("How long to rest before that.", upTo: Int(Limits.retryAfterMilliseconds / 1000)),
        ],
    ]

    static let leaseExtension: JSONValue = [
        "type": "object", "additionalProperties": false, "required": ["lease_seconds"],
        "properties": ["lease_seconds": silence.with("type", "number")],
    ]

    static let leaseProgress: JSONValue = [
        "type": "object", "additionalProperties": false,
        "properties": [
            "progress": ["type": ["number", "null"], "minimum": 0, "maximum": 1, "description": "Of 1."],
            "note": described(nullable(string), "For those who look at the task. Of a long one the beginning is kept."),
            "checkpoint": described(
                [:],
                "Any JSON of at most \(Limits.checkpointBytes) bytes: the next attempt gets it. Null takes it back."),
        ],
    ]

    static let notedProgress = object(["lease": lease])

    static let extendedLease = object(["lease": lease, "lease_seconds": number])

    static let leases = object([
        "leases": array(
            object([
                "lease": lease,
                "task": object(
                    [
                        "id": uuid, "task_type": string, "queue": string, "priority": count,
                        "payload": described([:], "As it was sent."), "run": count, "attempt": count,
                        "token": described(
                            string, "Ordered by its numbers: hand it to systems that can refuse what is older."),
                        "timeout": described(number, "Seconds that the attempt may take."),
                        "metadata": ["type": "object", "additionalProperties": ["type": "string"]], "created_at": time,
                        "submitted_by": nullable(string), "parents": array(["type": "object"]),
                        "checkpoint": described([:], "What an earlier attempt has left for this one."),
                        "awaited": described(
                            array(parent), "What earlier attempts have waited for, and how that ended."),
                        "paged_parents": described(boolean, "All its parents are at /api/tasks/{id}/parents."),
                        "last_attempt": described(boolean, "True if a failure of this attempt is not retried."),
                    ], optional: ["awaited", "paged_parents"]),
            ])),
        "stop": described(
            array(object(["lease": lease, "reason": words(StoppedLease.Reason.allCases.map(\.name))])),
            "Those that the worker need not go on with."), "outcomes": array(reference("LeaseVerdict")),
    ])

    static let leaseVerdict = object([
        "lease": lease,
        "recorded": described(
            boolean, "Whether it counts: not if the task had an outcome before, or if another worker had it by then."),
        "status": described(nullable(status), "Of the task; null: it is not kept any more."),
        "next_attempt_at": nullable(time),
        "error": described(nullable(reference("Problem")), "Nobody knows yet what becomes of it: send it again."),
    ])
}
