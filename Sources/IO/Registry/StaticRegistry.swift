public import ApusEventLoop
public import ApusPrimitives

/// The `Registry` of a node without Redis. Nodes find each other through their seeds, results stay in the ledger, and
/// the first seed bootstraps the cluster. Every operation that needs a store fails with `unsupported`.
public final class StaticRegistry: Registry {
    private let scheduler: any Scheduler
    private let isStopped: LoopBound<Bool>

    public init(scheduler: any Scheduler) {
        self.scheduler = scheduler
        isStopped = LoopBound(sending: false, to: scheduler)
    }

    public var storesResults: Bool { false }
    public var isConnected: Bool { false }

    public func start(_ observer: @escaping (RegistryEvent) -> Void) {}
    public func stop() { isStopped.value = true }

    public func register(_ member: RegisteredMember, ttl: Duration, _ completion: @escaping RegistryCompletion<Void>) {
        failUnsupported(completion)
    }

    public func unregister(_ node: NodeID, _ completion: @escaping RegistryCompletion<Void>) {
        failUnsupported(completion)
    }

    public func listMembers(_ completion: @escaping RegistryCompletion<MemberListing>) { failUnsupported(completion) }

    public func claimBootstrap(by node: NodeName, _ completion: @escaping RegistryCompletion<BootstrapClaim>) {
        failUnsupported(completion)
    }

    public func confirmClusterID(_ id: ClusterID, _ completion: @escaping RegistryCompletion<ClusterID>) {
        failUnsupported(completion)
    }

    public func fetchClusterID(_ completion: @escaping RegistryCompletion<ClusterID?>) { failUnsupported(completion) }

    public func claimTiebreak(
        viewNumber number: UInt64, by node: NodeName, ttl: Duration,
        _ completion: @escaping RegistryCompletion<NodeName>
    ) {
        failUnsupported(completion)
    }

    public func writeResult(_ result: StoredResult, _ completion: @escaping RegistryCompletion<WriteOutcome>) {
        failUnsupported(completion)
    }

    public func keepResult(_ id: TaskID, forAtLeast ttl: Duration, _ completion: @escaping RegistryCompletion<Void>) {
        failUnsupported(completion)
    }

    public func readResult(_ id: TaskID, _ completion: @escaping RegistryCompletion<[UInt8]?>) {
        failUnsupported(completion)
    }

    private func failUnsupported<Value>(_ completion: @escaping RegistryCompletion<Value>) {
        let error: RegistryError =
            isStopped.value
            ? .stopped
            : .unsupported("Redis is not configured on this node; start it with --redis redis://HOST:PORT")
        scheduler.executeLater { completion(.failure(error)) }
    }
}
