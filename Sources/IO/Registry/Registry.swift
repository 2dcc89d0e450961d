public import ApusPrimitives

/// An optional shared store. Nodes use it to discover each other, to decide which node creates a new cluster, to break
/// ties between two voters, and to store task results.
///
/// A cluster can run without a registry. While the registry is unreachable, calls fail immediately and are never
/// queued. The owner of a registration or a result therefore writes it on the `connected` event, and again whenever the
/// store has lost its data.
///
/// A registry must be used on the event loop. A completion runs exactly once on the event loop, and never before its
/// call has returned. A call that fails with `timedOut` or `disconnected` may have taken effect, so every call is
/// designed to be safe to repeat.
public protocol Registry: AnyObject, Sendable {
    /// Whether the registry stores results. If false, results stay in the ledger. Thread-safe.
    var storesResults: Bool { get }

    /// Whether the registry is connected, so that calls can succeed.
    var isConnected: Bool { get }

    /// A warning for operators about the registry's health, such as low memory. Nil if no problem is known.
    var warning: String? { get }

    /// Connects, and keeps reconnecting until `stop`. Call this only once.
    func start(_ observer: @escaping (RegistryEvent) -> Void)

    /// Stops the registry. Pending and later calls fail with `stopped`, and no further events are delivered.
    /// Idempotent.
    func stop()

    /// Registers a node for `ttl`. The caller must renew the registration well before it expires.
    func register(_ member: RegisteredMember, ttl: Duration, _ completion: @escaping RegistryCompletion<Void>)

    /// Removes the node's registration, unless another process with the same node name has registered since.
    func unregister(_ node: NodeID, _ completion: @escaping RegistryCompletion<Void>)

    /// Lists the registered members. Once the cluster ID is confirmed, members of other clusters are left out and
    /// counted in `MemberListing.foreign`.
    func listMembers(_ completion: @escaping RegistryCompletion<MemberListing>)

    /// Claims the right to bootstrap the cluster for `node`. The first claim wins, and holds until a cluster ID is
    /// confirmed.
    ///
    /// The claim does not expire, because its holder may have bootstrapped the cluster and crashed before it could
    /// confirm the ID. Another node would then bootstrap a second cluster.
    func claimBootstrap(by node: NodeName, _ completion: @escaping RegistryCompletion<BootstrapClaim>)

    /// Stores `id` as the permanent cluster ID unless one is already stored, and returns the stored ID. If the returned
    /// ID differs, the caller is in the wrong cluster. Ends the claim to bootstrap. After this call, member listings
    /// leave out other clusters. Call this method again whenever the store loses its data.
    func confirmClusterID(_ id: ClusterID, _ completion: @escaping RegistryCompletion<ClusterID>)

    /// Returns the permanent cluster ID, or nil if there is none.
    func fetchClusterID(_ completion: @escaping RegistryCompletion<ClusterID?>)

    /// Breaks a tie between two voters that both want to create the cluster view with this number. Returns the winner,
    /// which is the first node to claim the number.
    func claimTiebreak(
        viewNumber number: UInt64, by node: NodeName, ttl: Duration,
        _ completion: @escaping RegistryCompletion<NodeName>)

    /// Stores a task's outcome until its TTL expires, unless an outcome with a greater fencing token is already stored.
    func writeResult(_ result: StoredResult, _ completion: @escaping RegistryCompletion<WriteOutcome>)

    /// Postpones the expiry of a stored outcome, if it would expire sooner.
    func keepResult(_ id: TaskID, forAtLeast ttl: Duration, _ completion: @escaping RegistryCompletion<Void>)

    /// Returns a task's stored document, or nil if it does not exist or has expired.
    func readResult(_ id: TaskID, _ completion: @escaping RegistryCompletion<[UInt8]?>)
}

extension Registry {
    public var warning: String? { nil }
}

/// Receives the result of a registry call.
public typealias RegistryCompletion<Value> = (Result<Value, RegistryError>) -> Void

/// The identity and addresses that a node publishes for discovery.
public struct RegisteredMember: Hashable, Sendable {
    /// The ID of the node's cluster. Nil until the node has joined a cluster.
    public var cluster: ClusterID?
    public var name: NodeName
    public var generation: Generation
    public var gossip: Address
    public var peer: Address
    public var http: Address

    public init(
        cluster: ClusterID?, name: NodeName, generation: Generation, gossip: Address, peer: Address, http: Address
    ) {
        self.cluster = cluster
        self.name = name
        self.generation = generation
        self.gossip = gossip
        self.peer = peer
        self.http = http
    }
}

public struct MemberListing: Hashable, Sendable {
    /// The members, sorted by name.
    public var members: [RegisteredMember]
    /// The number of entries that belong to other clusters.
    public var foreign = 0
    /// The number of entries that could not be decoded.
    public var malformed = 0
    /// The error from removing the names of expired members from the registry's member index. Nil if no error occurred.
    public var cleanupError: RegistryError?

    public init(members: [RegisteredMember]) {
        self.members = members
    }
}

/// A task's outcome as the registry stores it.
public struct StoredResult: Hashable, Sendable {
    public var id: TaskID
    /// The fencing token of the attempt that produced the outcome.
    public var token: FencingToken
    /// The encoded task, which the registry does not interpret.
    public var document: [UInt8]
    public var ttl: Duration
    /// Whether the previous release must be able to find and read the outcome, which makes storing it more expensive.
    public var isForPreviousRelease: Bool

    public init(id: TaskID, token: FencingToken, document: [UInt8], ttl: Duration, isForPreviousRelease: Bool = false) {
        self.isForPreviousRelease = isForPreviousRelease
        self.id = id
        self.token = token
        self.document = document
        self.ttl = ttl
    }
}

public enum WriteOutcome: Hashable, Sendable {
    case written
    /// The stored outcome has the same fencing token, so this outcome was already written.
    case present
    /// The write was skipped, because the stored outcome has a greater fencing token.
    case superseded
}

public enum RegistryEvent: Hashable, Sendable {
    /// The connection is established. If `isFresh` is true, the store is new or has lost its data, and must be
    /// repopulated.
    case connected(isFresh: Bool)
    /// The store lost its data while the connection stayed open.
    case emptied
    /// The connection to another shard of a Redis Cluster was lost. That shard may come back without its results.
    case shardDisconnected
    /// The connection was lost, or a connection attempt failed. The registry keeps reconnecting.
    case disconnected(RegistryError)
}

public enum RegistryError: Error, Hashable, Sendable, CustomStringConvertible {
    /// The registry is not connected, so the call was not sent.
    case unavailable(String)
    /// Too many commands are pending. The command was not sent.
    case overloaded(String)
    /// No reply arrived in time. The connection is closed.
    case timedOut(String)
    /// The connection broke while the call was pending.
    case disconnected(String)
    /// Redis replied with an error.
    case refused(String)
    /// Redis sent an unexpected reply, or a stored value is invalid.
    case malformed(String)
    /// This registry does not support the operation.
    case unsupported(String)
    case stopped

    public var description: String {
        switch self {
        case .unavailable(let reason), .overloaded(let reason), .timedOut(let reason), .disconnected(let reason),
            .refused(let reason), .malformed(let reason), .unsupported(let reason):
            reason
        case .stopped: "the Redis client was stopped"
        }
    }
}

/// The result of a claim to bootstrap the cluster.
public enum BootstrapClaim: Hashable, Sendable {
    /// No cluster ID is confirmed, and only this node may bootstrap the cluster.
    case held(by: NodeName)
    case clusterExists(ClusterID)
}
