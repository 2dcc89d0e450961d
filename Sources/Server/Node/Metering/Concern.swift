import ApusPrimitives

/// Something that a node knows to be wrong, for people: what it is, what it means, and what ends it.
///
/// Each stands in `status`, in the log when it begins and ends, and in the metric `apus_warnings`, on which an alert rests. So a new
/// kind needs only a line in `OwnedQueue.findings`, and one in `Troubleshooting.md` of the manual, which a test compares.
struct Concern: Equatable, Sendable {
    enum Kind: String, CaseIterable, Sendable {
        case notReady = "not_ready"
        case closedLedger = "closed_ledger"
        case refusedCopy = "refused_copy"
        case fullTable = "full_table"
        case missedSchedule = "missed_schedule"
        case missingLink = "missing_link"
        case clusterKey = "cluster_key"
        case fullResults = "full_results"
        case shortResults = "short_results"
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
        case strangers
        case expiringToken = "expiring_token"
        case failedBackup = "failed_backup"
        case repeatedErrors = "repeated_errors"

        /// Whoever reports makes this sentence for all nodes together, out of their figures.
        var isToldTogether: Bool {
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
    var concerns: [Concern] {
        findings.flatMap { kind, texts in texts.compactMap(\.self).map { Concern(kind: kind, text: $0) } }
            + plantedConcerns
    }

    /// Each kind, and what there is of it now.
    var findings: [(Concern.Kind, [String?])] {
        let actors = node.colleagues
        let results = (full: node.results.complaints, short: node.results.copyComplaints())
        let registry = actors.registry.onLoop { $0.isConnected == false ? $0.problem ?? "no response" : nil }
        let workers = workerComplaints
        return [
            (.notReady, [isDraining ? nil : unreadiness]), (.closedLedger, node.replicas.complaints),
            (.refusedCopy, complaints), (.fullTable, complaintsOfTables), (.missedSchedule, scheduleComplaints),
            (.missingLink, linkComplaints), (.clusterKey, node.keyComplaints), (.fullResults, results.full),
            (.shortResults, results.short),
            (.workFiles, [node.workFiles?.complaint(of: node.name)]),
            (
                .certificate,
                node.configuration.certificate?().complaints(of: node.name, at: node.scheduler.timestamp) ?? []
            ),
            (
                .fullDisk,
                [node.ledgers.isFull ? "the disk is full, so new tasks are rejected; free up disk space" : nil]
            ),
            (.slowDisk, [slowDisk]), (.wrongClock, [node.fence.clocks.complaint(of: node.name)]),
            (.unreadLog, [node.configuration.logLoss?().complaint(of: node.name)]),
            (.registry, [registry.map { "Redis is unavailable: \($0)" }]),
            (.hangingWorkers, workers.hanging), (.sharedWorkerName, workers.shared),
            (.unservedType, unservedTypes), (.unservedQueue, [unservedQueues]), (.strangers, [intrusionComplaint]),
            (.expiringToken, expiringTokens), (.failedBackup, backupComplaints),
            (.repeatedErrors, node.ignored.complaints(at: node.now).map { "\(node.name): \($0)" }),
        ]
    }

    /// To be called now and then: the log has what begins and ends, and nothing twice.
    func logConcerns() {
        // Whatever is wrong at the start, such as that the node has not joined yet, is mostly over soon.
        guard let next = concernsDue else { return concernsDue = node.now + Limits.concernInterval }
        guard node.now >= next else { return }
        concernsDue = node.now + Limits.concernInterval
        let present = concerns
        let kinds = Set(present.map(\.kind))
        for concern in present where !loggedConcerns.contains(concern.kind) {
            node.logger.warning("\(concern.text)", metadata: ["concern": "\(concern.kind.rawValue)"])
        }
        for kind in loggedConcerns.subtracting(kinds).sorted(by: { $0.rawValue < $1.rawValue }) {
            node.logger.notice("warning cleared", metadata: ["concern": "\(kind.rawValue)"])
        }
        loggedConcerns = kinds
    }

    /// What every commit here waits for, and those of others that have this node as a backup.
    private var slowDisk: String? {
        let status = node.ledgers.status
        guard status.usualSync > Limits.slowSync, let last = status.lastSync, node.now - last < Limits.slowSyncMemory
        else { return nil }
        return
            "disk syncs on \(node.name) take \(status.usualSync.milliseconds)ms, which delays every task that it accepts; "
            + "move its data directory (--data) to a faster or dedicated disk"
    }
}

extension Limits {
    /// How often a node looks whether there is something to log. What is over sooner need not be known.
    static let concernInterval = Duration.seconds(10)
    /// A disk for which a mean sync takes longer is told of.
    fileprivate static let slowSync = Duration.milliseconds(200)
    /// After so long without a sync nobody knows how the disk is now.
    fileprivate static let slowSyncMemory = Duration.seconds(60)
}
