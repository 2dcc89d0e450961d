package import ApusJournal
package import ApusNodeCore
package import ApusPeers
import ApusPrimitives
package import ApusTaskLedger
package import Logging

/// The configuration of a `World` and its nodes.
///
/// A flat record of independent settings with defaults, most of which mirror a field of `NodeConfiguration`. Each
/// test overrides one or two of them.
package struct WorldSettings: Sendable {
    package var seed: UInt64
    /// The initial number of nodes. All nodes are initially stopped.
    package var nodes: Int
    package var slots = 4
    package var maxQueued = 10_000
    /// The approximate memory limit for a ledger's idempotency keys, in bytes. Nil uses the production limit.
    package var maxKeyBytes: Int?
    /// The memory limit of each node, not counting what an idle process needs. Nil if there is none.
    package var memoryBytes: Int?
    /// Overrides `memoryBytes`, by node index.
    package var memoryBytesByNode: [Int: Int] = [:]
    /// The size from which payloads stay only on disk, and the size of their cache. Nil uses the production values.
    package var diskPayloads: (thresholdBytes: Int, cacheBytes: Int)?
    /// Limits on the finished tasks that a ledger retains.
    package var retention = Retention()
    /// How long a ledger keeps its key shards after its node has left.
    package var shardMoveDelay = Limits.shardMoveDelay
    /// The feature level at which an earlier release left the cluster, or nil for a new cluster.
    package var initialFeatureLevel: UInt64?
    /// How long such a cluster keeps that release's formats. It is short, so that many runs change formats under load.
    package var rollbackPeriod = Duration.seconds(40)
    /// The number of tasks that a node processes in one slice. The default is very small, so that a failover
    /// takes many slices, as it would with a million tasks.
    package var tasksPerSlice = 5
    /// Virtual time that the event loop spends on each task it visits. A high cost makes a thousand tasks as slow as a
    /// million.
    package var visitCost = Duration.zero
    /// The indices of the nodes whose event loops report full load, so that they batch leases and delay submissions.
    package var busyNodes: Set<Int> = []
    /// Whether each host address is a separate machine. If true, a connection error alone does not prove to a node that
    /// the process of a peer at another address has exited.
    package var usesSeparateMachines = false
    /// Whether nodes decode every message that they encode, and also encode their calls to themselves.
    package var verifiesEncoding = true
    package var hasClusterKey = false
    /// The index of the node that has no handler for `SimulatedHandler.rareType`. Nil if every node has that handler.
    package var nodeWithoutRareType: Int?
    /// The number of replicas of each task.
    package var copies: UInt8 = 2
    package var hasRedis = true
    package var sync = SyncPolicy.always
    package var onSplit = NodeConfiguration.PartitionPolicy.survive
    package var journalSegmentBytes = 4 << 20
    package var inlineResultBytes = 64 << 10
    /// How long a node remembers a task type that no worker serves any longer.
    package var workerTypeRetention = Limits.workerTypeRetention
    /// How long a node remembers departed members.
    package var memberRetention = Duration.seconds(86_400)
    /// How long a node retains the idempotency key that prevents a schedule from firing twice for the same time, in
    /// milliseconds.
    package var firingRetention = Limits.firingKeyMilliseconds
    /// The queues that each node serves, by node index. A node without an entry serves all queues.
    package var queues: [Int: [String]] = [:]
    package var scrubInterval = Duration.seconds(30)
    package var minCopies = 1
    package var links = LinkTuning()
    package var network = NetworkSettings()
    package var disk = DiskSettings()
    /// The probability that a node's event loop yields between two jobs.
    package var yieldChance = 0.05
    /// The maximum drift of a node's clock, as a fraction of true time. Each node's drift is random.
    package var drift = 0.01
    package var trace = TraceOutput.hash
    /// The minimum level of node log messages that are written to `logSink` and to a text trace.
    package var logLevel = Logger.Level.critical
    package var logSink: (@Sendable (_ node: Int, Logger.Level, String) -> Void)?

    /// Whether ledgers evict finished tasks early, so that outcomes soon exist only in Redis.
    package var hasShortRetention: Bool {
        hasRedis && (retention.cachedOutcomes < Limits.cachedOutcomes || memoryBytes != nil)
    }

    func memoryLimit(ofNode index: Int) -> Int? {
        (memoryBytesByNode[index] ?? memoryBytes).map { MemoryBudget.baseBytes + $0 }
    }

    var memoryBudget: MemoryBudget? { memoryBytes.map { MemoryBudget(limit: MemoryBudget.baseBytes + $0) } }

    /// In half of the seeds, keeps every payload only on disk.
    mutating func drawDiskPayloads() {
        var random = SeededGenerator(seed: seed, for: "payloads on disk")
        guard random.drawBool(percent: 50) else { return }
        diskPayloads = (thresholdBytes: 1, cacheBytes: 0)
        journalSegmentBytes = random.drawLogUniform(in: (8 << 10)...(1 << 20))
    }

    package init(seed: UInt64, nodes: Int) {
        self.seed = seed
        self.nodes = nodes
    }
}
