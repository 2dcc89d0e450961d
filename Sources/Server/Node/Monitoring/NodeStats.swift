import ApusJournal
import ApusMembership
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// A consistent snapshot of the values behind a node's metrics, taken in one event loop job.
struct NodeStats: Sendable {
    /// The current state of one queue, which complements the counters in `TaskMeter`.
    struct Queue: Sendable {
        /// Task counts, indexed by the raw value of `TaskStatus`.
        var depth = [Int](repeating: 0, count: TaskStatus.allCases.count)
        var oldestAge = Duration.zero
        var isPaused = false
        /// The number of ready messages in an SQS dead-letter queue.
        var sqsDeadLetters = 0
    }

    /// The cluster as this node sees it.
    struct Cluster: Sendable {
        var members: [MemberRecord]
        var view: View?
        var mayStart: Bool
        var reachesMajority: Bool
        var isUnauthenticated: Bool
        var links: Int
        var missingLinks: Int
    }

    /// The journal and the large results in this node's data directory.
    struct Storage: Sendable {
        var journal: JournalStatus
        var syncTimes: Histogram
        /// The number of large task results that have too few copies. Counts only the tasks that this node owns.
        var underReplicatedResults: Int
        var resultCapacity: ResultCapacity
    }

    struct Registry: Sendable {
        /// Whether the registry is connected. Nil if no registry is configured.
        var isConnected: Bool?
        var unwrittenResults: Int
        /// The estimated size in bytes of the outcomes that this node has stored in the registry.
        var memoryEstimate: Double
    }

    var counted: NodeMeters.LoopMeters
    /// The queue states, in the same order as the queues of `counted.tasks`.
    var queues: [Queue]
    /// The number of queues that have no metrics of their own and are combined under the label `other`. Capped at
    /// `Limits.queuesSampledForAge`.
    var aggregatedQueueCount: Int
    var tables: [TableStats]
    var storageMetrics: [Metric]
    var counters: TaskOwner.Counters
    var keys: LedgerInspector.KeySummary
    var stolen: UInt64
    var busySlots: Int
    var cluster: Cluster
    var storage: Storage
    var registry: Registry
    /// The number of schedules on this node that missed their most recent run.
    var lateSchedules: Int
    var healthWarnings: [HealthWarning]
    var workers: WorkerStats
    var waiting: [WaitingTasks]
    var backups: [BackupHealth]
}

extension OwnedQueue {
    func nodeStats() -> NodeStats {
        let (queues, together) = queueStatsForMetrics()
        return NodeStats(
            counted: node.meters.onLoop, queues: queues, aggregatedQueueCount: together,
            tables: TableReport(of: self).tables, storageMetrics: capacity.metrics(on: self) + [payloads.metric],
            counters: owner.counters, keys: owner.inspector.keySummary,
            stolen: node.slots.onLoop { $0.stolenCount },
            busySlots: node.slots.onLoop { $0.running.count },
            cluster: NodeStats.Cluster(
                members: node.membership.onLoop { $0.members }, view: view, mayStart: !owner.isPaused,
                reachesMajority: node.permitManager.onLoop { $0.isValid },
                isUnauthenticated: node.acceptsUnauthenticatedPeers || node.unauthenticatedAPIAddress != nil,
                links: node.links.peers.values.count { node.links.isLinked($0) },
                missingLinks: node.longMissingLinks.count),
            storage: NodeStats.Storage(
                journal: node.ledgerWriter.onLoop { $0.status },
                syncTimes: node.ledgerWriter.onLoop { $0.journal.syncTimes },
                underReplicatedResults: node.resultRepairer.onLoop { $0.underReplicatedCount },
                resultCapacity: node.results.onLoop { $0.capacity }),
            registry: NodeStats.Registry(
                isConnected: node.registryActor.onLoop { $0.isConnected },
                unwrittenResults: node.registry.storesResults ? owner.unwrittenCount : 0,
                memoryEstimate: node.registryActor.onLoop { $0.outcomes.memoryEstimate }.estimatedBytes(at: node.now)),
            lateSchedules: schedules.lateCount, healthWarnings: health.warnings(on: self),
            workers: workerStats, waiting: owner.waitingTaskCounts(), backups: BackupHealth.forLocalSchedules(on: self))
    }

    /// Returns the state of each queue that has its own metrics, and the number of queues that share the metrics entry
    /// `other`.
    ///
    /// The entry `other` counts as paused if all of its queues with ready tasks are paused. Its age ignores paused
    /// queues and SQS dead-letter queues, so that they do not look stuck.
    private func queueStatsForMetrics() -> (queues: [NodeStats.Queue], together: Int) {
        let settings = view?.settings.queues ?? []
        let paused = Set(settings.lazy.filter(\.isPaused).map(\.name))
        let deadLetterQueues = settings.sqsDeadLetterQueues
        var queues: [NodeStats.Queue] = []
        var ready = (paused: 0, others: 0)
        var together: Set<String> = []
        node.meters.onLoop.tasks.advance(to: node.now)
        func updateQueueStats(at index: Int, _ mutate: (inout NodeStats.Queue) -> Void) {
            while queues.count <= index { queues.append(NodeStats.Queue()) }
            mutate(&queues[index])
        }
        for ledger in owner.ownedLedgers {
            for (name, counts) in owner.ledgerCopy(of: ledger)?.state.queues.statusCounts ?? [:] {
                let index = node.meters.onLoop.tasks.counterIndex(ofQueue: name, hasTasks: counts.contains { $0 > 0 })
                if index == 0, together.count < Limits.queuesSampledForAge { together.insert(name) }
                updateQueueStats(at: index) { queue in
                    for (status, count) in counts.enumerated() { queue.depth[status] += count }
                }
                guard counts[Int(TaskStatus.pending.rawValue)] > 0 else { continue }
                if deadLetterQueues.contains(name) {
                    updateQueueStats(at: index) { $0.sqsDeadLetters += counts[Int(TaskStatus.pending.rawValue)] }
                    if index == 0 { continue }
                }
                if index == 0 {
                    if paused.contains(name) {
                        ready.paused += 1
                        continue
                    }
                    ready.others += 1
                    // Measure the age for only a sample of the queues. A sample is enough to show a backlog, and there
                    // could be a million queues.
                    guard ready.others <= Limits.queuesSampledForAge else { continue }
                }
                let age = owner.oldestReadyTaskAge(inQueue: name, at: node.now) ?? .zero
                updateQueueStats(at: index) { $0.oldestAge = max($0.oldestAge, age) }
            }
        }
        // Add the configured queues that have no tasks yet. This must follow the loop over the queues with tasks,
        // because that loop may take the metric counters of an idle queue and give them to a queue with tasks.
        for queue in settings {
            let index = node.meters.onLoop.tasks.counterIndex(ofQueue: queue.name, hasTasks: false)
            if index > 0 { updateQueueStats(at: index) { $0.isPaused = queue.isPaused } }
        }
        updateQueueStats(at: 0) { $0.isPaused = ready.paused > 0 && ready.others == 0 }
        // Dropped: no error; this only pads the array.
        updateQueueStats(at: node.meters.onLoop.tasks.queues.count - 1) { _ in }
        return (queues, together.count)
    }
}

extension Limits {
    /// The maximum number of queues that are examined to find the oldest task age for the shared metrics label `other`.
    static let queuesSampledForAge = 1000
}
