package import ApusEventLoop
package import ApusJournal
package import ApusPeers
package import ApusPrimitives
package import ApusRegistry

/// Sends datagrams: a UDP socket, or a simulated network.
package protocol DatagramChannel: AnyObject, Sendable {
    func send(_ bytes: [UInt8], to address: Address)
    func close()
}

/// What a node stands on: a loop, a network, a registry and a folder on a disk; or the simulator's.
///
/// The actors of a node know only this. In production `Node` puts it together from libuv, TCP, Redis and files.
package struct NodePlatform: Sendable {
    /// Opens the gossip socket. Both functions are called on the loop: a datagram came; a datagram could not be delivered,
    /// since nobody listens at the address.
    package typealias OpenGossip =
        @Sendable (
            _ received: @escaping @Sendable (ArraySlice<UInt8>, Address) -> Void,
            _ unreachable: @escaping @Sendable (Address) -> Void
        ) throws -> any DatagramChannel

    /// Calls `report` on the loop, before anything else runs, when more than `threshold` passed between two turns of the
    /// loop: the process was stopped, or the machine slept.
    package typealias ObservePauses =
        @Sendable (_ threshold: Duration, _ report: @escaping @Sendable (Duration) -> Void) -> Void

    package var scheduler: any Scheduler
    package var transport: any PeerTransport
    package var authenticator: PeerAuthenticator
    package var registry: any Registry
    package var volume: any Volume
    /// For large results, in the same folder: they do not hold up the journal.
    package var results: any Volume
    package var history: HistoryPlatform
    package var openGossip: OpenGossip
    package var observePauses: ObservePauses
    /// When the loop last turned. From any thread.
    package var lastTurn: @Sendable () -> Instant
    /// How long the loop's turns take. On the loop.
    package var turns: @Sendable () -> LoopTurnStats
    /// Gives memory back that would hold up the loop: a ledger may have a million tasks.
    package var discard: @Sendable (DeferredRelease) -> Void
    /// The addresses of this machine; nil: every machine's word counts as that of this one. See `Membership.Settings`.
    package var ownHosts: Set<String>?  // Bound: addresses of this machine.
    /// Where handlers run; nil: Swift's global pool.
    package var handlerExecutor: (any TaskExecutor)?
    /// Nil: what ends one process is tried in the next one. So it is in the simulator, whose nodes share one.
    package var suspects: CrashSuspects?
    /// Nil: there is no folder that handlers write to.
    var workFiles: WorkFiles?
    /// For every generator of the node.
    package var seed: UInt64

    package init(
        scheduler: any Scheduler, transport: any PeerTransport, authenticator: PeerAuthenticator,
        registry: any Registry, volume: any Volume,
        results: any Volume, history: HistoryPlatform,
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
