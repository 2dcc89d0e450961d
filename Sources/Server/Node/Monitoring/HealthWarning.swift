import ApusPrimitives

/// A problem that a node has detected. Its text describes the problem, the impact and the fix for an operator.
///
/// Each warning appears in `apus status`, in the log when it starts and clears, and in the metric `apus_warnings`,
/// which an alert rule watches. A new kind needs only an entry in `OwnedQueue.warningTextsByKind` and one in the
/// manual's `Troubleshooting.md`, which a test checks.
struct HealthWarning: Equatable, Sendable {
    enum Kind: String, CaseIterable, Sendable {
        case notReady = "not_ready"
        case closedLedger = "closed_ledger"
        case rejectedReplica = "refused_copy"
        case fullTable = "full_table"
        case missedSchedule = "missed_schedule"
        case missingLink = "missing_link"
        case clusterKey = "cluster_key"
        case fullResults = "full_results"
        case underReplicatedResults = "short_results"
        case workFiles = "work_files"
        case certificate
        case fullDisk = "full_disk"
        case slowDisk = "slow_disk"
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

        /// Whether the node that builds the cluster report writes one combined warning of this kind from the status of
        /// all nodes.
        var isReportedClusterWide: Bool {
            [.notReady, .fullDisk, .registry].contains(self)
        }

        /// A problem of the application, not of the cluster. It is logged and counted like the others, but clients see it as an
        /// alert, so that it does not make the cluster `degraded`.
        var isApplicationProblem: Bool {
            [.hangingWorkers, .sharedWorkerName, .unservedType, .unservedQueue].contains(self)
        }
    }

    var kind: Kind
    var text: String
}

extension OwnedQueue {
    var healthWarnings: [HealthWarning] {
        warningTextsByKind.flatMap { kind, texts in texts.compactMap(\.self).map { HealthWarning(kind: kind, text: $0) }
        }
            + injectedWarnings
    }

    /// The current warning texts of each kind. Nil texts are ignored.
    var warningTextsByKind: [(HealthWarning.Kind, [String?])] {
        let actors = node.components
        let results = (full: node.results.warnings, short: node.results.replicationWarnings())
        let registry = actors.registry.onLoop { $0.isConnected == false ? $0.problem ?? "no response" : nil }
        let workers = workerWarnings
        return [
            (.notReady, [isDraining ? nil : notReadyReason]), (.closedLedger, node.replicas.warnings),
            (.rejectedReplica, replicaRejectionWarnings), (.fullTable, tableWarnings),
            (.missedSchedule, scheduleWarnings),
            (.missingLink, linkWarnings), (.clusterKey, node.keyWarnings), (.fullResults, results.full),
            (.underReplicatedResults, results.short),
            (.workFiles, [node.platform.workFiles?.warning(for: node.name)]),
            (
                .certificate,
                node.configuration.certificate?().warnings(for: node.name, at: node.scheduler.timestamp) ?? []
            ),
            (
                .fullDisk,
                [node.ledgerWriter.isFull ? "the disk is full, so new tasks are rejected; free up disk space" : nil]
            ),
            (.slowDisk, [slowDiskWarning]), (.wrongClock, [node.fence.clockSkew.warning(for: node.name)]),
            (.unreadLog, [node.configuration.logLoss?().warning(for: node.name)]),
            (.registry, [registry.map { "Redis is unavailable: \($0)" }]),
            (.hangingWorkers, workers.hanging), (.sharedWorkerName, workers.shared),
            (.unservedType, unservedTypeWarnings), (.unservedQueue, [unservedQueuesWarning]),
            (.unauthenticatedPeers, [unauthenticatedPeerWarning]),
            (.expiringToken, expiringTokenWarnings), (.failedBackup, backupWarnings),
            (.repeatedErrors, node.ignored.warnings(at: node.now).map { "\(node.name): \($0)" }),
        ]
    }

    /// Logs each kind of warning once when it starts and once when it clears. Called periodically.
    func logHealthWarnings() {
        // Skip the first interval, because startup problems, such as not having joined yet, usually clear quickly.
        guard let next = nextWarningCheck else { return nextWarningCheck = node.now + Limits.healthWarningInterval }
        guard node.now >= next else { return }
        nextWarningCheck = node.now + Limits.healthWarningInterval
        let present = healthWarnings
        let kinds = Set(present.map(\.kind))
        for warning in present where !loggedWarningKinds.contains(warning.kind) {
            node.logger.warning("\(warning.text)", metadata: ["concern": "\(warning.kind.rawValue)"])
        }
        for kind in loggedWarningKinds.subtracting(kinds).sorted(by: { $0.rawValue < $1.rawValue }) {
            node.logger.notice("warning cleared", metadata: ["concern": "\(kind.rawValue)"])
        }
        loggedWarningKinds = kinds
    }

    /// A warning if disk syncs are slow. They delay every commit of this node, and of the ledgers that it replicates.
    private var slowDiskWarning: String? {
        let status = node.ledgerWriter.status
        guard status.averageSyncTime > Limits.slowSync, let last = status.lastSync,
            node.now - last < Limits.slowSyncMaxAge
        else { return nil }
        return
            "disk syncs on \(node.name) take \(status.averageSyncTime.milliseconds)ms, which delays every task that it accepts; "
            + "move its data directory (--data) to a faster or dedicated disk"
    }
}

extension Limits {
    /// The interval at which health warnings are logged. Shorter problems are not worth logging.
    static let healthWarningInterval = Duration.seconds(10)
    /// The mean sync time above which a disk is reported as slow.
    fileprivate static let slowSync = Duration.milliseconds(200)
    /// The age after which the last sync no longer indicates the disk's speed.
    fileprivate static let slowSyncMaxAge = Duration.seconds(60)
}
