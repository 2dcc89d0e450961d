import ApusJournal
import ApusMembership
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// All that a node's metrics tell of one moment, taken in one step of the loop.
struct NodeStats: Sendable {
    /// What waits, beside what `TaskMeter` has counted.
    struct Queue: Sendable {
        /// By the status's raw value.
        var depth = [Int](repeating: 0, count: TaskStatus.allCases.count)
        var oldestAge = Duration.zero
        var isPaused = false
    }

    var counted: NodeMeters.LoopMeters
    /// As the queues of `counted.tasks`.
    var queues: [Queue]
    /// Queues without counts of their own that have tasks, `Limits.agedQueues` at most.
    var aggregatedQueueCount: Int
    var tables: [TableStats]
    var counters: TaskOwner.Counters
    var keys: TaskOwner.KeySummary
    var stolen: UInt64
    var busySlots: Int
    var members: [MemberRecord]
    var view: View?
    var mayStart: Bool
    var reachesMajority: Bool
    var isUnauthenticated: Bool
    var journal: JournalStatus
    var syncTimes: Histogram
    /// Nil: there is no registry.
    var isRegistryConnected: Bool?
    var unwrittenResults: Int
    var registryMemoryEstimate: Double
    var links: Int
    var missingLinks: Int
    /// Large results of its tasks that have too few copies.
    var underReplicatedResults: Int
    /// Schedules at home here whose last firing was missed.
    var lateSchedules: Int
    var resultCapacity: ResultCapacity
    var healthWarnings: [HealthWarning]
    var workers: WorkerStats
    var waiting: [WaitingTasks]
    var backups: [BackupHealth]
}

extension OwnedQueue {
    func nodeStats() -> NodeStats {
        let components = node.components
        let (queues, together) = measureQueues()
        return NodeStats(
            counted: node.meters.onLoop, queues: queues, aggregatedQueueCount: together, tables: tableStats,
            counters: owner.counters, keys: owner.keySummary,
            stolen: components.slots.onLoop { $0.stolenCount },
            busySlots: components.slots.onLoop { $0.running.count },
            members: components.membership.onLoop { $0.members }, view: view, mayStart: !owner.isPaused,
            reachesMajority: node.fence.isValid,
            isUnauthenticated: node.acceptsUnauthenticatedPeers || node.unauthenticatedAPIAddress != nil,
            journal: node.ledgerWriter.status,
            syncTimes: node.ledgerWriter.journal.syncTimes,
            isRegistryConnected: components.registry.onLoop { $0.isConnected },
            unwrittenResults: node.registry.storesResults ? owner.unwrittenCount : 0,
            registryMemoryEstimate: node.outcomes.memoryEstimate.bytes(at: node.now),
            links: node.peers.values.count { node.isLinked($0) }, missingLinks: missingLinks.count,
            underReplicatedResults: node.results.underReplicatedCount, lateSchedules: timetable.late.count,
            resultCapacity: node.results.capacity, healthWarnings: healthWarnings,
            workers: workerStats, waiting: owner.waitingTaskCounts(), backups: backupHealth)
    }

    /// Those without counts of their own are together: paused if all of them are that have ready tasks. The age is that of the
    /// others, so that a queue that somebody has paused does not look like one that is stuck.
    ///
    /// - Returns: how many these are, too.
    private func measureQueues() -> (queues: [NodeStats.Queue], together: Int) {
        let settings = view?.settings.queues ?? []
        let paused = Set(settings.lazy.filter(\.isPaused).map(\.name))
        var queues: [NodeStats.Queue] = []
        var ready = (paused: 0, others: 0)
        var together: Set<String> = []
        node.meters.onLoop.tasks.advance(to: node.now)
        func update(_ index: Int, _ update: (inout NodeStats.Queue) -> Void) {
            while queues.count <= index { queues.append(NodeStats.Queue()) }
            update(&queues[index])
        }
        for ledger in owner.ownedLedgers {
            for (name, counts) in owner.copy(of: ledger)?.state.statusCountsByQueue ?? [:] {
                let index = node.meters.onLoop.tasks.queueIndex(of: name, isUsed: counts.contains { $0 > 0 })
                if index == 0, together.count < Limits.queuesSampledForAge { together.insert(name) }
                update(index) { queue in for (status, count) in counts.enumerated() { queue.depth[status] += count } }
                guard counts[Int(TaskStatus.pending.rawValue)] > 0 else { continue }
                if index == 0 {
                    if paused.contains(name) {
                        ready.paused += 1
                        continue
                    }
                    ready.others += 1
                    // Enough to see that they wait; all of them could be a million.
                    guard ready.others <= Limits.queuesSampledForAge else { continue }
                }
                let age = owner.oldestAge(of: name, at: node.now) ?? .zero
                update(index) { $0.oldestAge = max($0.oldestAge, age) }
            }
        }
        // Also those that no task has come to yet. Only now, since one with tasks may have taken the place of one without.
        for queue in settings {
            let index = node.meters.onLoop.tasks.queueIndex(of: queue.name, isUsed: false)
            if index > 0 { update(index) { $0.isPaused = queue.isPaused } }
        }
        update(0) { $0.isPaused = ready.paused > 0 && ready.others == 0 }
        update(node.meters.onLoop.tasks.queues.count - 1) { _ in }  // Dropped: no error comes here.
        return (queues, together.count)
    }
}

extension Limits {
    /// Queues without metrics of their own whose oldest task is looked at.
    static let queuesSampledForAge = 1000
}
