/// A problem that a node has detected. Its text describes the problem, the impact and the fix for an operator.
///
/// Each warning appears in `apus status`, in the log when it starts and clears, and in the metric `apus_warnings`,
/// which an alert rule watches. A new kind needs only an entry in `HealthMonitor.warningTextsByKind` and one in the
/// manual's `Troubleshooting.md`, which a test checks.
struct HealthWarning: Equatable, Sendable {
    enum Kind: String, CaseIterable, Sendable {
        case notReady = "not_ready"
        case closedLedger = "closed_ledger"
        case damagedData = "damaged_data"
        case rejectedReplica = "refused_copy"
        case fullTable = "full_table"
        case missedSchedule = "missed_schedule"
        case missingLink = "missing_link"
        case oldRelease = "old_release"
        case clusterKey = "cluster_key"
        case fullResults = "full_results"
        case underReplicatedResults = "short_results"
        case workFiles = "work_files"
        case certificate
        case fullDisk = "full_disk"
        case shortDisk = "short_disk"
        case fullMemory = "full_memory"
        case deadLetters = "dead_letters"
        case slowDisk = "slow_disk"
        case stalledDisk = "stalled_disk"
        case packetLoss = "packet_loss"
        case wrongClock = "wrong_clock"
        case unreadLog = "unread_log"
        case registry
        case hangingWorkers = "hanging_workers"
        case sharedWorkerName = "shared_worker_name"
        case unservedType = "unserved_type"
        case unservedQueue = "unserved_queue"
        case unauthenticatedPeers = "strangers"
        case expiringToken = "expiring_token"
        case failedBackup = "failed_backup"
        case repeatedErrors = "repeated_errors"

        /// Whether the cluster report shows one combined warning of this kind for all nodes, instead of each node's own
        /// warning.
        var isReportedClusterWide: Bool {
            [.notReady, .fullDisk, .registry].contains(self)
        }

        /// Whether this kind is a problem of the application rather than of the cluster. Such a warning is logged and
        /// counted as usual, but clients see it as an alert, so it does not make the cluster `degraded`.
        var isApplicationProblem: Bool {
            [.hangingWorkers, .sharedWorkerName, .unservedType, .unservedQueue].contains(self)
        }
    }

    var kind: Kind
    var text: String
}
