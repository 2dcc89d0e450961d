/// The statistics that a node reports several times a second while a client is monitoring the cluster. The counters are
/// cumulative since process start, so a lost report loses no data.
public struct NodeLiveStats: Hashable, Sendable {
    public struct Queue: Hashable, Sendable {
        public var name: String
        public var ready: UInt64
        public var running: UInt64
        /// How long the queue's oldest ready task has been waiting. Nil if no task is ready.
        public var oldestAge: Duration?

        public init(name: String, ready: UInt64, running: UInt64, oldestAge: Duration?) {
            self.name = name
            self.ready = ready
            self.running = running
            self.oldestAge = oldestAge
        }
    }

    public struct Ledger: Hashable, Sendable {
        public var id: LedgerID
        public var unfinished: UInt64

        public init(id: LedgerID, unfinished: UInt64) {
            self.id = id
            self.unfinished = unfinished
        }
    }

    /// A task count, and the node that owns the counted tasks.
    public struct OwnerCount: Hashable, Sendable {
        public var owner: NodeName
        public var count: UInt64

        public init(owner: NodeName, count: UInt64) {
            self.owner = owner
            self.count = count
        }
    }

    public var node: NodeID
    public var slots: UInt32
    public var load = LoadDigest()
    /// The number of tasks running in this node's slots, grouped by the node that owns the tasks.
    public var running: [OwnerCount] = []
    /// The number of other nodes' tasks that this node has run, grouped by the node that owns the tasks.
    public var stolen: [OwnerCount] = []
    public var accepted: UInt64 = 0
    public var completed: UInt64 = 0
    public var failed: UInt64 = 0
    /// The number of retained dead letters.
    public var deadLetters: UInt64 = 0
    /// The queues of the tasks that this node owns, starting with the queue whose oldest task has waited longest.
    public var queues: [Queue] = []
    public var ledgers: [Ledger] = []
    /// The recent failovers in which this node became the primary.
    public var failovers: [Failover] = []

    public init(node: NodeID, slots: UInt32) {
        self.node = node
        self.slots = slots
    }
}

/// A node's activity during one second.
public struct NodeStatsSample: Hashable, Sendable {
    /// The time of the sample, in seconds since 1970.
    public var second: Int64
    public var accepted: UInt32
    public var completed: UInt32
    public var failed: UInt32
    public var ready: UInt32
    public var running: UInt32
    /// How long the oldest ready task had been waiting, in tenths of a second.
    public var oldestAge: UInt32

    public init(
        second: Int64, accepted: UInt32, completed: UInt32, failed: UInt32, ready: UInt32, running: UInt32,
        oldestAge: UInt32
    ) {
        self.second = second
        self.accepted = accepted
        self.completed = completed
        self.failed = failed
        self.ready = ready
        self.running = running
        self.oldestAge = oldestAge
    }
}

extension Limits {
    /// The maximum number of queues in one `NodeLiveStats` report.
    public static let liveStatsQueues = 20
    /// The maximum number of failovers in one `NodeLiveStats` report.
    public static let liveStatsFailovers = 16
    /// The number of one-second samples that a node retains.
    public static let statsSamples = 600
}
