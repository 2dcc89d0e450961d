package import ApusJournal
package import ApusNodeCore
package import ApusPeers
package import ApusPrimitives
import ApusSecurity
package import ApusTaskLedger
package import Logging

/// A simulated cluster in one process and on one thread. Every node runs its real actors, on a virtual clock, network,
/// disk and Redis. The same settings produce the same sequence of events, which `traceHash` verifies.
///
/// A world belongs to the thread that created it. Several worlds may run at once, each on its own thread. Events happen
/// only during `run`, so the caller can inspect the cluster and inject faults between two calls.
///
///     let world = World(WorldSettings(seed: 1, nodes: 3))
///     for node in world.nodes { node.start() }
///     world.run(until: { world.nodes.allSatisfy { $0.state == .up } }, atMost: .seconds(20))
///     world.nodes[0].call { await $0.submission.submit(specs) } _: { outcomes in ... }   // nil: the process died first
///     world.after(.seconds(1)) { world.nodes[1].crash(.kill) }
///     world.network.cut(from: 0, to: 2)
///     world.run(for: .seconds(10))
///     world.shutDown()
///
/// `@unchecked`: used only on the thread that created it, which is asserted for every enqueued job.
package final class World: @unchecked Sendable {
    package let settings: WorldSettings
    /// The virtual clock and the queue of future events.
    package let timeline: Timeline
    package let network: VirtualNetwork
    /// Nil if the nodes use a `StaticRegistry` instead of Redis.
    package let redis: VirtualRedis?
    /// The record of handler runs, which the checkers read.
    package let observations: Observations
    /// All nodes in the order of their creation. `SimulatedNode.index` is the index in this array.
    package private(set) var nodes: [SimulatedNode] = []
    /// The contents of a new node's key file. Nil if the cluster has no key.
    var keys: KeyRing?
    private var random: SeededGenerator

    package init(_ settings: WorldSettings) {
        self.settings = settings
        random = SeededGenerator(seed: settings.seed)
        timeline = Timeline(seed: random.next(), trace: settings.trace, yieldChance: settings.yieldChance)
        network = VirtualNetwork(timeline: timeline, settings: settings.network, seed: random.next())
        redis = settings.hasRedis ? VirtualRedis(timeline: timeline, seed: random.next()) : nil
        observations = Observations(timeline: timeline)
        if settings.hasClusterKey { keys = KeyRing(ClusterKey(secret: Array(repeating: 1, count: Secret.bytes))) }
        for _ in 0..<settings.nodes { addNode() }
    }

    // MARK: Time

    /// The true time since the world was created. Each node's `VirtualClock` deviates from this time.
    package var now: Instant { timeline.now }

    /// Runs the simulation for `duration` of virtual time.
    package func run(for duration: Duration) { _ = timeline.run(until: timeline.now + duration) { false } }

    /// Runs the simulation until `condition` holds. The condition is evaluated after every event.
    /// - Returns: Whether the condition held within `limit`.
    @discardableResult
    package func run(until condition: () -> Bool, atMost limit: Duration) -> Bool {
        timeline.run(until: timeline.now + limit, condition)
    }

    /// Schedules `action` to be called from `run` after `delay`. Pauses and crashes of nodes do not affect the action,
    /// so this method suits clients and faults.
    @discardableResult
    package func after(_ delay: Duration, _ action: @escaping () -> Void) -> VirtualTimer {
        timeline.schedule(after: delay, action)
    }

    /// Called after every event, to check invariants. An expensive inspection here slows the simulation down.
    package var afterEvent: (() -> Void)? {
        get { timeline.afterEvent }
        set { timeline.afterEvent = newValue }
    }

    /// The hash of all events so far.
    package var traceHash: UInt64 { timeline.trace.hash }
    /// The number of events dispatched so far.
    package var eventCount: UInt64 { timeline.eventCount }

    /// Returns an independent random generator for `label`, so that one consumer's draws do not change another's
    /// numbers.
    package func makeGenerator(_ label: String) -> SeededGenerator {
        var hash: UInt64 = 0xcbf2_9ce4_8422_2325
        for byte in label.utf8 { hash = (hash ^ UInt64(byte)) &* 0x100_0000_01b3 }
        return SeededGenerator(seed: settings.seed ^ hash)
    }

    // MARK: Nodes

    /// Adds a stopped node with an empty disk. Call `start()` on the node to run it.
    ///
    /// - Parameters:
    ///   - others: The indexes of the seed nodes, or nil for the first three nodes. Without a registry, the first seed
    ///     founds the cluster.
    ///   - name: The node's name, or nil for a unique name. Pass the name of an existing node to replace that node.
    @discardableResult
    package func addNode(seeds others: [Int]? = nil, named name: NodeName? = nil) -> SimulatedNode {
        let index = nodes.count
        let seeds = (others ?? Array(0..<min(3, max(1, settings.nodes)))).map { VirtualNetwork.gossipAddress($0) }
        let node = SimulatedNode(index: index, name: name, world: self, seeds: seeds, seed: random.next())
        nodes.append(node)
        return node
    }

    /// Nodes of other clusters that have the same cluster name. Each runs on the machine of a stopped node.
    private var foreignNodes: [SimulatedNode] = []

    /// Adds a node that founds another cluster at the address of machine `host`. The node has an empty disk and no
    /// registry.
    package func addForeignNode(at host: Int, named name: NodeName) -> SimulatedNode {
        let foreignNode = SimulatedNode(
            index: host, name: name, world: self, seeds: [VirtualNetwork.gossipAddress(host)], seed: random.next(),
            isForeign: true)
        foreignNodes.append(foreignNode)
        return foreignNode
    }

    func logger(for node: SimulatedNode) -> Logger {
        let log = VirtualLog(
            node: node.index, timeline: timeline, sink: settings.logSink, logLevel: settings.logLevel)
        return Logger(label: "apus", factory: { _ in log })
    }

    /// The nodes that have a process, including paused nodes.
    package var runningNodes: [SimulatedNode] { nodes.filter { $0.core != nil } }

    /// Called just before a process exits or is paused, for any reason.
    package var beforeProcessStops: () -> Void = {}

    /// Kills all nodes and breaks the reference cycles between their actors, to free the memory. The world is unusable
    /// afterwards.
    package func shutDown() {
        for node in nodes + foreignNodes where node.isUp { node.crash(.kill) }
        timeline.removeAllEvents()
        beforeProcessStops = {}
        network.tap = nil
    }
}

/// The configuration of a `World` and its nodes.
package struct WorldSettings: Sendable {
    package var seed: UInt64
    /// The initial number of nodes. All nodes are initially stopped.
    package var nodes: Int
    package var slots = 4
    package var maxQueued = 10_000
    /// The approximate memory limit for a ledger's idempotency keys, in bytes. Nil uses the production limit.
    package var maxKeyBytes: Int?
    /// Limits on the finished tasks that a ledger retains.
    package var retention = Retention()
    /// The number of ledgers of departed nodes beyond which a new node reuses the oldest such ledger.
    package var spareLedgers = Limits.spareLedgers
    /// The number of tasks that a node processes per step. The default is so small that a failover takes many steps, as
    /// it would with a million tasks.
    package var tasksPerStep = 5
    /// Virtual time that the event loop spends on each task it visits. A high cost makes a thousand tasks as slow as a
    /// million.
    package var stepCost = Duration.zero
    /// Whether each node has its own machine, so that a connection error from a peer's machine is not in itself proof
    /// of an exit.
    package var usesSeparateMachines = false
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
    /// How long the idempotency key of a schedule's firing is retained, in milliseconds.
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
    package var hasShortRetention: Bool { hasRedis && retention.cachedOutcomes < Limits.cachedOutcomes }

    package init(seed: UInt64, nodes: Int) {
        self.seed = seed
        self.nodes = nodes
    }
}
