import ApusEventLoop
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
    let platform: NodePlatform
    let scheduler: any Scheduler
    let executor: UnownedSerialExecutor
    let logger: Logger
    let profile: MemberProfile
    let meters: NodeMeters
    let ignored: IgnoredErrors
    let links: LinkTable
    let capabilities: ClusterCapabilities
    let workerPresence = WorkerPresence()
    let tokenless = UnauthenticatedHosts()
    /// The period for which this node holds a permit: a recent confirmation by a majority of the voters that the node's
    /// view is current. Unlike `PermitManager.gate`, this window stays open while the node drains.
    let permitWindow = PermitWindow()
    let unauthenticatedPeers = UnauthenticatedPeerLog()
    let startupReadiness: StartupReadiness
    /// Whether a request has found the node ready, after which no request waits for its startup.
    let hasStarted = Atomic(false)
    let readinessProbes = Mutex(ReadinessProbes())
    /// Whether the memory of any node is critical. See `StorageAllowance.isCritical`.
    let isMemoryCritical = Atomic(false)
    let typeSearch = TypeLookupLimiter()
    let fullDisks = FullDiskCache()
    let startedAt: Instant

    private struct Shared {
        var identity: NodeID
        /// Dead processes that an operator has declared permanently gone.
        var dismissed = BoundedTable<NodeID, Void>(
            "dismissed_nodes", limit: Limits.members, age: .seconds(86_400), whenFull: .dropOldest)
        var view: View?
        var decidedView: View?
        var tokenRules: TokenRules?
        var settings: ClusterSettings?
        var seeds: [Seed]
        var components: NodeComponents?
    }
    private let shared: Mutex<Shared>

    /// The components that `shared` retains. Every call between actors reads them, for which a lock is too slow.
    private let componentsReference = Atomic<Unmanaged<NodeComponents>?>(nil)

    init(
        configuration: NodeConfiguration, identity: NodeID, profile: MemberProfile, platform: NodePlatform,
        dataRepairs: Int, logger: Logger
    ) {
        self.configuration = configuration
        self.profile = profile
        scheduler = platform.scheduler
        executor = scheduler.serialExecutor
        startedAt = platform.scheduler.now
        startupReadiness = StartupReadiness(startedAt: startedAt)
        self.platform = platform
        self.logger = logger
        links = LinkTable(clock: platform.scheduler)
        capabilities = ClusterCapabilities(clock: platform.scheduler)
        meters = NodeMeters(maxMeteredQueues: configuration.metricsQueues, dataRepairs: dataRepairs, on: scheduler)
        ignored = IgnoredErrors(logger: logger)
        shared = Mutex(Shared(identity: identity, seeds: configuration.seeds))
    }

    var transport: PeerLinks { platform.transport }
    var authenticator: PeerAuthenticator { platform.authenticator }
    var registry: any Registry { platform.registry }
    /// The executor for handlers, or nil for Swift's global pool.
    var handlerExecutor: (any TaskExecutor)? { platform.handlerExecutor }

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

    /// The installed view, or the view that was on disk at startup. Nil if this node has never joined a cluster.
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

    /// The API token rules from `view`, or nil if there is no view. They change together with `view`, before any
    /// component learns of the new view.
    var tokenRules: TokenRules? { shared.withLock { $0.tokenRules } }

    /// A decided view that this node cannot install, because its disk is stalled. See `ImpairmentMonitor`.
    var uninstalledView: View? {
        get { shared.withLock { $0.decidedView?.number ?? 0 > $0.view?.number ?? 0 ? $0.decidedView : nil } }
        set { shared.withLock { $0.decidedView = newValue } }
    }

    /// The view that names the owners to which the holders of leases report.
    var reportingView: View? { uninstalledView ?? view }

    /// The settings of the view that this process has installed, or nil if it has installed none.
    var settings: ClusterSettings? {
        get { shared.withLock { $0.settings } }
        set { shared.withLock { $0.settings = newValue } }
    }

    var components: NodeComponents {
        guard let reference = componentsReference.load(ordering: .acquiring) else {
            preconditionFailure("not yet composed")
        }
        return reference.takeUnretainedValue()
    }

    /// Sets the components. Must be called once, before any of them runs.
    func setComponents(_ components: NodeComponents) {
        shared.withLock { $0.components = components }
        componentsReference.store(.passUnretained(components), ordering: .releasing)
    }

    /// Breaks the reference cycle between the context and the components, so that they can be deallocated. Must
    /// be called only after all of them have stopped.
    func releaseComponents() {
        componentsReference.store(nil, ordering: .releasing)
        _ = shared.withLock { $0.components.take() }
    }

    // MARK: Peers

    /// Sends requests and messages to other nodes, and to this node itself.
    var rpc: RPCClient { RPCClient(self) }

    /// Returns the ID of the process that currently has `name`, or nil if the name is neither this node's nor a peer's.
    func nodeID(named name: NodeName) -> NodeID? { name == self.name ? identity : links.peers[name] }

    /// Records that an operator has declared a dead process permanently gone.
    func markPermanentlyGone(_ process: NodeID) {
        shared.withLock { [now] shared in _ = shared.dismissed.set(process, to: (), at: now) }
    }

    /// Returns whether an operator has dismissed this process or a later one of the same node.
    func isMarkedPermanentlyGone(_ process: NodeID) -> Bool {
        shared.withLock { [now] shared in
            shared.dismissed.unexpiredEntries(at: now).contains {
                $0.key.name == process.name && $0.key.generation >= process.generation
            }
        }
    }

    var tableStats: [TableStats] {
        [capabilities.tableStats, links.tableStats, shared.withLock { [now] in $0.dismissed.stats(at: now) }]
    }

    // MARK: Event loop

    /// Runs `operation` on the event loop, and returns the value that it passes to its completion handler. The
    /// operation must call the handler exactly once.
    func awaitCallbackOnLoop<Value: Sendable>(
        _ operation: @escaping @Sendable (@escaping @Sendable (Value) -> Void) -> Void
    ) async -> Value {
        await withCheckedContinuation { continuation in
            scheduler.execute { operation { continuation.resume(returning: $0) } }
        }
    }

    /// Wraps the completion of a disk operation, which never ends on a stalled disk. `completion` is called once: with
    /// the operation's result, or with `fallback` after `timeout`. Call on the event loop.
    func withTimeout<Value: Sendable>(
        _ timeout: Duration, fallback: Value, _ completion: @escaping @Sendable (Value) -> Void
    ) -> @Sendable (Value) -> Void {
        var completion = Optional(completion)
        let timer = scheduler.schedule(after: timeout) { completion.take()?(fallback) }
        return scheduler.bind { value in
            timer.cancel()
            completion.take()?(value)
        }
    }
}
