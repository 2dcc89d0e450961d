/// The reason why no owner could serve a request for a task or workflow.
public enum TaskLookupError: Error, Hashable {
    /// Every node that could have the task was queried, and none has it (HTTP 404).
    case unknown
    /// The task has finished, and its result has expired.
    case expired
    /// The task has finished and now exists only in the registry. The payload is the task's stored JSON document.
    case archived([UInt8])
    /// A node that may have the task cannot be queried now, for the given reason (HTTP 503).
    case unavailable(String)
    /// The owner did not respond in time, so the change may have been applied (HTTP 504).
    case unconfirmed(String)
}

extension TaskLookup {
    /// Returns the task if a ledger holds it, and throws otherwise.
    public func requireSnapshot() throws(TaskLookupError) -> TaskSnapshot {
        switch self {
        case .found(let task): return task
        case .archived(let document): throw .archived(document)
        case .unknown: throw .unknown
        case .expired: throw .expired
        case .unavailable(let reason): throw .unavailable(reason)
        }
    }
}
