public import ApusAPIModel
public import ApusPrimitives
import ApusService

/// One member in the response of `GET /api/cluster`.
public struct MemberDocument: EncodedDocument {
    public struct Load: EncodedDocument {
        /// The number of tasks that are ready to start.
        public var ready: UInt32
        /// The number of unfinished tasks.
        public var open: UInt32
        /// The priority of the task that would start next, or 0 if no task is ready.
        public var headPriority: Int
        public var oldestAgeSeconds: Double
        public var freeSlots: Int
        public var isDraining: Bool

        enum CodingKeys: String, CodingKey {
            case ready, open
            case headPriority = "head_priority"
            case oldestAgeSeconds = "oldest_age_seconds"
            case freeSlots = "free_slots"
            case isDraining = "draining"
        }
    }

    public struct View: EncodedDocument {
        public var number: UInt64?
        public var digest: String?
    }

    /// The state of the member's connection to the registry.
    public struct Registry: EncodedDocument {
        /// Whether the member is connected. Nil if that is unknown or no registry is configured.
        public var isConnected: Bool?
        /// The number of outcomes waiting to be written to the registry.
        public var unwrittenResults: UInt64?

        enum CodingKeys: String, CodingKey {
            case isConnected = "connected"
            case unwrittenResults = "unwritten_results"
        }
    }

    /// The state of the member's journal and disk.
    public struct Disk: EncodedDocument {
        public var journalBytes: UInt64
        /// Whether the disk is too full to accept new tasks.
        public var isFull: Bool
        /// The fsync policy, such as `always`, `interval:100ms` or `never`.
        public var sync: String
        /// Seconds since the last fsync finished. Nil if the process has not synced yet.
        public var lastSyncAgeSeconds: Double?
        /// The duration of the slowest fsync since the process started, in seconds.
        public var worstSyncSeconds: Double
        /// The size of the large results stored on the member, in bytes. `resultLimitBytes` is their current limit.
        /// Both are nil if the member runs an older version.
        public var resultBytes: UInt64?
        public var resultLimitBytes: UInt64?
        /// The size of the files that tasks have left in the work directory, in bytes. Nil if the member does not
        /// report it.
        public var workBytes: UInt64?

        enum CodingKeys: String, CodingKey {
            case journalBytes = "journal_bytes"
            case isFull = "full"
            case sync
            case lastSyncAgeSeconds = "last_sync_age_seconds"
            case worstSyncSeconds = "worst_sync_seconds"
            case resultBytes = "result_bytes"
            case resultLimitBytes = "result_limit_bytes"
            case workBytes = "work_bytes"
        }
    }

    /// The durations of the member's event loop turns since its process started. The member cannot respond to requests
    /// during a turn.
    public struct Turns: EncodedDocument {
        /// The 99.9th percentile of the turn duration.
        public var usualSeconds: Double
        public var longestSeconds: Double
        /// The 99.9th percentile of a turn's working time, which excludes time spent waiting for a CPU core.
        public var usualWorkSeconds: Double
        public var longestWorkSeconds: Double

        enum CodingKeys: String, CodingKey {
            case usualSeconds = "usual_seconds"
            case longestSeconds = "longest_seconds"
            case usualWorkSeconds = "usual_work_seconds"
            case longestWorkSeconds = "longest_work_seconds"
        }
    }

    public var name: String
    /// The member's state: `alive`, `suspect`, `dead`, `left`, `joining` or `absent`.
    public var state: String
    public var since: Timestamp
    public var generation: UInt64
    public var incarnation: UInt32
    /// The member's HTTP address, as `host:port`.
    public var http: String
    public var peer: String
    public var gossip: String
    public var slots: Int
    /// The number of busy slots. This and the counts below are nil if the member did not respond.
    public var busy: Int?
    public var load: Load
    /// The number of completed tasks that the member has recorded since its process started.
    public var completed: UInt64?
    public var failed: UInt64?
    public var duplicatesDiscarded: UInt64?
    /// The number of tasks that the member has run for other owners.
    public var stolen: UInt64?
    /// The view that the member has installed.
    public var view: View
    public var isVoter: Bool
    /// The age of the information about this member, in seconds.
    public var dataAgeSeconds: Double
    public var registry: Registry
    /// The member's disk state. This and the following fields are nil if the member did not respond.
    public var disk: Disk?
    public var turns: Turns?
    /// Whether the member may start tasks, which requires a recent permit from a majority of the voters.
    public var mayStart: Bool?
    public var reachesMajority: Bool?
    /// Why the member rejects submissions. Nil if the member accepts them or did not respond.
    public var unready: String?

    enum CodingKeys: String, CodingKey {
        case name, state, since, generation, incarnation, http, peer, gossip, slots, busy, load, completed, failed
        case duplicatesDiscarded = "duplicates_discarded"
        case stolen, view
        case isVoter = "voter"
        case dataAgeSeconds = "data_age_seconds"
        case registry, disk, turns
        case mayStart = "may_start"
        case reachesMajority = "reaches_majority"
        case unready
    }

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
        failed = status?.failed
        duplicatesDiscarded = status?.duplicatesDiscarded
        stolen = status?.stolen
        view = View(number: status?.viewNumber, digest: status.map { hexDigest($0.viewDigest) })
        isVoter = member.isVoter
        dataAgeSeconds = Double(member.dataAge.milliseconds) / 1000
        registry = Registry(isConnected: status?.isRegistryConnected, unwrittenResults: status?.unwrittenResults)
        disk = status.map { Disk($0.disk, $0.files) }
        turns = status?.turns.map(Turns.init)
        mayStart = status?.readiness.mayStart
        reachesMajority = status?.readiness.reachesMajority
        unready = status?.readiness.notReadyReason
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
        usualSeconds = Self.seconds(turns.p999)
        longestSeconds = Self.seconds(turns.longest)
        usualWorkSeconds = Self.seconds(turns.p999Work)
        longestWorkSeconds = Self.seconds(turns.longestWork)
    }

    private static func seconds(_ duration: Duration) -> Double { Double(duration.nanoseconds / 1000) / 1_000_000 }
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
