public import ApusJournal
public import ApusPrimitives
public import ApusSecurity
public import ApusService
public import ApusTaskLedger
import ApusWire

/// The validated startup settings of a node.
///
/// A flat record of independent values without logic, one for each operator setting, test parameter or host hook.
/// Components read the few that they need, and the table of settings in the command line writes them by key path.
public struct NodeConfiguration: Sendable {
    public var name: NodeName
    /// The cluster name. Nodes with a different cluster name are rejected.
    public var cluster: String
    /// The address of the HTTP API. Port 0 is not allowed, because the address is advertised to peers.
    public var http: Address
    public var peer: Address
    public var gossip: Address
    /// The host at which peers reach this node.
    public var advertise: String
    /// The directory for state that must survive a restart, such as the disk ID, the generation and Paxos promises.
    public var dataDirectory: String
    /// The directory in which handlers read and write files.
    public var workDirectory: String
    /// The nodes to contact when joining. Without a registry, the first seed bootstraps the cluster.
    public var seeds: [Seed]
    public var slots: Int
    /// The queues whose tasks this node's slots run, at most `Limits.queuesPerWorker`. Empty means all queues.
    public var queues: [String] = []
    public var maxQueued: Int
    public var maxQueuedBytes: Int
    /// The limit on the process's resident memory, or nil if there is none.
    public var maxMemoryBytes: Int?
    /// The node's failure zone, or nil if it has none. Replicas and voters are spread across zones.
    public var zone: String?
    /// The number of replicas of each task. Only the value of the node that bootstraps the cluster applies.
    public var copies: UInt8
    /// The minimum number of replicas for a new task. The node rejects submissions while it has fewer replicas.
    public var minCopies = 1
    /// The point at which a journal entry counts as durable.
    public var sync: SyncPolicy
    /// What a node of a two-node cluster does when it loses contact with the other node and has no Redis tiebreaker.
    public var onPartition: PartitionPolicy
    /// The cluster keys at startup, or nil if there are none. A cluster that is bootstrapped with a key rejects nodes
    /// without it.
    public var keys: KeyRing?
    /// Whether the operator declared the network trusted. The node then joins without a key and does not warn about
    /// unauthenticated ports.
    public var isTrustedNetwork = false
    /// Whether the node's handlers of `TaskSpec.builtinTypes` are the built-in ones, and not an application's.
    public var hasBuiltinHandlers = false
    /// A second HTTP address that rejects modifying requests, or nil if there is none.
    public var readOnlyHTTP: Address?
    /// The address of the Amazon SQS endpoint, or nil if the endpoint is off.
    public var sqs: Address?
    /// Whether this node requires API tokens regardless of the cluster's setting.
    public var alwaysRequiresTokens = false
    /// The size in bytes above which a result is stored as files on several nodes instead of in the ledger. At most
    /// `Limits.inlineResultBytes`.
    public var inlineResultBytes = Limits.inlineResultBytes
    /// The size in bytes from which a payload may be kept only on disk.
    public var diskPayloadBytes = Limits.diskPayloadBytes
    /// The total size of the most recently written large payloads, which stay in memory. A memory limit may lower it.
    public var payloadCacheBytes = 32 << 20
    /// The interval at which large results are verified against their checksums.
    public var scrubInterval = Limits.scrubInterval
    /// Whether the node can sign callbacks. If not, it rejects tasks that have a callback.
    public var signsCallbacks = false
    /// The maximum number of queues with their own metric labels, assigned in order of first use.
    public var metricsQueues = 50
    /// The disk space limit for the archive of finished tasks. Zero disables the archive.
    public var archiveBytes = 256 << 20
    /// The Grafana URL template that dashboard charts link to, with `{type}`, `{queue}`, `{from}` and `{to}`
    /// placeholders. Nil disables the links.
    public var grafana: String?
    /// Whether the journal writes through io_uring where the kernel allows it.
    public var usesIOUring = true
    /// The size at which the journal starts a new segment.
    public var journalSegmentBytes = 64 << 20
    /// The maximum number of tasks processed in one slice of a long job. Tests lower it so that a few tasks behave like
    /// a million.
    public var tasksPerSlice = Limits.tasksPerSlice
    /// Whether each record and message is decoded right after it is encoded. The node stops if decoding fails, which
    /// exposes the bug before a reader needs the data. Enabled together with invariant checks.
    public var verifiesEncoding = InvariantChecks.isEnabled
    /// The approximate size limit for one ledger's idempotency keys. Nil derives the limit from `maxQueuedBytes`.
    public var maxKeyBytes: Int?
    /// How long a ledger keeps its key shards after its node has left, in case the node returns or is replaced.
    public var shardMoveDelay = Limits.shardMoveDelay
    /// For tests: a cluster that this node creates behaves like one that an earlier release left at this feature level.
    public var initialFeatureLevel: UInt64?
    /// How long an upgraded cluster keeps the previous release's formats. See `RollbackPeriod`.
    public var rollbackPeriod = Duration.seconds(86_400)
    /// The limits on the finished tasks that a ledger retains.
    public var retention = Retention()
    /// The age at which images and emails are deleted from the work directory. Nil keeps them forever.
    public var fileRetention: Duration?
    /// How long a task type is remembered after the last worker served it.
    public var typeRetention = Limits.workerTypeRetention
    /// How long the idempotency key of each scheduled run is retained, in milliseconds.
    public var firingKeyRetention = Limits.firingKeyMilliseconds
    /// How long departed nodes are remembered.
    public var memberRetention = Duration.seconds(86_400)
    /// Whether the node reports that it is not optimized. The simulator clears this, so a seed gives the same run in any build.
    public var isDebugBuild = Release.isDebugBuild
    /// The log level shared by all of the node's loggers. Nil if the host program supplies its own loggers.
    public var logLevel: SharedLogLevel?
    /// Returns the statistics of dropped log lines. Nil if the host program owns the log.
    public var logLoss: (@Sendable () -> DroppedLogLines)?
    /// Returns the state of the HTTPS certificate. Nil for plain HTTP. Called on the event loop.
    public var certificate: (@Sendable () -> CertificateState)?
    /// A callback that runs on the event loop when the outcome of a task that this node owns is committed. After a
    /// failover, it can run again for the same task. Nil if there is no callback.
    public var onTaskFinished: (@Sendable (TaskRecord, _ now: Timestamp) -> Void)?

    public enum PartitionPolicy: String, Sendable, CaseIterable {
        /// Continues alone, but only if the other node's process has provably exited.
        case survive
        /// Stops accepting and starting tasks until the other node returns.
        case stop
    }

    public init(
        name: NodeName, cluster: String, http: Address, peer: Address, gossip: Address, advertise: String,
        dataDirectory: String, workDirectory: String, seeds: [Seed], slots: Int,
        maxQueued: Int, maxQueuedBytes: Int = 1 << 30, copies: UInt8 = 2,
        sync: SyncPolicy = .always, onPartition: PartitionPolicy = .survive
    ) {
        self.name = name
        self.cluster = cluster
        self.http = http
        self.peer = peer
        self.gossip = gossip
        self.advertise = advertise
        self.dataDirectory = dataDirectory
        self.workDirectory = workDirectory
        self.seeds = seeds
        self.slots = slots
        self.maxQueued = maxQueued
        self.maxQueuedBytes = maxQueuedBytes
        self.copies = copies
        self.sync = sync
        self.onPartition = onPartition
    }

    /// Changes `0.0.0.0` to `::` for the advertised listeners if the advertised address is an IPv6 address, at which they would
    /// otherwise refuse connections. A container image cannot know which address family its network has.
    public mutating func listenInAdvertisedAddressFamily() {
        guard advertise.contains(":") else { return }
        for listener in [\Self.http, \.peer, \.gossip] where self[keyPath: listener].host == "0.0.0.0" {
            self[keyPath: listener] = Address(host: "::", port: self[keyPath: listener].port)
        }
    }
}
