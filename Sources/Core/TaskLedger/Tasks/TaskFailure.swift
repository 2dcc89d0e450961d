public import ApusPrimitives

/// The error with which an attempt failed.
public struct TaskFailure: Hashable, Sendable {
    /// A stable, machine-readable code, such as `timeout`, `unknown_task_type`, `invalid_payload` or `handler_error`.
    public var type: String
    /// A human-readable description, at most `Limits.errorBytes` of UTF-8.
    public var message: String
    /// The attempt's last log lines as JSON: an array of strings, or the value that a codec made of it. Empty unless the
    /// worker captures logs. They can hold secrets, so they must not be copied to other tasks or out of the ledger.
    public var logs: [UInt8]
    /// Whether a retry may succeed.
    public var isRetryable: Bool
    /// The backoff before the next attempt in milliseconds, at most `Limits.retryAfterMilliseconds`. Nil uses the
    /// task's retry policy.
    public var retryAfter: UInt32?

    /// The failure `type` for an attempt whose process died. Used only if that process was not a cluster node.
    public static let processEnded = "process_ended"
    /// The failure `type` with which a worker reports the death of a process that ran several tasks. It is recorded as an
    /// interruption. It is no outcome of its own, so that an earlier release can still record it, as a failure.
    public static let sharedProcessEnded = "shared_process_ended"
    /// The failure `type` for an attempt that exceeded its task's `timeout`.
    public static let timeout = "timeout"

    public init(type: String, message: String, isRetryable: Bool, retryAfter: UInt32? = nil, logs: [UInt8] = []) {
        self.type = type
        self.message = message
        self.isRetryable = isRetryable
        self.retryAfter = retryAfter
        self.logs = logs
    }

    /// The approximate size in bytes.
    var cost: Int { message.utf8.count + logs.count }

    /// A copy without logs, whose message is limited to `Limits.historyErrorBytes`.
    var truncated: TaskFailure { truncated(toBytes: Limits.historyErrorBytes) }

    func truncated(toBytes limit: Int) -> TaskFailure {
        var copy = self
        copy.logs = []
        guard message.utf8.count > limit else { return copy }
        var bytes = message.utf8.prefix(limit)
        while String(bytes) == nil { bytes = bytes.dropLast() }
        copy.message = String(bytes) ?? ""
        return copy
    }
}

extension Limits {
    /// The maximum size of one attempt's log lines as JSON. It is twice what the libraries send, to leave room for a codec.
    public static let attemptLogBytes = 16 << 10
}
