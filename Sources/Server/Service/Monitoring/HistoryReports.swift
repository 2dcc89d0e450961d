public import ApusHistory
public import ApusPrimitives

/// The history of the whole cluster, as far as a query wants it.
public struct HistoryReport: Sendable, Hashable {
    public var sums = HistoryAggregate()
    /// Ascending by time.
    public var annotations: [HistoryAnnotation] = []
    /// Of the oldest row that any node has.
    public var availableSince: Timestamp?
    /// The setting `grafana` of the node that was asked.
    public var grafana: String?
    /// Nodes that did not answer. Their rows are in the sums as far as others have copies.
    public var missing: [NodeName] = []

    public init() {}
}

/// A page of the register of the whole cluster.
public struct ArchiveReport: Sendable, Hashable {
    public var page: ArchivePage
    /// Nodes that did not answer. Their tasks are in the page as far as others have copies.
    public var missing: [NodeName]

    public init(page: ArchivePage = ArchivePage(), missing: [NodeName] = []) {
        self.page = page
        self.missing = missing
    }
}
