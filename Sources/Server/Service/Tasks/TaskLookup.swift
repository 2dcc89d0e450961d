/// A task, or the reason why it was not found. Failures are cases instead of a thrown `TaskLookupError`, because
/// callers that wait for a task examine each case to decide whether to retry.
public enum TaskLookup: Sendable, Hashable {
    case found(TaskSnapshot)
    /// The task has finished and now exists only in the registry. The payload is the task's stored JSON document, which
    /// is returned to the client unchanged (HTTP 200).
    case archived([UInt8])
    /// Every node that could have the task was queried, and none has it (HTTP 404).
    case unknown
    /// The task has finished, and its result has expired (HTTP 410).
    case expired
    /// A node that may have the task cannot be queried now, for the given reason (HTTP 503).
    case unavailable(String)
}
