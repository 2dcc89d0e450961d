/// An error that reports that a request was rejected. Retrying the same request will not help.
public struct Refused: Error, Sendable, CustomStringConvertible {
    /// The HTTP status, or 0 if the client rejected the request before sending it, for example because of an invalid
    /// URL.
    public let status: Int
    /// The `detail` of the node's error response (RFC 9457), including any field errors.
    public let detail: String

    package init(status: Int, detail: String) {
        self.status = status
        self.detail = detail
    }

    /// A message for logs.
    public var description: String { status == 0 ? detail : "request rejected (HTTP \(status)): \(detail)" }
}

/// An error that reports that no node could serve a request before the timeout.
public struct Unavailable: Error, Sendable, CustomStringConvertible {
    /// The cause of the last failed attempt.
    public let reason: String

    package init(reason: String) { self.reason = reason }

    /// A message for logs.
    public var description: String { "the cluster is unavailable: \(reason)" }
}

/// An error that reports that an awaited task finished without a result.
public struct TaskFailed: Error, Sendable, CustomStringConvertible {
    /// The ID of the task.
    public let id: String
    /// `failed`, `cancelled` or `expired`, or `completed` if the task succeeded but its result was lost.
    public let status: String
    /// The task's machine-readable error type and its error message.
    public let failure: (type: String, message: String)?
    /// The failed attempt's last log lines. Empty unless its worker captures logs and this client can decode them.
    public internal(set) var logs: [String] = []

    /// A message for logs.
    public var description: String {
        "task \(id) is \(status)" + (failure.map { ": \($0.type): \($0.message)" } ?? "")
    }
}

/// An error that reports a timeout while waiting for a task or workflow. The task or workflow is not cancelled.
public struct WaitTimedOut: Error, Sendable, CustomStringConvertible {
    /// The ID of the task or workflow.
    public let id: String

    package init(id: String) { self.id = id }

    /// A message for logs.
    public var description: String { "timed out waiting for \(id) to finish" }
}

/// An error that a handler throws to fail its task without further retries.
public struct PermanentError: Error, Sendable, CustomStringConvertible {
    /// The error message that is stored with the task.
    public let description: String

    /// Creates an error with a message.
    public init(_ description: String) { self.description = description }
}

/// An error that a handler throws to retry its task after a specific delay, overriding the task's backoff.
///
/// The attempt counts toward the task's retry limit. To wait without using a retry, throw `Later`.
public struct RetryAfter: Error, Sendable, CustomStringConvertible {
    /// The delay before the next attempt, capped at one day.
    public let delay: Duration
    /// The error message that is stored with the task.
    public let description: String

    /// Creates an error with a delay and a message.
    public init(_ delay: Duration, _ description: String = "the handler requested a delayed retry") {
        self.delay = delay
        self.description = description
    }
}
