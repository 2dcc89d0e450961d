public import ApusHistory
public import ApusPrimitives

/// The part of the cluster's metrics history that matches a query.
public struct HistoryReport: Sendable, Hashable {
    public var sums = HistoryAggregate()
    /// The annotations in the queried period, oldest first.
    public var annotations: [HistoryAnnotation] = []
    /// The time of the oldest history row on any node.
    public var availableSince: Timestamp?
    /// The `grafana` setting of the node that served the query.
    public var grafana: String?
    /// Nodes that did not respond. Their rows are included only where other nodes have replicas of them.
    public var missing: [NodeName] = []

    public init() {}
}

/// One page of the cluster-wide archive of finished tasks.
public struct ArchiveReport: Sendable, Hashable {
    public var page: ArchivePage
    /// Nodes that did not respond. Their tasks are included only where other nodes have replicas of them.
    public var missing: [NodeName]

    public init(page: ArchivePage = ArchivePage(), missing: [NodeName] = []) {
        self.page = page
        self.missing = missing
    }
}
