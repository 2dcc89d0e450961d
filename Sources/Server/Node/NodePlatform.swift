package import ApusEventLoop
package import ApusJournal
package import ApusPeers
package import ApusPrimitives
package import ApusRegistry

/// Sends datagrams through a UDP socket or a simulated network.
package protocol DatagramChannel: AnyObject, Sendable {
    func send(_ bytes: [UInt8], to address: Address)
    func close()
}

/// The environment of a node: its event loop, network, registry and data directory, either real or simulated.
///
/// The node's components depend only on this type. In production, `Node` builds it from libuv, TCP, Redis and files.
package struct NodePlatform: Sendable {
    /// Opens the gossip socket. Both callbacks run on the event loop: `received` for each datagram, and `unreachable`
    /// when a datagram was sent to a closed port.
    package typealias OpenGossip =
        @Sendable (
            _ received: @escaping @Sendable (ArraySlice<UInt8>, Address) -> Void,
            _ unreachable: @escaping @Sendable (Address) -> Void
        ) throws -> any DatagramChannel

    /// A function that registers `report` to be called when the event loop has not run for longer than `threshold`,
    /// because the process was suspended or the machine slept. `report` runs on the event loop before any other work.
    package typealias ObservePauses =
        @Sendable (_ threshold: Duration, _ report: @escaping @Sendable (Duration) -> Void) -> Void

    package var scheduler: any Scheduler
    package var transport: PeerLinks
    package var authenticator: PeerAuthenticator
    package var registry: any Registry
    package var volume: any Volume
    /// A second volume on the data directory for large results, so that their I/O does not delay the journal.
    package var results: any Volume
    package var directories: any LocalDirectories
    package var history: HistoryPlatform
    package var openGossip: OpenGossip
    package var observePauses: ObservePauses
    /// Returns the time of the event loop's last iteration. Callable from any thread.
    package var lastTurn: @Sendable () -> Instant
    /// Returns statistics about the durations of event loop iterations. Must be called on the event loop.
    package var turns: @Sendable () -> LoopTurnStats
    /// Deallocates a large value off the event loop. Freeing a ledger with a million tasks would stall the loop.
    package var discard: @Sendable (DeferredRelease) -> Void
    /// The IP addresses of this machine, used to decide whether a peer that exited ran on the same machine. If nil,
    /// every peer counts as local. See `GossipProtocol.Settings`.
    package var ownHosts: Set<String>?  // Bound: at most one entry per address of this machine.
    /// The executor for handlers, or nil for Swift's global pool.
    package var handlerExecutor: (any TaskExecutor)?
    /// The tracker of tasks that may have crashed a node. Nil disables crash isolation, as in the simulator, whose
    /// nodes share one process.
    package var suspects: CrashSuspects?
    /// Deletes old files from the handlers' work directory. Nil if handlers have no work directory.
    var workFiles: WorkFiles?
    /// Measures the process. Nil without a memory limit, and in the simulator, whose nodes share one process.
    var memory: ResidentMemory?
    /// The seed for all of the node's random number generators.
    package var seed: UInt64

    package init(
        scheduler: any Scheduler, transport: PeerLinks, authenticator: PeerAuthenticator,
        registry: any Registry, volume: any Volume,
        results: any Volume, directories: any LocalDirectories, history: HistoryPlatform,
        openGossip: @escaping OpenGossip, observePauses: @escaping ObservePauses,
        lastTurn: @escaping @Sendable () -> Instant, turns: @escaping @Sendable () -> LoopTurnStats,
        discard: @escaping @Sendable (DeferredRelease) -> Void, ownHosts: Set<String>?,
        handlerExecutor: (any TaskExecutor)?, suspects: CrashSuspects? = nil, seed: UInt64
    ) {
        self.suspects = suspects
        self.scheduler = scheduler
        self.transport = transport
        self.authenticator = authenticator
        self.registry = registry
        self.volume = volume
        self.results = results
        self.directories = directories
        self.history = history
        self.openGossip = openGossip
        self.observePauses = observePauses
        self.lastTurn = lastTurn
        self.turns = turns
        self.discard = discard
        self.ownHosts = ownHosts
        self.handlerExecutor = handlerExecutor
        self.seed = seed
    }
}
