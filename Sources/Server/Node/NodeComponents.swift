import Synchronization

/// The actors of a node, and the `NodeCore` that starts and stops them.
struct NodeComponents: Sendable {
    let membership: GossipActor
    let views: ViewDriver
    let queue: OwnedQueue
    let replicas: Replicas
    let ledgerWriter: LedgerWriter
    let scrubber: DataScrubber
    let permitManager: PermitManager
    let slots: SlotPool
    let registryActor: RegistryActor
    let results: ResultStore
    let workerRequests: WorkerRequests
    let liveStats: LiveStatsRecorder
    let history: HistoryRecorder
    let featureLevels: PeerFeatureLevels
    let core: NodeCore
}

extension NodeContext {
    var membership: GossipActor { component { $0?.membership } }
    var views: ViewDriver { component { $0?.views } }
    var queue: OwnedQueue { component { $0?.queue } }
    var replicas: Replicas { component { $0?.replicas } }
    var ledgerWriter: LedgerWriter { component { $0?.ledgerWriter } }
    var scrubber: DataScrubber { component { $0?.scrubber } }
    var permitManager: PermitManager { component { $0?.permitManager } }
    var slots: SlotPool { component { $0?.slots } }
    var registryActor: RegistryActor { component { $0?.registryActor } }
    var results: ResultStore { component { $0?.results } }
    var workerRequests: WorkerRequests { component { $0?.workerRequests } }
    var liveStats: LiveStatsRecorder { component { $0?.liveStats } }
    var history: HistoryRecorder { component { $0?.history } }
    var featureLevels: PeerFeatureLevels { component { $0?.featureLevels } }
    var core: NodeCore { component { $0?.core } }

    private func component<Component: Sendable>(_ select: (NodeComponents?) -> Component?) -> Component {
        guard let component = components.withLock({ select($0) }) else { preconditionFailure("not yet composed") }
        return component
    }
}
