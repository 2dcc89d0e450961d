public import ApusHistory
public import ApusPrimitives

/// The history of the whole cluster, as far as a query wants it.
public struct PastReport: Sendable, Hashable {
    public var sums = PastSums()
    /// Ascending by time.
    public var marks: [PastMark] = []
    /// Of the oldest row that any node has.
    public var knownSince: Timestamp?
    /// The setting `grafana` of the node that was asked.
    public var grafana: String?
    /// Nodes that did not answer. Their rows are in the sums as far as others have copies.
    public var missing: [NodeName] = []

    public init() {}
}

/// A page of the register of the whole cluster.
public struct EndedReport: Sendable, Hashable {
    public var page: EndedPage
    /// Nodes that did not answer. Their tasks are in the page as far as others have copies.
    public var missing: [NodeName]

    public init(page: EndedPage = EndedPage(), missing: [NodeName] = []) {
        self.page = page
        self.missing = missing
    }
}
