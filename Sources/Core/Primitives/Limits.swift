/// The system's fixed limits, as opposed to configurable settings. Each limit has a test that reaches it.
///
/// This is a namespace of constants without state. Each limit is declared in an extension next to the code that
/// enforces it, so that a change to that code shows the limit too.
public enum Limits {
    /// The maximum length of a node, queue or task type name.
    public static let nameBytes = 63
    /// The maximum length of a numeric address or an unresolved host name (RFC 1035).
    public static let hostBytes = 253
    /// The maximum size of a task's payload.
    public static let payloadBytes = 1 << 20
    /// The maximum size of a handler's result. A larger result fails the attempt.
    public static let resultBytes = 16 << 20
    /// The size in bytes of the largest result that is stored in the ledger itself. Larger results are stored as
    /// separate files.
    public static let inlineResultBytes = 64 << 10
    /// The maximum number of tasks that one task can depend on.
    public static let dependencies = 100
    /// The maximum number of steps in one workflow, not counting the steps in step groups. The same limit applies to
    /// the number of steps in one request.
    public static let workflowTasks = 1000
    /// The maximum number of steps in all groups of one workflow.
    public static let groupedSteps = 100_000
    /// The maximum number of groups in one workflow.
    public static let workflowGroups = 32
    /// The maximum size of a stored file, chosen so that its base64 encoding fits in a result.
    public static let fileBytes = 12_000_000
    /// The maximum length of a failed attempt's error message. Longer messages are truncated.
    public static let errorBytes = 4096
    /// The maximum length of the search text that filters dead letters by error.
    public static let errorFilterBytes = 256
    /// The fixed-point scale of jitter and progress values: 1000 represents 1.0.
    public static let thousandths: UInt64 = 1000
    /// The allowed number of execution slots of a node.
    public static let slots = 1...1024
    /// The maximum number of tasks in one batch submission.
    public static let batchTasks = 10_000
    /// The maximum size of a request body: enough for a full batch of ordinary tasks, or for the largest payload after
    /// escaping.
    public static let bodyBytes = 16 << 20
    /// The maximum number of key-value pairs in a task's metadata.
    public static let metadataEntries = 16
    public static let metadataKeyBytes = 64
    public static let metadataValueBytes = 512
    /// The maximum length of a task's fairness key.
    public static let fairnessKeyBytes = 255
    /// The maximum nesting depth of a JSON document.
    public static let jsonDepth = 128
    /// The maximum nesting depth of a result. Higher than `jsonDepth`, because handlers may wrap an accepted payload in
    /// more levels.
    static let resultDepth = 4 * jsonDepth
    /// The maximum number of retries of one task.
    public static let retries = 100
    /// The longest retry delay that a handler can request (one day).
    public static let retryAfterMilliseconds: UInt32 = 86_400_000
    /// The longest timeout of one attempt (one day).
    public static let timeoutSeconds = 86_400
    /// The maximum time in seconds that `delay`, `run_at` and `expires_in` may reach into the future (one year).
    public static let horizonSeconds = 31_536_000
    public static let horizonMilliseconds = UInt64(horizonSeconds) * 1000
    /// The latest time that can be displayed: the end of the year 9999, in milliseconds since 1970.
    public static let lastMillisecond: Int64 = Timestamp.last.milliseconds
    /// The maximum duration of a long poll.
    public static let waitSeconds = 60
    /// The maximum number of tasks in one page of a listing.
    public static let pageTasks = 1000
    /// The maximum size of a frame on a link between nodes.
    public static let frameBytes = 8 << 20
    /// The maximum size in bytes of the hello message that opens a link between nodes. A hello with the longest names
    /// takes 300 bytes.
    public static let helloBytes = 1024
    /// The maximum number of bytes queued for sending to one peer. The same limit applies to the unprocessed bytes
    /// received from all peers together.
    public static let linkQueueBytes = 64 << 20
    /// The maximum number of outstanding requests to one peer.
    public static let requestsInFlight = 65_536
    /// The longest time that a node waits for a peer's response. The peer discards the request after the same time. The
    /// value is twice the longest client long poll.
    public static let requestTimeout = Duration.seconds(120)
    /// The maximum number of inbound connections from other nodes.
    public static let inboundLinks = 1024
    /// The maximum number of inbound connections from unknown peers. A peer is unknown if this node has opened no
    /// connection to it, as with nodes of other clusters and nodes that have just started to join.
    public static let unknownPeerLinks = 64
    /// The maximum size of a frame from an unknown peer.
    public static let unknownPeerFrameBytes = 64 << 10
    /// The maximum size of a gossip datagram, including encryption overhead. Below the usual path MTU.
    public static let datagramBytes = 1400
    /// The maximum number of voters in a view.
    public static let voters = 7
    /// The maximum number of members in a view.
    public static let members = 256
    /// The highest replica count that a cluster can be configured with.
    public static let copies = 5
    /// The maximum number of replicas that a view lists for one ledger. Higher than `copies`, because a replica that is
    /// being removed and its replacement are both listed for a while.
    public static let replicas = 8
    /// The maximum number of ledgers in a view.
    public static let ledgers = 1024
    /// The minimum gap in view numbers that identifies a forced view, which is a cluster view chosen by an operator or,
    /// up to Apus 1.3, by a minority of the voters. A forced view's number exceeds the view number of any other network
    /// partition by at least this gap. Ordinary view changes do not produce so large a gap between two failures.
    public static let minimumForcedLead: UInt64 = 500_000
    /// The maximum number of recently lost ledgers that a cluster view lists. A ledger is lost when none of its
    /// replicas survives.
    public static let lostLedgers = 16
    /// The number of key shards in a cluster: 256 of each kind (see `KeyShard`).
    public static let keyShards = 2 * 256
}
