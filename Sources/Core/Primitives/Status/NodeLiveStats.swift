/// What a node says of itself some times a second while somebody watches the cluster. Counters only grow while its process
/// lives, so that nothing is missed with one that is lost.
public struct NodeLiveStats: Hashable, Sendable {
    public struct Queue: Hashable, Sendable {
        public var name: String
        public var ready: UInt64
        public var running: UInt64
        /// How long its oldest ready task has been waiting; nil: none is ready.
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

    /// Tasks of one owner.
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
    /// Tasks in its slots.
    public var running: [OwnerCount] = []
    /// Tasks of others that it has run.
    public var stolen: [OwnerCount] = []
    public var accepted: UInt64 = 0
    public var completed: UInt64 = 0
    public var failed: UInt64 = 0
    /// Tasks that have failed for good, and are kept.
    public var deadLetters: UInt64 = 0
    /// Of the tasks that it owns: those queues first whose oldest task waits the longest.
    public var queues: [Queue] = []
    public var ledgers: [Ledger] = []
    /// Those that it has made lately.
    public var failovers: [Failover] = []

    public init(node: NodeID, slots: UInt32) {
        self.node = node
        self.slots = slots
    }
}

/// What a node did in one second.
public struct NodeStatsSample: Hashable, Sendable {
    /// Seconds since 1970.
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
    /// Queues of a pulse.
    public static let liveStatsQueues = 20
    /// Takeovers of a pulse.
    public static let liveStatsFailovers = 16
    /// Seconds of its past that a node remembers.
    public static let statsSamples = 600
}
