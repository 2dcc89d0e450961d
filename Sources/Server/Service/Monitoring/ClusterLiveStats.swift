public import ApusPrimitives

/// A live snapshot of the cluster for monitoring clients: this node's view of the membership, and each node's own
/// statistics.
public struct ClusterLiveStats: Sendable, Hashable {
    public struct Member: Sendable, Hashable {
        public var name: NodeName
        public var state: ClusterReport.MemberState
        public var generation: Generation
        /// The address of the member's HTTP API.
        public var http: Address

        public init(name: NodeName, state: ClusterReport.MemberState, generation: Generation, http: Address) {
            self.name = name
            self.state = state
            self.generation = generation
            self.http = http
        }
    }

    public struct Ledger: Sendable, Hashable {
        public var id: LedgerID
        public var primary: NodeName
        public var secondaries: [NodeName]

        public init(id: LedgerID, primary: NodeName, secondaries: [NodeName]) {
            self.id = id
            self.primary = primary
            self.secondaries = secondaries
        }
    }

    public var at: Timestamp
    public var cluster: String
    public var clusterID: ClusterID?
    public var respondingNode: NodeID
    /// The members, sorted by name.
    public var members: [Member]
    /// The number of the current view, or 0 if there is no view yet.
    public var viewNumber: UInt64
    public var voters: [NodeName]
    public var ledgers: [Ledger]
    /// The statistics of the nodes that responded in time.
    public var nodes: [NodeName: NodeLiveStats]
    public var pausedQueues: Set<String>

    public init(
        at: Timestamp, cluster: String, clusterID: ClusterID?, respondingNode: NodeID, members: [Member],
        viewNumber: UInt64, voters: [NodeName], ledgers: [Ledger], nodes: [NodeName: NodeLiveStats],
        pausedQueues: Set<String>
    ) {
        self.at = at
        self.cluster = cluster
        self.clusterID = clusterID
        self.respondingNode = respondingNode
        self.members = members
        self.viewNumber = viewNumber
        self.voters = voters
        self.ledgers = ledgers
        self.nodes = nodes
        self.pausedQueues = pausedQueues
    }
}

/// The per-second samples of the last minutes, which the nodes hold in memory.
public struct ClusterSamples: Sendable, Hashable {
    /// Each node's samples, oldest first. A node has no samples for the time in which it was down.
    public var nodes: [NodeName: [NodeStatsSample]]
    /// Nodes that did not respond. The samples of a stopped node are lost.
    public var missing: [NodeName]

    public init(nodes: [NodeName: [NodeStatsSample]], missing: [NodeName]) {
        self.nodes = nodes
        self.missing = missing
    }
}
