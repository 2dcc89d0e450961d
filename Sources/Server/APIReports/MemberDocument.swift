public import ApusAPIModel
public import ApusPrimitives
import ApusService

/// One member in the answer of `GET /api/cluster`.
public struct MemberDocument: EncodedDocument {
    public struct Load: EncodedDocument {
        /// Tasks that could start now.
        public var ready: UInt32
        /// Tasks without an outcome.
        public var open: UInt32
        /// Priority of the task that would start next; 0 if none.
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

    /// Its link to the registry.
    public struct Registry: EncodedDocument {
        /// Nil: unknown, or no registry.
        public var isConnected: Bool?
        /// Outcomes that wait for it.
        public var unwrittenResults: UInt64?

        enum CodingKeys: String, CodingKey {
            case isConnected = "connected"
            case unwrittenResults = "unwritten_results"
        }
    }

    /// Its journal, and the disk that it is on.
    public struct Disk: EncodedDocument {
        public var journalBytes: UInt64
        /// No room: it takes no new tasks.
        public var isFull: Bool
        /// `always`, `interval:100ms` or `never`.
        public var sync: String
        /// Since the last sync ended; nil before the first of its process.
        public var lastSyncAgeSeconds: Double?
        /// The longest that its process has seen.
        public var worstSyncSeconds: Double
        /// Of the large results that it keeps, and what they may take now; nil: a node of an earlier version.
        public var resultBytes: UInt64?
        public var resultLimitBytes: UInt64?
        /// Files that tasks have left in the work folder; nil: it does not tell.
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

    /// How long the turns of its loop have taken since its process began: so long it answered nobody.
    public struct Turns: EncodedDocument {
        /// 99.9 % took no longer.
        public var usualSeconds: Double
        public var longestSeconds: Double
        /// Of these, what the loop's thread has worked: the rest it waited for a processor.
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
    /// `alive`, `suspect`, `dead`, `left`, `joining` or `absent`.
    public var state: String
    public var since: Timestamp
    public var generation: UInt64
    public var incarnation: UInt32
    /// `host:port`
    public var http: String
    public var peer: String
    public var gossip: String
    public var slots: Int
    /// Nil if the member did not answer; so are the counts below.
    public var busy: Int?
    public var load: Load
    /// Outcomes recorded since its process began.
    public var completed: UInt64?
    public var failed: UInt64?
    public var duplicatesDiscarded: UInt64?
    /// Tasks of other owners that it has run.
    public var stolen: UInt64?
    /// What it has installed.
    public var view: View
    public var isVoter: Bool
    /// Age of what is told about it.
    public var dataAgeSeconds: Double
    public var registry: Registry
    /// Nil if the member did not answer; so is what follows.
    public var disk: Disk?
    public var turns: Turns?
    /// Whether it may start tasks: a majority of the voters has just let it.
    public var mayStart: Bool?
    public var reachesMajority: Bool?
    /// Why it takes no submissions; nil if it does, too.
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
