/// Every bound of the system that is not a setting. Each has a test that meets it.
public enum Limits {
    /// Names of nodes, queues and task types.
    public static let nameBytes = 63
    /// A numeric address, or a host name before it is resolved (RFC 1035).
    public static let hostBytes = 253
    /// One task's payload.
    public static let payloadBytes = 1 << 20
    /// What a handler may return; a longer result fails the attempt.
    public static let resultBytes = 16 << 20
    /// A result that a ledger holds itself; a larger one is detached.
    public static let inlineResultBytes = 64 << 10
    /// Tasks that one task may wait for.
    public static let dependencies = 100
    /// Steps of one workflow outside of groups, and steps of one request.
    public static let workflowTasks = 1000
    /// Steps in all groups of one workflow.
    public static let groupedSteps = 100_000
    /// Groups of one workflow.
    public static let workflowGroups = 32
    /// A file that the cluster keeps: in base64 it fits a result.
    public static let fileBytes = 12_000_000
    /// Message of a failed attempt; a longer one is cut.
    public static let errorBytes = 4096
    /// What the errors of dead letters are searched for.
    public static let errorFilterBytes = 256
    /// What one is counted in: a jitter, a progress.
    public static let thousandths: UInt64 = 1000
    /// Tasks that a node may run at a time.
    public static let slots = 1...1024
    /// Tasks of one batch submission.
    public static let batchTasks = 10_000
    /// A request body: a full batch of ordinary tasks, or a payload of the greatest size escaped.
    public static let bodyBytes = 16 << 20
    /// Keys and values of one task's metadata.
    public static let metadataEntries = 16
    public static let metadataKeyBytes = 64
    public static let metadataValueBytes = 512
    /// A task's fairness key.
    public static let fairnessKeyBytes = 255
    /// Nesting of a JSON document.
    public static let jsonDepth = 128
    /// Nesting of results, which handlers may build around what was accepted.
    static let resultDepth = 4 * jsonDepth
    /// Retries of one task.
    public static let retries = 100
    /// How long a handler may have a failed task rest (a day).
    public static let retryAfterMilliseconds: UInt32 = 86_400_000
    /// One attempt, in seconds (a day).
    public static let timeoutSeconds = 86_400
    /// `delay`, `run_at`, `expires_in`: how far ahead, in seconds (a year).
    public static let horizonSeconds = 31_536_000
    public static let horizonMilliseconds = UInt64(horizonSeconds) * 1000
    /// The last millisecond of the year 9999, since 1970: the last time that can be shown.
    public static let lastMillisecond: Int64 = Timestamp.last.milliseconds
    /// A long poll, in seconds.
    public static let waitSeconds = 60
    /// A page of a listing.
    public static let pageTasks = 1000
    /// A frame on a link between nodes.
    public static let frameBytes = 8 << 20
    /// A hello on a link: the longest names take 300.
    public static let helloBytes = 1024
    /// Bytes that wait to be written to one peer, or to be taken from all of them.
    public static let linkQueueBytes = 64 << 20
    /// Requests to one peer that have no answer yet.
    public static let requestsInFlight = 65_536
    /// No request to a peer waits longer, and the peer forgets it then: twice the longest poll of a client.
    public static let requestTimeout = Duration.seconds(120)
    /// Connections from other nodes.
    public static let inboundLinks = 1024
    /// Those of them from nodes that this one does not link itself: from strangers, and from who has just begun to join.
    public static let unknownPeerLinks = 64
    /// One frame of a stranger.
    public static let unknownPeerFrameBytes = 64 << 10
    /// A gossip datagram: below the usual path MTU, with room for a seal.
    public static let datagramBytes = 1400
    /// Voters of a view.
    public static let voters = 7
    /// Members of a view.
    public static let members = 256
    /// Copies of a task that a cluster may be set to.
    public static let copies = 5
    /// Replicas of one ledger that a view lists: a draining one and its successor may both be there for a while.
    public static let replicas = 8
    /// Ledgers of a view.
    public static let ledgers = 1024
    /// How far a forced view's number lies above that of any other side, at least: there are fewer views between two failures.
    public static let minimumForcedLead: UInt64 = 500_000
    /// Losses of ledgers that a view remembers.
    public static let lostLedgers = 16
    /// Key shards of a cluster.
    public static let keyShards = 256
}
