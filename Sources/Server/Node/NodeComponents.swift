import ApusPrimitives
import ApusTaskExecution

/// The actors of a node, and the `NodeCore` that starts and stops them.
final class NodeComponents: Sendable {
    let membership: GossipActor
    let views: ViewDriver
    let queue: OwnedQueue
    let replicas: Replicas
    let ledgerWriter: LedgerWriter
    let scrubber: DataScrubber
    let permitManager: PermitManager
    let slots: SlotPool
    let attempts: AttemptRunner
    let registryActor: RegistryActor
    let results: ResultStore
    let resultRepairer: ResultRepairer
    let workerRequests: WorkerRequests
    let liveStats: LiveStatsRecorder
    let history: HistoryRecorder
    let core: NodeCore

    init(core: NodeCore, stored: StoredNode, handlers: [any TaskHandler]) {
        let context = core.context
        var random = SeededGenerator(seed: context.platform.seed)
        membership = GossipActor(context, storedView: stored.record.view, seed: random.next())
        views = ViewDriver(
            context, record: stored.record, previousGeneration: stored.previousGeneration, seed: random.next())
        queue = OwnedQueue(context, taskTypes: Set(handlers.map(\.taskType)), seed: random.next())
        replicas = Replicas(context, recovered: stored.ledgers, closed: stored.closed)
        ledgerWriter = LedgerWriter(context, recovered: stored.journal, payloads: stored.payloads)
        scrubber = DataScrubber(context, stored: stored)
        permitManager = PermitManager(context, storedView: stored.record.view)
        slots = SlotPool(context, seed: random.next())
        attempts = AttemptRunner(context, handlers: handlers)
        registryActor = RegistryActor(context, candidate: ClusterID(high: random.next(), low: random.next()))
        results = ResultStore(context, files: stored.results)
        resultRepairer = ResultRepairer(context)
        workerRequests = WorkerRequests(context, types: stored.workerTypes)
        liveStats = LiveStatsRecorder(context)
        history = HistoryRecorder(context, on: context.platform.history, recovered: stored.ledgers)
        self.core = core
    }
}

extension NodeContext {
    var membership: GossipActor { components.membership }
    var views: ViewDriver { components.views }
    var queue: OwnedQueue { components.queue }
    var replicas: Replicas { components.replicas }
    var ledgerWriter: LedgerWriter { components.ledgerWriter }
    var scrubber: DataScrubber { components.scrubber }
    var permitManager: PermitManager { components.permitManager }
    var slots: SlotPool { components.slots }
    var attempts: AttemptRunner { components.attempts }
    var registryActor: RegistryActor { components.registryActor }
    var results: ResultStore { components.results }
    var resultRepairer: ResultRepairer { components.resultRepairer }
    var workerRequests: WorkerRequests { components.workerRequests }
    var liveStats: LiveStatsRecorder { components.liveStats }
    var history: HistoryRecorder { components.history }
    var core: NodeCore { components.core }
}
