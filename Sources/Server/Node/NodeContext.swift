import ApusEventLoop
import ApusJournal
import ApusPeers
import ApusPrimitives
import ApusRegistry
import ApusService
import ApusViews
import Logging
import Synchronization

/// The configuration, services and state shared by a node's components, all of which run on `scheduler`.
final class NodeContext: Sendable {
    let configuration: NodeConfiguration
    let scheduler: any Scheduler
    let loop: NodeLoop
    let transport: any PeerTransport
    let authenticator: PeerAuthenticator
    let registry: any Registry
    let volume: any Volume
    /// The volume that stores large results.
    let resultFiles: any Volume
    /// Returns the time of the event loop's last turn. Callable from any thread.
    let lastTurn: @Sendable () -> Instant
    /// Returns statistics about the event loop's turns. Must be called on the event loop.
    let turns: @Sendable () -> LoopTurnStats
    let discard: @Sendable (DeferredRelease) -> Void
    /// The addresses of this machine. If nil, exit evidence from any machine counts as local. See
    /// `GossipProtocol.Settings`.
    let ownHosts: Set<String>?
    /// The executor for handlers, or nil for Swift's global pool.
    let handlerExecutor: (any TaskExecutor)?
    /// Tracks tasks and messages that may crash the process. Nil disables crash isolation.
    let suspects: CrashSuspects?
    let workFiles: WorkFiles?
    let logger: Logger
    let profile: MemberProfile
    let meters: NodeMeters
    let ignored: IgnoredErrors
    let missingLinks = MissingLinks()
    let workerPresence = WorkerPresence()
    let tokenless = UnauthenticatedHosts()
    /// Open while this node holds a permit, even while it drains.
    let permit = PermitWindow()
    let unauthenticatedPeers = UnauthenticatedPeerLog()
    let startupReadiness = StartupReadiness()
    let typeSearch = TypeLookupLimiter()
    let startedAt: Instant
    let roundTripTimes = RoundTripTimes()

    private struct Shared {
        var identity: NodeID
        var links: [NodeName: NodeID] = [:]  // Bound: one entry per member.
        var linkChanges: UInt64 = 0
        /// The time at which each link was last lost. Entries expire, because nodes may use a new name on each start
        /// and only recent losses matter.
        var lostLinks = Table<NodeName, Instant>(
            "lost_links", limit: Limits.members, age: .seconds(3600), whenFull: .dropOldest)
        /// Dead processes that an operator has declared permanently gone.
        var dismissed = Table<NodeID, Void>(
            "dismissed_nodes", limit: Limits.members, age: .seconds(86_400), whenFull: .dropOldest)
        /// Peers that should be linked but are not, with the time since which the link has been missing.
        var unlinked: [NodeID: Instant] = [:]  // Bound: one entry per member.
        var relayCount: UInt64 = 0
        var peers: [NodeName: NodeID] = [:]  // Bound: one entry per member.
        var stores: [NodeName: StoreID] = [:]  // Bound: one entry per member.
        /// The task types and queues that each peer runs. A peer that has been down for less than a day is expected
        /// back, so tasks of its types are still accepted.
        var taskTypes = Table<NodeName, (process: NodeID, types: Set<String>, queues: [String])>(
            "task_types_of_nodes", limit: 4 * Limits.members, age: .seconds(86_400), whenFull: .dropOldest)
        /// The union of all types in `taskTypes`.
        var typesOfOthers: Set<String> = []  // Bound: the types in `taskTypes`.
        var typesOfWorkers: Set<String> = []  // Bound: `Limits.workerTypes`.
        var view: View?
        var tokenRules: TokenRules?
        var settings: ClusterSettings?
        var seeds: [Seed]

        mutating func recomputeTypesOfOthers(at now: Instant) {
            typesOfOthers = taskTypes.unexpiredEntries(at: now).reduce(into: []) { $0.formUnion($1.value.types) }
        }
    }
    private let shared: Mutex<Shared>
    /// Not guarded by a lock, because every call between components reads it. It is set before any component runs and
    /// cleared after all have stopped.
    nonisolated(unsafe) private var storedComponents: NodeComponents?

    init(
        configuration: NodeConfiguration, identity: NodeID, profile: MemberProfile, platform: NodePlatform,
        logger: Logger
    ) {
        self.configuration = configuration
        self.profile = profile
        scheduler = platform.scheduler
        loop = NodeLoop(platform.scheduler)
        startedAt = platform.scheduler.now
        transport = platform.transport
        authenticator = platform.authenticator
        registry = platform.registry
        volume = platform.volume
        resultFiles = platform.results
        lastTurn = platform.lastTurn
        turns = platform.turns
        discard = platform.discard
        ownHosts = platform.ownHosts
        handlerExecutor = platform.handlerExecutor
        suspects = platform.suspects
        workFiles = platform.workFiles
        self.logger = logger
        meters = NodeMeters(queues: configuration.metricsQueues)
        ignored = IgnoredErrors(logger: logger)
        shared = Mutex(Shared(identity: identity, seeds: configuration.seeds))
    }

    var name: NodeName { configuration.name }
    var now: Instant { scheduler.now }
    var timestamp: Timestamp { scheduler.timestamp }

    /// The node's name and current generation. Changes when the node is removed from the view and rejoins.
    var identity: NodeID {
        get { shared.withLock { $0.identity } }
        set { shared.withLock { $0.identity = newValue } }
    }

    /// The seeds, with their most recently resolved addresses.
    var seeds: [Seed] {
        get { shared.withLock { $0.seeds } }
        set { shared.withLock { $0.seeds = newValue } }
    }

    /// The installed view, or the view that was on disk at startup.
    var view: View? {
        get { shared.withLock { $0.view } }
        set {
            shared.withLock { shared in
                shared.view = newValue
                guard let settings = newValue?.settings else { return }
                let rules = shared.tokenRules
                if rules?.isRequired != settings.requiresTokens || rules?.tokens != settings.tokens {
                    shared.tokenRules = TokenRules(settings)
                }
            }
        }
    }

    /// The API token rules. They are updated together with `view`, and therefore before any component learns of the new
    /// view.
    var tokenRules: TokenRules? { shared.withLock { $0.tokenRules } }

    /// The settings of the view that this process has installed, or nil if it has installed none.
    var settings: ClusterSettings? {
        get { shared.withLock { $0.settings } }
        set { shared.withLock { $0.settings = newValue } }
    }

    /// The node's components. Set once, before any of them runs.
    var components: NodeComponents {
        get {
            guard let storedComponents else { preconditionFailure("not yet composed") }
            return storedComponents
        }
        set { storedComponents = newValue }
    }

    /// Breaks the reference cycle between the context and the components, so that they can be deallocated.
    func releaseComponents() { storedComponents = nil }

    // MARK: Links

    /// The processes that this node should be linked to, by name.
    var peers: [NodeName: NodeID] {
        get { shared.withLock { $0.peers } }
        set {
            shared.withLock { [now] shared in
                shared.peers = newValue
                let missing = newValue.values.filter { shared.links[$0.name] != $0 }
                shared.unlinked = Dictionary(
                    missing.map { ($0, shared.unlinked[$0] ?? now) }, uniquingKeysWith: { first, _ in first })
            }
        }
    }

    /// Returns the time since which the link to `process` has been missing, or nil if the link is up or not needed.
    func unlinkedSince(_ process: NodeID) -> Instant? { shared.withLock { $0.unlinked[process] } }
    /// Counts a relayed message and returns the new count.
    func nextRelayNumber() -> UInt64 {
        shared.withLock { shared in
            shared.relayCount += 1
            return shared.relayCount
        }
    }

    /// Returns the store ID of the process that currently has this name.
    func store(of name: NodeName) -> StoreID? { shared.withLock { $0.stores[name] } }
    func setStores(_ stores: [NodeName: StoreID]) { shared.withLock { $0.stores = stores } }

    /// Returns whether the current process with this name is linked. A link to an earlier generation, which may still
    /// be open, does not count.
    func isLinked(_ name: NodeName) -> Bool {
        shared.withLock { shared in shared.peers[name].map { shared.links[name] == $0 } ?? false }
    }
    func isLinked(_ id: NodeID) -> Bool { shared.withLock { $0.links[id.name] == id } }
    func recordLinkUp(_ id: NodeID) {
        shared.withLock { shared in
            shared.links[id.name] = id
            shared.unlinked[id] = nil
            shared.linkChanges += 1
        }
    }
    /// Returns the task types that a process has advertised, or nil if it has not advertised any yet.
    func taskTypes(of id: NodeID) -> Set<String>? {
        shared.withLock { [now] shared in
            shared.taskTypes.value(of: id.name, at: now).flatMap { $0.process == id ? $0.types : nil }
        }
    }
    /// Returns the queues that a process has advertised. Empty means all queues.
    func queues(of id: NodeID) -> [String] {
        shared.withLock { [now] shared in
            shared.taskTypes.value(of: id.name, at: now).flatMap { $0.process == id ? $0.queues : nil } ?? []
        }
    }
    func setTaskTypes(_ types: Set<String>, in queues: [String], of id: NodeID) {
        shared.withLock { [now] shared in
            shared.taskTypes.set(id.name, to: (id, types, queues), at: now)
            shared.recomputeTypesOfOthers(at: now)
        }
    }
    /// Removes the task types of nodes that have been gone for a day. Linked nodes advertise only once per link, so
    /// their entries are renewed.
    func expireDepartedNodes() {
        shared.withLock { [now] shared in
            for name in shared.links.keys.sorted() { shared.taskTypes.renew(name, at: now) }
            shared.taskTypes.removeExpired(at: now)
            shared.recomputeTypesOfOthers(at: now)
        }
    }
    var tableStats: [TableStats] {
        shared.withLock { [now] shared in
            [shared.taskTypes.stats(at: now), shared.lostLinks.stats(at: now), shared.dismissed.stats(at: now)]
        }
    }
    /// The task types that any other node runs, or ran within the last day.
    var taskTypesOfOthers: Set<String> { shared.withLock { $0.typesOfOthers } }
    /// The task types that workers serve or recently served, as far as this node knows.
    var taskTypesOfWorkers: Set<String> {
        get { shared.withLock { $0.typesOfWorkers } }
        set { shared.withLock { $0.typesOfWorkers = newValue } }
    }
    /// Records that the link to a peer is down.
    ///
    /// - Parameter isLost: Whether the peer closed the link without a goodbye.
    func recordLinkDown(_ id: NodeID, isLost: Bool) {
        shared.withLock { [now] shared in
            if isLost {
                shared.lostLinks.set(id.name, to: now, at: now)
            }
            if shared.links[id.name] == id { shared.links[id.name] = nil }
            if shared.peers[id.name] == id { shared.unlinked[id] = now }
            shared.linkChanges += 1
        }
    }
    func dismiss(_ process: NodeID) {
        shared.withLock { [now] shared in _ = shared.dismissed.set(process, to: (), at: now) }
    }
    func isDismissed(_ process: NodeID) -> Bool {
        shared.withLock { [now] in $0.dismissed.value(of: process, at: now) != nil }
    }
    /// Returns when a process with this name last closed its link without a goodbye.
    func linkLossTime(to name: NodeName) -> Instant? {
        shared.withLock { [now] shared in shared.lostLinks.value(of: name, at: now) }
    }
    /// The number of times that any link went up or down.
    var linkChanges: UInt64 { shared.withLock { $0.linkChanges } }
}
