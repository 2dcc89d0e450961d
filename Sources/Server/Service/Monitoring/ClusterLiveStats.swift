public import ApusPrimitives

/// The cluster at one moment, for those who watch it: what this node knows, and what every node says of itself.
public struct ClusterLiveStats: Sendable, Hashable {
    public struct Member: Sendable, Hashable {
        public var name: NodeName
        public var state: ClusterReport.MemberState
        public var generation: Generation
        /// Where it answers clients.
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
        public var backups: [NodeName]

        public init(id: LedgerID, primary: NodeName, backups: [NodeName]) {
            self.id = id
            self.primary = primary
            self.backups = backups
        }
    }

    public var at: Timestamp
    public var cluster: String
    public var clusterID: ClusterID?
    public var respondingNode: NodeID
    /// Ascending by name.
    public var members: [Member]
    /// 0: there is none yet.
    public var viewNumber: UInt64
    public var voters: [NodeName]
    public var ledgers: [Ledger]
    /// Of those that answer in time.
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

/// The last minutes, as the nodes remember them.
public struct ClusterSamples: Sendable, Hashable {
    /// Ascending by time; a node that was away has gaps.
    public var nodes: [NodeName: [NodeStatsSample]]
    /// Nodes that did not answer. The past of those that are gone went with them.
    public var missing: [NodeName]

    public init(nodes: [NodeName: [NodeStatsSample]], missing: [NodeName]) {
        self.nodes = nodes
        self.missing = missing
    }
}
