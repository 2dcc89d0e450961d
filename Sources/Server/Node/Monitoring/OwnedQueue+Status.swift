import ApusEventLoop
import ApusHistory
import ApusJournal
import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

/// Summarizes the owned tasks and the node for gossip, status reports and the metrics history.
extension OwnedQueue {
    func currentLoadDigest() -> LoadDigest {
        LoadDigest(
            ready: UInt32(clamping: owner.readyCount), unfinished: UInt32(clamping: owner.unfinishedTaskCount),
            headPriority: owner.bestPriority?.rawValue ?? 0, isDraining: isDrainAnnounced,
            freeSlots: UInt16(clamping: node.slots.onLoop { $0.freeSlots }),
            oldestAge: UInt32(clamping: owner.nextReadyTaskWaitTime(at: node.now).milliseconds / 100))
    }

    func currentNodeStatus() -> NodeStatus {
        let slots = node.slots
        let running = slots.onLoop { $0.running }
        let (turns, totals) = (node.platform.turns(), node.meters.onLoop.tasks.totals)
        var status = NodeStatus(
            node: node.identity, viewNumber: view?.number ?? 0, viewDigest: view?.digest ?? 0,
            load: currentLoadDigest(),
            slotCount: UInt32(node.configuration.slots),
            busy: running.map { run in
                NodeStatus.Slot(
                    index: UInt32(run.slot), task: run.assignment.id, taskType: run.assignment.spec.type,
                    queue: run.assignment.spec.queue, ledger: run.assignment.ledger, since: run.startedAt)
            }, taskTypes: node.attempts.taskTypes, completed: totals.completed, failed: totals.failed,
            duplicatesDiscarded: owner.counters.duplicatesDiscarded, stolen: slots.onLoop { $0.stolenCount },
            unwrittenResults: node.registry.storesResults ? UInt64(owner.unwrittenCount) : 0,
            isRegistryConnected: node.registryActor.onLoop { $0.isConnected },
            ledgers: servedLedgers,
            queues: queueStatuses, failovers: failoverReports, disk: diskStatus, readiness: readiness,
            deadLetters: deadLetterStats,
            retention: NodeStatus.Retention(
                outcomes: UInt64(owner.inspector.outcomeSummary.count),
                outcomeBytes: UInt64(owner.inspector.outcomeSummary.cost),
                evicted: owner.inspector.outcomeSummary.evictedEarly, queuedBytes: UInt64(owner.usedCapacityBytes)),
            turns: turns.wallTime.p999.map {
                NodeStatus.Turns(
                    p999: $0, longest: turns.wallTime.longest, p999Work: turns.cpuTime.p999 ?? .zero,
                    longestWork: turns.cpuTime.longest)
            })
        status.breakers = owner.openBreakers.map { type, state, queues in
            var remaining: Duration?
            if case .open(let until) = state { remaining = max(.zero, until - node.now) }
            return NodeStatus.Breaker(
                taskType: type, cooldown: remaining, queues: Array(queues.prefix(Limits.heldQueues)))
        }
        status.retention.achieved = owner.inspector.achievedRetention(at: node.timestamp)
        status.ran = slots.onLoop { $0.completedCount }
        status.types = taskTypeStats()
        status.warnings = health.warnings(on: self).filter {
            !$0.kind.isReportedClusterWide && !$0.kind.isApplicationProblem
        }.map(
            \.text)
        status.workers = node.workerPresence.snapshots(at: node.now)
        status.workerLeases = leasesByWorker
        status.waiting = owner.waitingTaskCounts()
        for (index, ledger) in status.ledgers.enumerated() {
            status.ledgers[index].counts = owner.ledgerCopy(of: ledger.id)?.state.counts ?? TaskCounts()
        }
        status.featureLevel = Limits.featureLevel
        status.isRepairingResults = node.resultRepairer.onLoop { $0.underReplicatedCount } > 0
        status.isDebugBuild = node.configuration.isDebugBuild
        status.newTypes = node.workerRequests.onLoop { $0.newTypes }
        status.registryProblem = node.registryActor.onLoop { $0.problem }
        let files = node.results.onLoop { $0.capacity }
        status.files = NodeStatus.Files(
            count: UInt64(files.count), bytes: UInt64(files.bytes), limit: UInt64(files.limit))
        let keys = owner.inspector.keySummary
        status.keys = NodeStatus.Keys(
            count: UInt64(keys.count), bytes: UInt64(keys.bytes), limit: UInt64(keys.limit))
        return status
    }

    private var queueStatuses: [NodeStatus.Queue] {
        let now = node.timestamp
        var runningOnWorkers: [String: WorkerActivity] = [:]
        for ledger in owner.ownedLedgers {
            for id in owner.ledgerCopy(of: ledger)?.state.leased ?? [] {
                guard let record = owner.task(id), let lease = record.lease, lease.workerLeaseMilliseconds != nil
                else { continue }
                runningOnWorkers[record.spec.queue, default: WorkerActivity()].addRunningAttempt(age: now - lease.at)
            }
        }
        return owner.inspector.statusCountsByQueue().prefix(Limits.reportedQueues).map { depth in
            var statistics = node.meters.onLoop.tasks.recent.statistics(ofQueue: depth.queue, at: node.now)
            if let running = runningOnWorkers[depth.queue] {
                statistics = statistics ?? QueueStatistics()
                statistics?.workers.add(running)
            }
            return NodeStatus.Queue(
                name: depth.queue, counts: depth.counts.map { UInt64(max(0, $0)) },
                oldestAge: owner.oldestReadyTaskAge(inQueue: depth.queue, at: node.now), statistics: statistics)
        }
    }

    var failoverReports: [Failover] {
        failovers.failoverReports { ledger, term in
            owner.term(of: ledger) == term ? owner.unfinishedCount(of: ledger) : nil
        }
    }

    private var diskStatus: NodeStatus.Disk {
        let status = node.ledgerWriter.onLoop { $0.status }
        return NodeStatus.Disk(
            journalBytes: UInt64(status.bytesOnDisk), isFull: status.isFull, sync: node.configuration.sync.setting,
            sinceSync: status.lastSync.map { node.now - $0 }, worstSync: status.maxSyncTime,
            workBytes: node.platform.workFiles?.sizes.bytes.reduce(0) { $0 + $1.bytes })
    }

    /// The ledgers that this node owns, with the number of unfinished tasks in each.
    var servedLedgers: [NodeStatus.Ledger] {
        owner.ownedLedgers.map { NodeStatus.Ledger(id: $0, unfinished: UInt64(owner.unfinishedCount(of: $0) ?? 0)) }
    }

    var completedCount: UInt64 { node.meters.onLoop.tasks.totals.completed }

    private var deadLetterStats: NodeStatus.DeadLetters {
        let deadLetterStats = owner.inspector.deadLetterSummary
        return NodeStatus.DeadLetters(
            count: UInt64(deadLetterStats.count), bytes: UInt64(deadLetterStats.cost), oldest: deadLetterStats.oldest,
            dropped: deadLetterStats.dropped)
    }

    private func taskTypeStats() -> [TypeStats] {
        var running: [String: UInt64] = [:]
        for ledger in owner.ownedLedgers {
            for id in owner.ledgerCopy(of: ledger)?.state.leased ?? [] {
                guard let record = owner.task(id), record.lease?.isStarted == true else { continue }
                running[record.spec.type, default: 0] += 1
            }
        }
        return node.meters.onLoop.tasks.types.stats(runningCountsByType: running, at: node.now)
    }

    /// The leases that each worker holds on this node's tasks, whichever node the worker polls.
    var leasesByWorker: [WorkerLeaseSummary] {
        var runs: [NodeName: [WorkerLeaseSummary.Run]] = [:]
        for ledger in owner.ownedLedgers {
            for id in owner.ledgerCopy(of: ledger)?.state.leased ?? [] {
                // Skip tasks that are leased to nodes instead of to external workers. Only a worker's lease has
                // `workerLeaseMilliseconds`. The holder of a fixed lease is anonymous.
                guard let record = owner.task(id), let lease = record.lease, lease.workerLeaseMilliseconds != nil,
                    lease.deadline == nil
                else {
                    continue
                }
                runs[lease.holder.name, default: []].append(
                    WorkerLeaseSummary.Run(
                        task: id, taskType: record.spec.type,
                        since: lease.isStarted ? record.startedAt ?? lease.at : lease.at))
            }
        }
        return runs.indexSorted { $0.key < $1.key }.prefix(Limits.reportedWorkers).map { worker, runs in
            WorkerLeaseSummary(
                worker: worker, count: UInt32(clamping: runs.count),
                runs: Array(
                    runs.indexSorted { ($0.since, $0.task) < ($1.since, $1.task) }.prefix(Limits.reportedWorkerRuns))
            )
        }
    }

    var workerStats: WorkerStats {
        let responsive = node.workerPresence.snapshots(at: node.now).filter { !$0.isUnresponsive }
        return WorkerStats(
            count: responsive.count, slots: responsive.reduce(0) { $0 + Int($1.info.slots ?? $1.limit) },
            stuck: responsive.reduce(0) { $0 + Int($1.info.stuck ?? 0) },
            busy: leasesByWorker.reduce(0) { $0 + Int($1.count) })
    }

    /// Returns a copy of a metrics history row, extended with the current backlog and paused state of each queue.
    func addingQueueDepths(to historyRow: HistoryRow) -> HistoryRow {
        var row = historyRow
        row.markWaitingTasksSampled()
        for ledger in owner.ownedLedgers {
            for (queue, counts) in (owner.ledgerCopy(of: ledger)?.state.queues.statusCounts ?? [:]).prefix(
                Limits.meteredQueues)
            {
                let waiting = [TaskStatus.scheduled, .blocked, .pending].reduce(0) { $0 + counts[Int($1.rawValue)] }
                guard waiting > 0 else { continue }
                row.updateStats(for: HistoryRow.Subject(taskType: "", queue: queue)) { stats in
                    stats.waitingMinutes += UInt64(waiting)
                    stats.longestWait = max(
                        stats.longestWait, owner.oldestReadyTaskAge(inQueue: queue, at: node.now) ?? .zero)
                }
            }
        }
        for queue in view?.settings.queues ?? [] where queue.isPaused {
            row.updateStats(for: HistoryRow.Subject(taskType: "", queue: queue.name)) { $0.isPaused = true }
        }
        return row
    }

    /// Returns the node's load for monitoring. Here, `ready` and `oldestAge` cover throttled tasks too. In the load that
    /// is sent through gossip, they cover only tasks that may start right now, because peers use it to find work to steal.
    func loadDigestForMonitoring() -> LoadDigest {
        var load = currentLoadDigest()
        load.ready = UInt32(clamping: owner.waitingReadyCount)
        load.oldestAge = UInt32(clamping: owner.longestReadyTaskWait(at: node.now).milliseconds / 100)
        return load
    }
}
