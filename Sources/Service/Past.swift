public import ApusPast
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

extension ClusterService {
    /// Since when something has held without a break: to the minute within three hours, else to the quarter of an hour.
    ///
    /// - Parameter holds: nil: the figures do not tell, as when nothing ran.
    /// - Returns: nil: it does not hold in the newest row that tells.
    public func since(
        taskType: String? = nil, queue: String? = nil, now: Timestamp, while holds: (PastFigures) -> Bool?
    ) async -> Timestamp? {
        let turn = PastStep.quarter.begin(of: now - .seconds(3 * 3600))
        let minutes = PastQuery(from: turn, until: now, step: .minute, taskType: taskType, queue: queue)
        let recent = await past(minutes).sums.begin(while: holds)
        guard recent.isOpen else { return recent.at }
        let quarters = PastQuery(
            from: now - .seconds(7 * 86_400), until: turn, step: .quarter, taskType: taskType, queue: queue)
        return await past(quarters).sums.begin(while: holds).at ?? recent.at
    }
}
