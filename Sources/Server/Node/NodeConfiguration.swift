public import ApusJournal
public import ApusPrimitives
public import ApusSecurity
public import ApusService
public import ApusTaskLedger

/// What a node is told before it starts. All of it has been checked.
public struct NodeConfiguration: Sendable {
    public var name: NodeName
    /// Name of the cluster: nodes of another one are refused.
    public var cluster: String
    /// Listens for clients; port 0 is not allowed here, since others are told the address.
    public var http: Address
    public var peer: Address
    public var gossip: Address
    /// The host that others reach this node at.
    public var advertise: String
    /// What must survive a restart: the identity of the disk, the generation, the promises about views.
    public var dataDirectory: String
    /// Where handlers read and write files.
    public var workDirectory: String
    /// Whom to ask for the cluster. The first one founds it, if there is no registry.
    public var seeds: [Seed]
    public var slots: Int
    /// The slots run tasks of these queues only, `Limits.queuesOfWorker` at most; none: of all.
    public var queues: [String] = []
    public var maxQueued: Int
    public var maxQueuedBytes: Int
    /// How many nodes hold each task; of the node that founds the cluster.
    public var copies: UInt8
    /// The node rejects submissions that fewer nodes than this would hold.
    public var minCopies = 1
    /// When an entry of the journal counts as durable.
    public var sync: SyncPolicy
    /// What a node does that has lost the other half of a cluster of two, and knows of no tie-breaker.
    public var onPartition: PartitionPolicy
    /// The cluster keys at the start; nil: it has none. A cluster that is founded with a key lets nobody else in.
    public var keys: KeyRing?
    /// Somebody has said that the network is trusted: the node does not warn that it is open, and joins without a key.
    public var isTrustedNetwork = false
    /// The second address for clients, which refuses changes.
    public var readOnlyHTTP: Address?
    /// This node requires tokens regardless of the cluster's setting.
    public var alwaysRequiresTokens = false
    /// A larger result is kept by some nodes as a file, and not in the ledger; at most `Limits.inlineResultBytes`.
    public var inlineResultBytes = Limits.inlineResultBytes
    /// Large results are compared with their checksums once in so long.
    public var scrubInterval = Limits.scrubInterval
    /// It can sign what is told of the ends of tasks: else it takes none with a callback.
    public var signsCallbacks = false
    /// Queues that have metrics of their own: the first ones that the node meets.
    public var metricsQueues = 50
    /// What the register of ended tasks may take on the disk; 0: there is none.
    public var archiveBytes = 256 << 20
    /// Where plots link to: a URL with `{type}`, `{queue}`, `{from}` and `{to}` in it.
    public var grafana: String?
    /// Whether the journal writes through io_uring where the kernel allows it.
    public var usesIOUring = true
    /// When the next segment of the journal begins.
    public var journalSegmentBytes = 64 << 20
    /// What one step of the loop may go through: fewer where a few tasks are to be as much work as a million.
    public var tasksPerStep = Limits.tasksPerStep
    /// Each record and message is read as soon as it is written, and the node ends if it cannot be: in debug builds and in the
    /// simulator. Others would find out when they need it.
    public var verifiesEncoding = Self.isDebugBuild
    /// About how many bytes the idempotency keys of a ledger may take; nil: as follows from `maxQueuedBytes`.
    public var maxKeyBytes: Int?
    /// Ledgers of nodes that have gone, beyond which new nodes go on with the oldest.
    public var spareLedgers = Limits.spareLedgers
    /// How much a ledger keeps of what has ended.
    public var retention = Retention()
    /// Images and mails that tasks have left in the work folder are removed after so long; nil: never.
    public var fileRetention: Duration?
    /// A type that no worker has served for so long is forgotten.
    public var typeRetention = Limits.workerTypeRetention
    /// Milliseconds for which the firing of a schedule is known by its key.
    public var firingKeyRetention = Limits.firingKeyMilliseconds
    /// Nodes that have gone are forgotten after so long.
    public var memberRetention = Duration.seconds(86_400)
    /// Of all its loggers. Nil: the program that the node is in has loggers of its own.
    public var logLevel: SharedLogLevel?
    /// What is lost of the log; nil: it is not this program's.
    public var logLoss: (@Sendable () -> DroppedLogLines)?
    /// Of HTTPS; nil: clients speak plainly. On the loop.
    public var certificate: (@Sendable () -> CertificateState)?
    /// Told of every end of a task that this node owns, once it is committed, and of some again after a takeover. On the loop.
    public var onTaskFinished: (@Sendable (TaskRecord, _ now: Timestamp) -> Void)?

    private static var isDebugBuild: Bool {
        #if DEBUG
        true
        #else
        false
        #endif
    }

    public enum PartitionPolicy: String, Sendable, CaseIterable {
        /// Goes on alone if the other process is proven to be gone.
        case survive
        /// Waits for the other in any case.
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
}
