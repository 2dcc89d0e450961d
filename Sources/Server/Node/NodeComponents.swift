import ApusEventLoop

/// The components of a node: the actors, and the classes that support them. The classes are accessed only on the
/// event loop.
///
/// This type is a class because every call between components reads it, and copying a struct would retain each
/// reference.
final class NodeComponents: Sendable {
    let membership: GossipActor
    let views: ViewDriver
    let queue: OwnedQueue
    let replicas: Replicas
    let ledgerWriter: LedgerWriter
    let scrubber: DataScrubber
    let fence: PermitManager
    let slots: SlotPool
    let registry: RegistryActor
    let results: ResultStore
    let workerRequests: WorkerRequests
    let activity: LiveStatsRecorder
    let history: HistoryRecorder
    let featureLevels: PeerFeatureLevels
    let lender: CreditLender
    let schedules: ScheduleRunner
    let health: HealthMonitor
    let slices: SliceRunner
    let node: NodeCore

    init(
        membership: GossipActor, views: ViewDriver, queue: OwnedQueue, replicas: Replicas, ledgerWriter: LedgerWriter,
        scrubber: DataScrubber, fence: PermitManager, slots: SlotPool, registry: RegistryActor, results: ResultStore,
        workerRequests: WorkerRequests,
        activity: LiveStatsRecorder, history: HistoryRecorder, node: NodeCore
    ) {
        self.membership = membership
        self.views = views
        self.queue = queue
        self.replicas = replicas
        self.ledgerWriter = ledgerWriter
        self.scrubber = scrubber
        self.fence = fence
        self.slots = slots
        self.registry = registry
        self.results = results
        self.workerRequests = workerRequests
        self.activity = activity
        self.history = history
        featureLevels = PeerFeatureLevels(node.context)
        lender = CreditLender(node.context)
        schedules = ScheduleRunner(node.context)
        health = HealthMonitor(node.context)
        slices = SliceRunner(on: node.context.scheduler)
        self.node = node
    }
}

// Accessors for the components that are not actors. They may be used only on the event loop, which debug builds assert.
extension NodeContext {
    var views: ViewDriver { componentsOnLoop.views }
    var fence: PermitManager { componentsOnLoop.fence }
    var ledgerWriter: LedgerWriter { componentsOnLoop.ledgerWriter }
    var replicas: Replicas { componentsOnLoop.replicas }
    var results: ResultStore { componentsOnLoop.results }
    var outcomes: OutcomeWriter { componentsOnLoop.registry.outcomes }
    var activity: LiveStatsRecorder { componentsOnLoop.activity }
    var history: HistoryRecorder { componentsOnLoop.history }
    var featureLevels: PeerFeatureLevels { componentsOnLoop.featureLevels }
    var lender: CreditLender { componentsOnLoop.lender }
    var schedules: ScheduleRunner { componentsOnLoop.schedules }
    var health: HealthMonitor { componentsOnLoop.health }
    var slices: SliceRunner { componentsOnLoop.slices }

    private var componentsOnLoop: NodeComponents {
        #if DEBUG
        loop.assertIsolated("accessed off the event loop; use `loop.run`")
        #endif
        return components
    }
}

/// A stateless actor that lets async code run on the event loop, in order to call components that are not actors.
actor NodeLoop {
    nonisolated let unownedExecutor: UnownedSerialExecutor

    init(_ scheduler: any Scheduler) { unownedExecutor = scheduler.serialExecutor }

    func run<Value: Sendable>(_ body: @Sendable () throws -> Value) rethrows -> Value { try body() }
}

extension Actor {
    /// Calls an actor on the same event loop synchronously. Traps if the caller is not on the event loop.
    @inline(__always)
    nonisolated func onLoop<Value: Sendable>(_ body: (isolated Self) -> Value) -> Value { assumeIsolated(body) }
}
