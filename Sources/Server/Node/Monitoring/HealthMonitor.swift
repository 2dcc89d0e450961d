import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Collects the health warnings of all of a node's components, and logs when a kind of warning starts or clears.
final class HealthMonitor {
    private let node: NodeContext
    /// The kinds of warnings that are currently logged as active.
    private var loggedKinds: Set<HealthWarning.Kind> = []  // Bound: at most one entry per kind of warning.
    private var nextCheck: Instant?
    /// Extra warnings for tests. A test uses them to check that every kind of warning reaches operators, because the
    /// simulator cannot trigger all kinds.
    var injectedWarnings: [HealthWarning] = []

    init(_ node: NodeContext) { self.node = node }

    /// Returns the current warnings.
    func warnings(on queue: isolated OwnedQueue) -> [HealthWarning] {
        warningTextsByKind(on: queue).flatMap { kind, texts in
            texts.compactMap(\.self).map { HealthWarning(kind: kind, text: $0) }
        }
            + injectedWarnings
    }

    /// Returns the current warning texts of each kind. Nil texts are ignored.
    func warningTextsByKind(on queue: isolated OwnedQueue) -> [(HealthWarning.Kind, [String?])] {
        let results = (
            full: node.results.onLoop { $0.warnings }, short: node.resultRepairer.onLoop { $0.replicationWarnings() }
        )
        let registry = node.registryActor.onLoop { $0.isConnected == false ? $0.problem ?? "no response" : nil }
        let workers = node.workerPresence.snapshots(at: node.now)
        return [
            (.notReady, [queue.isDraining ? nil : queue.notReadyReason]),
            (.closedLedger, node.replicas.onLoop { $0.warnings }),
            (.damagedData, [node.scrubber.onLoop { $0.warning }, queue.payloads.warning(for: node)]),
            (.rejectedReplica, queue.replication.rejectionWarnings),
            (.fullTable, TableReport(of: queue).warnings(for: node.name)),
            (.missedSchedule, queue.schedules.warnings),
            (.missingLink, node.linkWarnings), (.oldRelease, node.oldReleaseWarnings), (.clusterKey, node.keyWarnings),
            (.fullResults, results.full), (.underReplicatedResults, results.short),
            (.workFiles, [node.platform.workFiles?.diskUsageWarning(for: node.name)]),
            (
                .certificate,
                node.configuration.certificate?().warnings(for: node.name, at: node.scheduler.timestamp) ?? []
            ),
            (
                .fullDisk,
                [
                    node.isDiskFull
                        ? "the disk is full, so new tasks are rejected; free up disk space" : nil
                ]
            ),
            (.shortDisk, [queue.capacity.diskWarning]), (.fullMemory, [queue.capacity.warning(on: queue)]),
            (.deadLetters, [queue.deadLetterMonitor.warning(on: queue)]),
            (.slowDisk, [queue.disk.slowWarning]), (.stalledDisk, [queue.disk.stallWarning]),
            (.packetLoss, [queue.linkProber.warning]),
            (.wrongClock, [node.permitManager.onLoop { $0.clockSkew }.skewWarning(forLocalNode: node.name)]),
            (.unreadLog, [node.configuration.logLoss?().warning(for: node.name)]),
            (.registry, [registry.map { "Redis is unavailable: \($0)" }]),
            (.hangingWorkers, WorkerWarnings.stuckHandlerWarnings(for: workers)),
            (.sharedWorkerName, WorkerWarnings.sharedNameWarnings(for: workers)),
            (.unservedType, unservedTypeWarnings(on: queue)), (.unservedQueue, [unservedQueuesWarning(on: queue)]),
            (.unauthenticatedPeers, [unauthenticatedPeerWarning]),
            (.expiringToken, expiringTokenWarnings(on: queue)),
            (.failedBackup, BackupHealth.forLocalSchedules(on: queue).map(\.warning)),
            (.repeatedErrors, node.ignored.warnings(at: node.now).map { "\(node.name): \($0)" }),
        ]
    }

    /// Logs each kind of warning once when it starts and once when it clears. Called periodically.
    func logWarningChanges(on queue: isolated OwnedQueue) {
        // Skip the first interval, because startup problems, such as not having joined yet, usually clear quickly.
        guard let next = nextCheck else { return nextCheck = node.now + Limits.healthWarningInterval }
        guard node.now >= next else { return }
        nextCheck = node.now + Limits.healthWarningInterval
        let present = warnings(on: queue)
        let kinds = Set(present.map(\.kind))
        for warning in present where !loggedKinds.contains(warning.kind) {
            node.logger.warning("\(warning.text)", metadata: ["concern": "\(warning.kind.rawValue)"])
        }
        for kind in loggedKinds.subtracting(kinds).indexSorted(by: { $0.rawValue < $1.rawValue }) {
            node.logger.notice("warning cleared", metadata: ["concern": "\(kind.rawValue)"])
        }
        loggedKinds = kinds
    }

    // MARK: Checks

    /// Returns a warning for each API token that expires soon. Short-lived tokens are omitted, because they are meant to
    /// expire.
    private func expiringTokenWarnings(on queue: isolated OwnedQueue) -> [String] {
        let now = node.timestamp
        return (queue.view?.settings.tokens ?? []).compactMap { token in
            guard let end = token.expiresAt, now < end, end - now <= Limits.tokenExpiryWarningPeriod,
                end - token.createdAt > Limits.tokenExpiryWarningPeriod
            else { return nil }
            return
                "API token \(token.name) expires at \(end.rfc3339); give its clients a new token, then revoke the old one"
        }
    }

    private var unauthenticatedPeerWarning: String? {
        node.unauthenticatedPeers.recentActivityDescription(at: node.now).map {
            "\(node.name) \($0); restrict its peer port (--peer) to the nodes of this cluster"
        }
    }

    /// Returns a warning if tasks of built-in types are waiting in queues that no node serves, otherwise nil.
    private func unservedQueuesWarning(on queue: isolated OwnedQueue) -> String? {
        guard let served = node.queuesServedByNodes else { return nil }
        let types = Set(node.attempts.taskTypes).subtracting(TaskSpec.typesRunInAnyQueue)
        let unserved = queue.owner.queuesWithReadyTasks(ofTypes: types).subtracting(served).indexSorted()
        guard let first = unserved.first else { return nil }
        return
            "no live node serves queue \"\(first)\"\(unserved.count > 1 ? " and \(MessageText.formatCount(unserved.count - 1, "other queue"))" : ""), so tasks are waiting on \(node.name); "
            + "add the queue to a node's --queues, or start a node without --queues"
    }

    /// Returns a warning for each declared task type that has ready tasks, but that no worker has served within
    /// `Limits.firstWorkerGracePeriod` of its declaration.
    private func unservedTypeWarnings(on queue: isolated OwnedQueue) -> [String] {
        let declared = node.workerRequests.onLoop { $0.types.all }.filter {
            $0.isDeclared && !$0.isDeleted && node.timestamp - $0.at > Limits.firstWorkerGracePeriod
        }
        return declared.filter { queue.owner.mayHaveReadyTasks(ofTypes: [$0.name]) }.prefix(Limits.typesPerWarning).map
        { type in
            "no worker has served type \"\(type.name)\" since it was declared \(MessageText.formatDuration(node.timestamp - type.at)) ago; "
                + "start a worker for it, or cancel its tasks if the name is misspelled"
        }
    }
}

extension Limits {
    /// The interval at which health warnings are checked and logged. A problem that clears between two checks is not
    /// logged.
    static let healthWarningInterval = Duration.seconds(10)
    /// How long before its expiry an API token raises a warning.
    fileprivate static let tokenExpiryWarningPeriod = Duration.seconds(14 * 86_400)
    /// How long a declared type with waiting tasks may lack a worker before a warning is raised.
    fileprivate static let firstWorkerGracePeriod = Duration.seconds(300)
    fileprivate static let typesPerWarning = 10
}
