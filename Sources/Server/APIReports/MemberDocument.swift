public import ApusPrimitives
public import ApusService
import ApusWire

/// One member in the response of `GET /api/cluster`.
///
/// This type has many properties but no behavior, because it mirrors a JSON object of the released API.
public struct MemberDocument: ResponseDocument {
    public struct Load: ResponseDocument {
        /// The number of tasks that are ready to start.
        @Field("ready") public var ready: UInt32
        /// The number of unfinished tasks.
        @Field("open") public var open: UInt32
        /// The priority of the task that would start next, or 0 if no task is ready.
        @Field("head_priority") public var headPriority: Int
        @Field("oldest_age_seconds") public var oldestAgeSeconds: Double
        @Field("free_slots") public var freeSlots: Int
        @Field("draining") public var isDraining: Bool

        public init() {}
    }

    public struct View: ResponseDocument {
        @Field("number") public var number: UInt64?
        @Field("digest") public var digest: String?

        public init() {}

        init(_ status: NodeStatus?) {
            number = status?.viewNumber
            digest = status.map { hexString(ofDigest: $0.viewDigest) }
        }
    }

    /// The state of the member's connection to the registry.
    public struct Registry: ResponseDocument {
        /// Whether the member is connected. Nil if that is unknown or no registry is configured.
        @Field("connected") public var isConnected: Bool?
        /// The number of task outcomes waiting to be written to the registry. Nil if the member did not respond.
        @Field("unwritten_results") public var unwrittenResults: UInt64?

        public init() {}

        init(_ status: NodeStatus?) {
            isConnected = status?.isRegistryConnected
            unwrittenResults = status?.unwrittenResults
        }
    }

    /// The state of the member's journal and disk.
    public struct Disk: ResponseDocument {
        @Field("journal_bytes") public var journalBytes: UInt64
        @Field("full", "True if the disk is too full to accept new tasks.") public var isFull: Bool
        @Field("sync", "The fsync policy, such as always, interval:100ms or never.") public var sync: String
        /// Seconds since the last fsync finished. Nil if the process has not synced yet.
        @Field("last_sync_age_seconds") public var lastSyncAgeSeconds: Double?
        /// The duration of the slowest fsync since the process started, in seconds.
        @Field("worst_sync_seconds") public var worstSyncSeconds: Double
        /// The disk space used by large task results, in bytes. This value and `resultLimitBytes` are nil if the member
        /// runs an older version.
        @Field("result_bytes", "Bytes of large results stored on this node.") public var resultBytes: UInt64?
        @Field("result_limit_bytes", "The current disk space limit for large results.")
        public var resultLimitBytes: UInt64?
        /// The size of the files in the member's work directory, in bytes. Nil if the member does not report this
        /// value.
        @Field("work_bytes", "Bytes of files that tasks have left in the node's work directory.")
        public var workBytes: UInt64?

        public init() {}
    }

    /// The durations of the member's event loop iterations (turns) since its process started. The member cannot respond
    /// to requests during an iteration.
    public struct Turns: ResponseDocument {
        /// The 99.9th percentile of the duration of an event loop iteration, in seconds.
        @Field("usual_seconds") public var usualSeconds: Double
        @Field("longest_seconds") public var longestSeconds: Double
        /// The 99.9th percentile of the working time of an event loop iteration, in seconds. Working time excludes time
        /// spent waiting for a CPU core.
        @Field("usual_work_seconds") public var usualWorkSeconds: Double
        @Field("longest_work_seconds") public var longestWorkSeconds: Double

        public init() {}
    }

    @Field("name") public var name: String
    @Field("state", schema: Schemas.stringEnum(["alive", "suspect", "dead", "left", "joining", "absent"]))
    public var state: String
    @Field("since") public var since: Timestamp
    @Field("generation") public var generation: UInt64
    @Field("incarnation") public var incarnation: UInt32
    /// The member's HTTP address, as `host:port`.
    @Field("http") public var http: String
    @Field("peer") public var peer: String
    @Field("gossip") public var gossip: String
    @Field("slots") public var slots: Int
    /// The number of slots that are running a task. Nil if the member did not respond. In that case, task counts such
    /// as `completed` and `failed` are also nil.
    @Field("busy") public var busy: Int?
    @Field("load") public var load: Load
    /// The number of completed tasks that the member has recorded since its process started. Nil if the member did not
    /// respond.
    @Field("completed") public var completed: UInt64?
    @Field(
        "ran", "Tasks that completed in the node's slots since it started. `completed` counts the tasks that it owns.")
    public var ran: UInt64?
    @Field("failed") public var failed: UInt64?
    @Field("duplicates_discarded") public var duplicatesDiscarded: UInt64?
    /// The number of tasks that the member has run on behalf of other nodes (work stealing). Nil if the member did not
    /// respond.
    @Field("stolen") public var stolen: UInt64?
    /// The number and digest of the cluster view that the member is using.
    @Field("view") public var view: View
    @Field("voter") public var isVoter: Bool
    /// The age of the information about this member, in seconds.
    @Field("data_age_seconds") public var dataAgeSeconds: Double
    @Field("registry") public var registry: Registry
    /// The member's disk state. Nil if the member did not respond. In that case, `turns`, `mayStart` and
    /// `reachesMajority` are also nil.
    @Field("disk") public var disk: Disk?
    @Field(
        "turns",
        "Event loop iteration times since the node started: p99.9 (`usual`) and maximum "
            + "(`longest`). The `work` fields exclude time spent waiting for a CPU core.")
    public var turns: Turns?
    @Field("may_start", "Whether the node is allowed to start tasks, which requires recent contact with a quorum.")
    public var mayStart: Bool?
    @Field("reaches_majority") public var reachesMajority: Bool?
    @Field("unready", "Why the node rejects submissions. Null if it accepts them or did not respond.")
    public var unready: String?
    @Field("zone", "The node's failure zone. Null if it has none.") public var zone: String?
    @Field("impaired", "Whether the node is out of service because of its disk or its links.", whenNil: .olderNode)
    public var isImpaired: Bool?
    @Field("debug_build", "Present and true if the node was compiled without optimization.", whenNil: .omitted)
    public var isDebugBuild: Bool?

    public static var schema: JSONValue { Schemas.reference(toSchema: "Member") }

    public init() {}

    init(_ member: ClusterReport.MemberReport) {
        let status = member.status
        name = member.name.rawValue
        state = member.state.rawValue
        since = member.since
        generation = member.generation.rawValue
        incarnation = member.incarnation.rawValue
        http = member.profile.http.description
        peer = member.profile.peer.description
        gossip = member.profile.gossip.description
        slots = Int(member.profile.slots)
        busy = status?.busy.count
        load = Load(member.load)
        completed = status?.completed
        ran = status?.ran
        failed = status?.failed
        duplicatesDiscarded = status?.duplicatesDiscarded
        stolen = status?.stolen
        view = View(status)
        isVoter = member.isVoter
        dataAgeSeconds = Double(member.dataAge.milliseconds) / 1000
        registry = Registry(status)
        disk = status.map { Disk($0.disk, $0.files) }
        turns = status?.turns.map(Turns.init)
        mayStart = status?.readiness.mayStart
        reachesMajority = status?.readiness.reachesMajority
        unready = status?.readiness.notReadyReason
        zone = member.zone
        isImpaired = member.isImpaired
        isDebugBuild = status?.isDebugBuild == true ? true : nil
    }
}

extension MemberDocument.Load {
    init(_ load: LoadDigest) {
        ready = load.ready
        open = load.unfinished
        headPriority = Int(load.headPriority)
        oldestAgeSeconds = Double(load.oldestAge) / 10
        freeSlots = Int(load.freeSlots)
        isDraining = load.isDraining
    }
}

extension MemberDocument.Turns {
    init(_ turns: NodeStatus.Turns) {
        usualSeconds = Self.fractionalSeconds(of: turns.p999)
        longestSeconds = Self.fractionalSeconds(of: turns.longest)
        usualWorkSeconds = Self.fractionalSeconds(of: turns.p999Work)
        longestWorkSeconds = Self.fractionalSeconds(of: turns.longestWork)
    }

    private static func fractionalSeconds(of duration: Duration) -> Double {
        Double(duration.nanoseconds / 1000) / 1_000_000
    }
}

extension MemberDocument.Disk {
    init(_ disk: NodeStatus.Disk, _ files: NodeStatus.Files?) {
        journalBytes = disk.journalBytes
        isFull = disk.isFull
        sync = disk.sync
        lastSyncAgeSeconds = disk.sinceSync.map { Double($0.milliseconds) / 1000 }
        worstSyncSeconds = Double(disk.worstSync.nanoseconds / 1000) / 1_000_000
        resultBytes = files?.bytes
        resultLimitBytes = files?.limit
        workBytes = disk.workBytes
    }
}
