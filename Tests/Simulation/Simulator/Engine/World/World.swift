import ApusNodeCore
package import ApusPrimitives
import ApusSecurity
import Logging

/// A simulated cluster in one process and on one thread. Every node runs its real actors, on a virtual clock, network,
/// disk and Redis. The same settings produce the same sequence of events, which `traceHash` verifies.
///
/// A world belongs to the thread that created it. Several worlds may run at once, each on its own thread. Events happen
/// only during `run`, so the caller can inspect the cluster and inject faults between two calls.
///
///     let world = World(WorldSettings(seed: 1, nodes: 3))
///     for node in world.nodes { node.start() }
///     world.run(until: { world.nodes.allSatisfy { $0.state == .up } }, atMost: .seconds(20))
///     world.nodes[0].callService { await $0.submission.submit(specs) } _: { outcomes in ... }
///     world.schedule(after: .seconds(1)) { world.nodes[1].crash(.kill) }
///     world.network.cutPath(from: 0, to: 2)
///     world.run(for: .seconds(10))
///     world.shutDown()
///
/// `@unchecked`: used only on the thread that created it, which is asserted for every enqueued job.
package final class World: @unchecked Sendable {
    package let settings: WorldSettings
    /// The virtual clock and the queue of future events.
    package let timeline: Timeline
    package let network: VirtualNetwork
    /// The simulated Redis server. Nil if the nodes use a `StaticRegistry` instead.
    package let redis: VirtualRedis?
    /// The record of handler runs, which the checkers read.
    package let observations: Observations
    /// All nodes in the order of their creation. `SimulatedNode.index` is the index in this array.
    package private(set) var nodes: [SimulatedNode] = []
    /// The contents of a new node's key file. Nil if the cluster has no key.
    var keys: KeyRing?
    private var random: SeededGenerator

    /// Turns on `invariant` checks, which are off in an optimized build. It runs once, so a planted bug can turn them off again.
    package static let enableInvariants: Void = { InvariantChecks.isEnabled = true }()

    package init(_ settings: WorldSettings) {
        Self.enableInvariants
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
        timeline.run(until: timeline.now + limit, stoppingWhen: condition)
    }

    /// Schedules `action` to be called from `run` after `delay`. Pauses and crashes of nodes do not affect the action,
    /// so this method suits clients and faults.
    @discardableResult
    package func schedule(after delay: Duration, _ action: @escaping () -> Void) -> VirtualTimer {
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
    package func makeRandomGenerator(label: String) -> SeededGenerator {
        var hash: UInt64 = 0xcbf2_9ce4_8422_2325
        for byte in label.utf8 { hash = (hash ^ UInt64(byte)) &* 0x100_0000_01b3 }
        return SeededGenerator(seed: settings.seed ^ hash)
    }

    // MARK: Nodes

    /// Adds a stopped node with an empty disk. Call `start()` on the node to run it.
    ///
    /// - Parameters:
    ///   - seedIndexes: The indexes of the seed nodes, or nil for the first three nodes. Without a registry, the first
    ///     seed creates the cluster.
    ///   - name: The node's name, or nil for a unique name. Pass the name of an existing node to replace that node.
    @discardableResult
    package func addNode(seeds seedIndexes: [Int]? = nil, named name: NodeName? = nil) -> SimulatedNode {
        let index = nodes.count
        let seeds = (seedIndexes ?? Array(0..<min(3, max(1, settings.nodes)))).map { network.gossipAddress($0) }
        let node = SimulatedNode(index: index, name: name, world: self, seeds: seeds, seed: random.next())
        nodes.append(node)
        return node
    }

    /// Nodes of other clusters that have the same cluster name. Each runs on the machine of a stopped node.
    private var foreignNodes: [SimulatedNode] = []

    /// Adds a node that creates a separate cluster at the address of the machine `hostIndex`. The node has an empty
    /// disk and no registry.
    package func addForeignNode(at hostIndex: Int, named name: NodeName) -> SimulatedNode {
        let foreignNode = SimulatedNode(
            index: hostIndex, name: name, world: self, seeds: [network.gossipAddress(hostIndex)],
            seed: random.next(),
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
        for node in nodes { node.disk.stall.endAll() }
        timeline.removeAllEvents()
        beforeProcessStops = {}
        network.tap = nil
    }
}
