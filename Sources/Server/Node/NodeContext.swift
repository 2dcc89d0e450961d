import ApusEventLoop
import ApusJournal
import ApusPeers
import ApusPrimitives
import ApusRegistry
import ApusService
import ApusViews
import Logging
import Synchronization

/// What the actors of a node share. All of them run on `scheduler`.
final class NodeContext: Sendable {
    let configuration: NodeConfiguration
    let scheduler: any Scheduler
    let loop: NodeLoop
    let transport: any PeerTransport
    let authenticator: PeerAuthenticator
    let registry: any Registry
    let volume: any Volume
    /// For large results.
    let resultFiles: any Volume
    /// When the loop last turned. From any thread.
    let lastTurn: @Sendable () -> Instant
    /// On the loop.
    let turns: @Sendable () -> LoopTurnStats
    let discard: @Sendable (DeferredRelease) -> Void
    /// The addresses of this machine; nil: every machine's word counts as that of this one. See `Membership.Settings`.
    let ownHosts: Set<String>?
    /// Where handlers run; nil: Swift's global pool.
    let handlerExecutor: (any TaskExecutor)?
    /// What may end a process; nil: nobody looks.
    let suspects: CrashSuspects?
    let workFiles: WorkFiles?
    let logger: Logger
    let profile: MemberProfile
    let meters: NodeMeters
    let ignored: IgnoredErrors
    let missingLinks = MissingLinks()
    let workerPresence = WorkerPresence()
    let tokenless = UnauthenticatedHosts()
    /// Open while this node has a permit, also when it drains.
    let permit = PermitWindow()
    let unauthenticatedPeers = UnauthenticatedPeerLog()
    let startupReadiness = StartupReadiness()
    let typeSearch = TypeLookupLimiter()
    let startedAt: Instant
    let roundTripTimes = RoundTripTimes()

    private struct Shared {
        var identity: NodeID
        var links: [NodeName: NodeID] = [:]  // Bound: members.
        var linkChanges: UInt64 = 0
        /// Nodes may have a new name each time that they start; only the last moments are asked for.
        var lostLinks = Table<NodeName, Instant>(
            "lost_links", limit: Limits.members, age: .seconds(3600), whenFull: .dropOldest)
        /// Somebody has said of these dead processes that they will not come back.
        var dismissed = Table<NodeID, Void>(
            "dismissed_nodes", limit: Limits.members, age: .seconds(86_400), whenFull: .dropOldest)
        /// Processes that are to be linked, and are not: since when.
        var unlinked: [NodeID: Instant] = [:]  // Bound: members.
        var relayCount: UInt64 = 0
        var peers: [NodeName: NodeID] = [:]  // Bound: members.
        var stores: [NodeName: StoreID] = [:]  // Bound: members.
        /// A node that is away for less than a day is expected back, and its tasks are taken.
        var taskTypes = Table<NodeName, (process: NodeID, types: Set<String>, queues: [String])>(
            "task_types_of_nodes", limit: 4 * Limits.members, age: .seconds(86_400), whenFull: .dropOldest)
        /// Of all of them.
        var typesOfOthers: Set<String> = []  // Bound: `taskTypes`.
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
    /// No lock guards it, since every call between actors reads it: it is set before anything runs, and taken away when
    /// nothing does any more.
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

    /// This life of the node. It changes when the node finds itself removed and returns.
    var identity: NodeID {
        get { shared.withLock { $0.identity } }
        set { shared.withLock { $0.identity = newValue } }
    }

    /// Where to look for the cluster, as the name service says now.
    var seeds: [Seed] {
        get { shared.withLock { $0.seeds } }
        set { shared.withLock { $0.seeds = newValue } }
    }

    /// The view that is installed, or that the disk had when this process began.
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

    /// They change with `view`, and so before anybody is told that a view is installed.
    var tokenRules: TokenRules? { shared.withLock { $0.tokenRules } }

    /// Of the view that this process has installed; nil: there is none.
    var settings: ClusterSettings? {
        get { shared.withLock { $0.settings } }
        set { shared.withLock { $0.settings = newValue } }
    }

    /// The other actors: set once, before anything runs.
    var components: NodeComponents {
        get {
            guard let storedComponents else { preconditionFailure("not yet composed") }
            return storedComponents
        }
        set { storedComponents = newValue }
    }

    /// The actors refer to each other by way of this: without it they are freed.
    func releaseComponents() { storedComponents = nil }

    // MARK: Links

    /// Who is to be linked, by name.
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

    /// Nil: it is linked, or not to be.
    func unlinkedSince(_ process: NodeID) -> Instant? { shared.withLock { $0.unlinked[process] } }
    /// Counts messages that go another way.
    func nextRelayNumber() -> UInt64 {
        shared.withLock { shared in
            shared.relayCount += 1
            return shared.relayCount
        }
    }

    /// What the process that has the name now holds of ledgers.
    func store(of name: NodeName) -> StoreID? { shared.withLock { $0.stores[name] } }
    func setStores(_ stores: [NodeName: StoreID]) { shared.withLock { $0.stores = stores } }

    /// Whether the process that is meant by the name now is linked: a link to an earlier one may not have ended yet.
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
    /// What a process has said that it can run; nil: nothing yet.
    func taskTypes(of id: NodeID) -> Set<String>? {
        shared.withLock { [now] shared in
            shared.taskTypes.value(of: id.name, at: now).flatMap { $0.process == id ? $0.types : nil }
        }
    }
    /// Of which queues a process has said that it runs tasks; none: of all.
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
    /// Forgets what nodes could run that have been away for long. Those that are here say it once, with their link.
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
    /// What any other node can run, or could when it was last heard of, a day ago at most.
    var taskTypesOfOthers: Set<String> { shared.withLock { $0.typesOfOthers } }
    /// What workers serve, or have served lately, as far as this node has heard.
    var taskTypesOfWorkers: Set<String> {
        get { shared.withLock { $0.typesOfWorkers } }
        set { shared.withLock { $0.typesOfWorkers = newValue } }
    }
    /// - Parameter isLost: the other side closed it without a word.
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
    /// When a link to a process of this name was last closed by its side, without a word.
    func linkLossTime(to name: NodeName) -> Instant? {
        shared.withLock { [now] shared in shared.lostLinks.value(of: name, at: now) }
    }
    /// How often a link came or went.
    var linkChanges: UInt64 { shared.withLock { $0.linkChanges } }
}
