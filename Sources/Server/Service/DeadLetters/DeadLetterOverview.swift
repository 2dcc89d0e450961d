public import ApusPrimitives
public import ApusTaskLedger

/// The dead letters of the whole cluster, by what they have in common.
public struct DeadLetterOverview: Sendable, Hashable {
    public var groups: DeadLetterGroups
    /// Nodes that did not answer: their dead letters are in no group.
    public var missing: [NodeName]

    public init(groups: DeadLetterGroups, missing: [NodeName]) {
        self.groups = groups
        self.missing = missing
    }
}

/// What came of telling a node to drain, or to leave.
public enum NodeAdminOutcome: Sendable, Hashable {
    /// It has begun.
    case accepted
    /// No member is called so: these are.
    case unknownNode([NodeName])
    /// It does not answer, and why. To be told twice does it no harm.
    case unavailable(String)
    /// It is part of a program that sees to this itself.
    case unsupported
}

extension Limits {
    /// Tasks that each owner looks at for one page of a search.
    public static let searchScanLimit = 50_000
}
