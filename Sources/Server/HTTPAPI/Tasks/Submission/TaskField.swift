import ApusPrimitives
import ApusService
import ApusTaskLedger

/// The fields of a task submission. This file defines each field's names, the contexts that allow it, its schema and
/// its parsing. `TaskSpec` stores the values, and `TaskDocument` and `SubmissionDocument` output them.
///
/// `Fingerprint` hashes the fields in declaration order, so released fields must not be reordered.
enum TaskField: String, CaseIterable {
    case taskType = "task_type"
    case payload, priority, queue
    case maxRetries = "max_retries"
    case retry, timeout, delay
    case runAt = "run_at"
    case expiresIn = "expires_in"
    case expiresAt = "expires_at"
    case delivery
    case resultTTL = "result_ttl"
    case metadata
    case idempotencyWindow = "idempotency_window"
    case idempotencyKey = "idempotency_key"
    case orderingKey = "ordering_key"
    case fairnessKey = "fairness_key"
    case dependsOn = "depends_on"
    case onDependencyFailure = "on_dependency_failure"
    case callbackURL = "callback_url"
    case submittedBy = "submitted_by"
    case unique

    /// Finds the field with this name or alias, or returns nil if there is none. The most common fields are matched
    /// first, which is faster than searching all names.
    init?(_ name: String) {
        switch name {
        case "task_type", "name", "type": self = .taskType
        case "payload", "data": self = .payload
        default: self.init(rawValue: name)
        }
    }

    /// The names that clients may use for the field, starting with the canonical name.
    var names: [String] {
        switch self {
        case .taskType: TaskSpec.typeFieldNames
        case .payload: [rawValue, "data"]
        default: [rawValue]
        }
    }

    /// A construct that embeds a task definition. `followUp` stands for a workflow's callback or compensation task.
    enum Context { case schedule, subscription, workflow, followUp }

    func isAllowed(in context: Context) -> Bool {
        switch self {
        case .taskType, .payload, .priority, .queue, .maxRetries, .retry, .timeout, .delivery, .resultTTL: true
        case .fairnessKey, .orderingKey: true
        case .expiresIn, .metadata, .submittedBy, .callbackURL, .unique: context != .followUp
        case .delay: context == .subscription || context == .workflow
        case .runAt, .expiresAt, .dependsOn, .onDependencyFailure: context == .workflow
        case .idempotencyKey, .idempotencyWindow: false
        }
    }
}

extension Schemas {
    /// A task with the default value in every field.
    private static let defaultSpec = TaskSpec(type: "")

    /// Returns the schema of a field in a submission request. It has no `default`, because generated clients would send
    /// that value and so override the defaults of the task type and the queue.
    static func requestSchema(for field: TaskField) -> JSONValue {
        switch field {
        case .taskType:
            described(nullable(name), "The task type, which selects the handler. Aliases: `name`, `type`.")
        case .payload: ["description": "Any JSON value up to 1 MiB, stored byte for byte. Alias: `data`."]
        case .priority:
            described(
                priority, "From 1 (lowest) to 10 (highest), or a name. Defaults to \(defaultSpec.priority.rawValue).")
        case .queue:
            [
                "type": ["string", "null"], "pattern": "^[a-z0-9][a-z0-9._-]{0,62}$",
                "description": .string(
                    "The task's queue, which is created on first use. Defaults to `\(defaultSpec.queue)`."),
            ]
        case .maxRetries:
            [
                "type": ["integer", "null"], "minimum": 0, "maximum": .integer(Int64(Limits.retries)),
                "description":
                    .string(
                        "Maximum number of retries after the first attempt. Defaults to \(defaultSpec.retry.maxRetries), unless the queue or the declared task type sets a default."
                    ),
            ]
        case .retry: retry
        case .timeout:
            secondsSchema(
                description: "Time limit for each attempt, in seconds. Defaults to 300.",
                maxSeconds: Limits.timeoutSeconds)
        case .delay:
            secondsSchema(description: "Seconds to wait before the task can start.", maxSeconds: Limits.horizonSeconds)
        case .runAt:
            described(nullable(time), "The earliest time at which the task can start. An alternative to `delay`.")
        case .expiresIn:
            secondsSchema(
                description:
                    "Seconds after which the task expires instead of starting another attempt, such as a retry or a resumed wait.",
                maxSeconds: Limits.horizonSeconds)
        case .expiresAt:
            described(
                nullable(time),
                "The time after which no attempt starts, and the task expires. An alternative to `expires_in`.")
        case .delivery:
            described(
                nullable(stringEnum(TaskSpec.Delivery.allCases.map(\.name))),
                "With `at_least_once` (default), an interrupted task runs again. With `at_most_once`, a task that may have started is "
                    + "never retried automatically.")
        case .resultTTL:
            secondsSchema(
                description:
                    "Seconds to keep the task and its result after it finishes. Defaults to one day. Dead letters are kept longer.",
                maxSeconds: Limits.horizonSeconds)
        case .metadata:
            [
                "type": ["object", "null"], "additionalProperties": string,
                "maxProperties": .integer(Int64(Limits.metadataEntries)),
                "description": .string(
                    "Searchable labels that the handler can read: up to \(Limits.metadataEntries) strings of \(Limits.metadataValueBytes) bytes, "
                        + "with keys of up to \(Limits.metadataKeyBytes) bytes."),
            ]
        case .idempotencyKey:
            described(
                key,
                "Makes the submission safe to repeat. The same request with this "
                    + "key returns the original task; a different request is rejected.")
        case .idempotencyWindow:
            secondsSchema(
                description:
                    "Seconds to remember the idempotency key, counted from the task's earliest start time. Defaults to one day.",
                maxSeconds: Limits.horizonSeconds)
        case .orderingKey:
            described(
                key, "Tasks with the same ordering key run one at a time, in the order in which they were accepted.")
        case .fairnessKey:
            boundedStringSchema(
                description: "Tasks with the same queue and priority are started round-robin across fairness keys.",
                maxBytes: Limits.fairnessKeyBytes)
        case .dependsOn:
            [
                "type": ["array", "null"], "items": ["anyOf": [uuid, signalDependency]],
                "maxItems": .integer(Int64(Limits.dependencies)), "uniqueItems": true,
                "description":
                    "Task IDs and signals to wait for. The task is blocked until those tasks have finished and those signals have been sent.",
            ]
        case .onDependencyFailure:
            described(
                nullable(stringEnum(TaskDependencies.FailurePolicy.allCases.map(\.name))),
                "What happens to this task if a dependency does not complete. `fail` (default) and "
                    + "`cancel` apply immediately; `run` starts it once all dependencies have finished."
            )
        case .callbackURL: callbackURL
        case .submittedBy:
            boundedStringSchema(
                description: "Who submitted the task. Defaults to the name of the API token.",
                maxBytes: Limits.submitterBytes)
        case .unique: unique
        }
    }
}

extension SubmissionParser {
    mutating func readValue(of field: TaskField, at jsonPointer: String) throws(JSONError) {
        switch field {
        case .taskType: try readTaskType(at: jsonPointer)
        case .payload:
            let range = try reader.parser.skipValue()
            guard range.count <= Limits.payloadBytes else {
                return reader.reportError(
                    at: jsonPointer, "must be at most \(Limits.payloadBytes) bytes, got \(range.count)")
            }
            spec.payload = Array(reader.parser.bytes[range])
        case .priority: spec.priority = try reader.readPriority(at: jsonPointer) ?? spec.priority
        case .queue:
            guard let queue = try reader.readString(at: jsonPointer) else { return }
            guard NodeName.isValid(queue) else {
                return reader.reportError(at: jsonPointer, "\(nameRule), got \(quoted(queue))")
            }
            spec.queue = queue
        case .maxRetries:
            if let retries = try reader.readInteger(at: jsonPointer, in: 0...Limits.retries) {
                spec.retry.maxRetries = UInt16(retries)
            }
        case .retry: spec.retry = try reader.readRetryPolicy(at: jsonPointer, defaults: spec.retry)
        case .timeout:
            let timeout = try reader.readSecondsAsMilliseconds(
                at: jsonPointer, maxSeconds: Limits.timeoutSeconds, allowsZero: false)
            if let timeout { spec.timeout = UInt32(timeout) }
        case .delay:
            spec.delay =
                try reader.readSecondsAsMilliseconds(at: jsonPointer, maxSeconds: Limits.horizonSeconds) ?? spec.delay
        case .runAt: runAt = try reader.readTimestamp(at: jsonPointer)
        case .expiresIn:
            spec.expiry = try reader.readSecondsAsMilliseconds(
                at: jsonPointer, maxSeconds: Limits.horizonSeconds, allowsZero: false)
        case .expiresAt: expiresAt = try reader.readTimestamp(at: jsonPointer)
        case .delivery: spec.delivery = try reader.readEnumCase(at: jsonPointer, nameOfCase: \.name) ?? spec.delivery
        case .resultTTL:
            let ttl = try reader.readSecondsAsMilliseconds(
                at: jsonPointer, maxSeconds: Limits.horizonSeconds, allowsZero: false)
            spec.resultTTL = ttl ?? spec.resultTTL
        case .metadata: try readMetadata(at: jsonPointer)
        case .dependsOn: try readDependencies(at: jsonPointer)
        case .onDependencyFailure:
            spec.dependencies.onFailure =
                try reader.readEnumCase(at: jsonPointer, nameOfCase: \.name) ?? spec.dependencies.onFailure
        case .idempotencyKey: try idempotencyFields.readKey(at: jsonPointer, from: &reader)
        case .idempotencyWindow: try idempotencyFields.readWindow(at: jsonPointer, from: &reader)
        case .orderingKey: spec.orderingKey = try reader.readIdempotencyOrOrderingKey(at: jsonPointer)
        case .fairnessKey:
            spec.fairnessKey = try reader.readBoundedString(at: jsonPointer, maxBytes: Limits.fairnessKeyBytes)
        case .callbackURL: spec.callbackURL = try reader.readURL(at: jsonPointer)
        case .submittedBy:
            spec.submittedBy = try reader.readBoundedString(at: jsonPointer, maxBytes: Limits.submitterBytes)
        case .unique: unique = try reader.readUniqueField(at: jsonPointer)
        }
    }
}
