/// Why no owner answers for a task or a workflow.
public enum TaskLookupError: Error, Hashable {
    /// Nobody has it, and everybody who could was asked: 404.
    case unknown
    /// It ended, and its result's time is up.
    case expired
    /// It ended, and only the registry has it: its JSON document, as it was written.
    case archived([UInt8])
    /// Somebody who may have it cannot be asked now, and why: 503.
    case unavailable(String)
    /// The owner did not answer in time, so a change may have been made: 504.
    case unconfirmed(String)
}

extension TaskLookup {
    /// The task, for those who can only go on if a ledger has it.
    public func get() throws(TaskLookupError) -> TaskSnapshot {
        switch self {
        case .found(let task): return task
        case .archived(let document): throw .archived(document)
        case .unknown: throw .unknown
        case .expired: throw .expired
        case .unavailable(let reason): throw .unavailable(reason)
        }
    }
}
