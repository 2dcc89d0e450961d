public import ApusHistory
public import ApusPrimitives

/// The part of the cluster's metrics history that matches a query.
public struct HistoryReport: Sendable, Hashable {
    public var sums = HistoryAggregate()
    /// The annotations in the queried period, oldest first.
    public var annotations: [HistoryAnnotation] = []
    /// The time of the oldest history row on any node. Nil if there is no history.
    public var availableSince: Timestamp?
    /// The `grafana` setting of the node that served the query. Nil if it is not set.
    public var grafana: String?
    /// The nodes that did not respond. Their history rows are included only if other nodes store replicas of those
    /// rows.
    public var missing: [NodeName] = []

    public init() {}
}

/// One page of the cluster-wide archive of finished tasks.
public struct ArchiveReport: Sendable, Hashable {
    public var page: ArchivePage
    /// The nodes that did not respond. Their archived tasks are included only if other nodes store replicas of those
    /// tasks.
    public var missing: [NodeName]

    public init(page: ArchivePage = ArchivePage(), missing: [NodeName] = []) {
        self.page = page
        self.missing = missing
    }
}
