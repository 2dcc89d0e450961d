import ApusPrimitives

/// Something that a node knows to be wrong, for people: what it is, what it means, and what ends it.
///
/// Each stands in `status`, in the log when it begins and ends, and in the metric `apus_warnings`, on which an alert rests. So a new
/// kind needs only a line in `OwnedQueue.findings`, and one in `Troubleshooting.md` of the manual, which a test compares.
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

        /// Whoever reports makes this sentence for all nodes together, out of their figures.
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

    /// Each kind, and what there is of it now.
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
            (.workFiles, [node.workFiles?.warning(for: node.name)]),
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

    /// To be called now and then: the log has what begins and ends, and nothing twice.
    func logHealthWarnings() {
        // Whatever is wrong at the start, such as that the node has not joined yet, is mostly over soon.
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

    /// What every commit here waits for, and those of others that have this node as a backup.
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
    /// How often a node looks whether there is something to log. What is over sooner need not be known.
    static let healthWarningInterval = Duration.seconds(10)
    /// A disk for which a mean sync takes longer is told of.
    fileprivate static let slowSync = Duration.milliseconds(200)
    /// After so long without a sync nobody knows how the disk is now.
    fileprivate static let slowSyncMaxAge = Duration.seconds(60)
}
