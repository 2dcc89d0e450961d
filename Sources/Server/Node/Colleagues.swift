import ApusEventLoop

/// The parts of a node: five actors that face the outside, and the classes behind them, which are only touched on the loop.
///
/// A class, since it is looked at with every call from one to another: a value would have all its references counted.
final class Colleagues: Sendable {
    let membership: MembershipActor
    let views: ViewKeeper
    let queue: OwnedQueue
    let replicas: Replicas
    let ledgers: LedgerKeeper
    let fence: PermitKeeper
    let slots: SlotPool
    let registry: RegistryLink
    let results: ResultStore
    let desk: WorkerRequests
    let activity: ActivityLog
    let past: PastKeeper
    let node: NodeCore

    init(
        membership: MembershipActor, views: ViewKeeper, queue: OwnedQueue, replicas: Replicas, ledgers: LedgerKeeper,
        fence: PermitKeeper, slots: SlotPool, registry: RegistryLink, results: ResultStore, desk: WorkerRequests,
        activity: ActivityLog, past: PastKeeper, node: NodeCore
    ) {
        self.membership = membership
        self.views = views
        self.queue = queue
        self.replicas = replicas
        self.ledgers = ledgers
        self.fence = fence
        self.slots = slots
        self.registry = registry
        self.results = results
        self.desk = desk
        self.activity = activity
        self.past = past
        self.node = node
    }
}

// The classes are called directly. Debug builds check the thread.
extension NodeContext {
    var views: ViewKeeper { colleaguesOnLoop.views }
    var fence: PermitKeeper { colleaguesOnLoop.fence }
    var ledgers: LedgerKeeper { colleaguesOnLoop.ledgers }
    var replicas: Replicas { colleaguesOnLoop.replicas }
    var results: ResultStore { colleaguesOnLoop.results }
    var outcomes: OutcomeWriter { colleaguesOnLoop.registry.outcomes }
    var activity: ActivityLog { colleaguesOnLoop.activity }
    var past: PastKeeper { colleaguesOnLoop.past }

    private var colleaguesOnLoop: Colleagues {
        #if DEBUG
        loop.assertIsolated("Only on the loop: go there by `loop.run`.")
        #endif
        return colleagues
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
