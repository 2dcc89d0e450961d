public import ApusPrimitives
public import ApusTaskLedger

/// The dead letters of the whole cluster, grouped by similarity.
public struct DeadLetterOverview: Sendable, Hashable {
    public var groups: DeadLetterGroups
    /// Nodes that did not respond. Their dead letters are not included.
    public var missing: [NodeName]

    public init(groups: DeadLetterGroups, missing: [NodeName]) {
        self.groups = groups
        self.missing = missing
    }
}

/// The outcome of an administrative request to a node: drain, leave, or change the log level.
public enum NodeAdminOutcome: Sendable, Hashable {
    /// The node has started to perform the request.
    case accepted
    /// No member has the requested name. The payload lists the known members.
    case unknownNode([NodeName])
    /// The node did not respond, for the given reason. The request is safe to repeat.
    case unavailable(String)
    /// The node is embedded in an application, and only that application may perform the operation.
    case unsupported
}

extension Limits {
    /// The maximum number of tasks that each owner scans for one page of search results.
    public static let searchScanLimit = 50_000
}
