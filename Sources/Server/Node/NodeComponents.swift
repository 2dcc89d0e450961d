import ApusEventLoop

/// The parts of a node: five actors that face the outside, and the classes behind them, which are only touched on the loop.
///
/// A class, since it is looked at with every call from one to another: a value would have all its references counted.
final class NodeComponents: Sendable {
    let membership: GossipActor
    let views: ViewDriver
    let queue: OwnedQueue
    let replicas: Replicas
    let ledgerWriter: LedgerWriter
    let fence: PermitManager
    let slots: SlotPool
    let registry: RegistryActor
    let results: ResultStore
    let workerRequests: WorkerRequests
    let activity: LiveStatsRecorder
    let history: HistoryRecorder
    let node: NodeCore

    init(
        membership: GossipActor, views: ViewDriver, queue: OwnedQueue, replicas: Replicas, ledgerWriter: LedgerWriter,
        fence: PermitManager, slots: SlotPool, registry: RegistryActor, results: ResultStore,
        workerRequests: WorkerRequests,
        activity: LiveStatsRecorder, history: HistoryRecorder, node: NodeCore
    ) {
        self.membership = membership
        self.views = views
        self.queue = queue
        self.replicas = replicas
        self.ledgerWriter = ledgerWriter
        self.fence = fence
        self.slots = slots
        self.registry = registry
        self.results = results
        self.workerRequests = workerRequests
        self.activity = activity
        self.history = history
        self.node = node
    }
}

// The classes are called directly. Debug builds check the thread.
extension NodeContext {
    var views: ViewDriver { componentsOnLoop.views }
    var fence: PermitManager { componentsOnLoop.fence }
    var ledgerWriter: LedgerWriter { componentsOnLoop.ledgerWriter }
    var replicas: Replicas { componentsOnLoop.replicas }
    var results: ResultStore { componentsOnLoop.results }
    var outcomes: OutcomeWriter { componentsOnLoop.registry.outcomes }
    var activity: LiveStatsRecorder { componentsOnLoop.activity }
    var history: HistoryRecorder { componentsOnLoop.history }

    private var componentsOnLoop: NodeComponents {
        #if DEBUG
        loop.assertIsolated("Only on the loop: go there by `loop.run`.")
        #endif
        return components
    }
}

/// The way of a task to the loop, for what is no actor. It has no state.
actor NodeLoop {
    nonisolated let unownedExecutor: UnownedSerialExecutor

    init(_ scheduler: any Scheduler) { unownedExecutor = scheduler.serialExecutor }

    func run<Value: Sendable>(_ body: @Sendable () throws -> Value) rethrows -> Value { try body() }
}

extension Actor {
    /// Calls an actor of the same loop, at once and in place. Traps off the loop.
    @inline(__always)
    nonisolated func onLoop<Value: Sendable>(_ body: (isolated Self) -> Value) -> Value { assumeIsolated(body) }
}
