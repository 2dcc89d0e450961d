import ApusMembership
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Builds this node's Prometheus metrics. A test checks that they match the manual's `Metrics.md`.
struct MetricsBuilder: Sendable {
    let node: NodeContext

    func metrics(from stats: NodeStats) -> [Metric] {
        queueMetrics(stats) + taskMetrics(stats) + clusterMetrics(stats) + nodeMetrics(stats) + tableMetrics(stats)
            + stats.storageMetrics
    }

    private func tableMetrics(_ stats: NodeStats) -> [Metric] {
        let tables = (stats.tables + [node.fullDisks.tableStats(at: node.now)])
            .indexSorted { $0.name < $1.name }
        func perTableMetric(name: String, kind: Metric.Kind, help: String, value: (TableStats) -> Double)
            -> Metric
        {
            .labeledMetric(name, kind, help, labelName: "table", valuesByLabel: tables.map { ($0.name, value($0)) })
        }
        return [
            perTableMetric(
                name: "apus_table_entries", kind: .gauge,
                help: "Current number of entries in each size-limited internal table."
            ) {
                Double($0.entries)
            },
            perTableMetric(
                name: "apus_table_limit", kind: .gauge, help: "Maximum number of entries in each internal table."
            ) {
                Double($0.limit)
            },
            perTableMetric(
                name: "apus_table_dropped_total", kind: .counter,
                help: "Entries evicted or rejected because an internal table was full."
            ) {
                Double($0.dropped)
            },
            .gauge(
                "apus_queues_without_metrics",
                "Queues that share the metric label `other`, because the limit on queue labels was reached.",
                stats.aggregatedQueueCount),
        ]
    }

    private func queueMetrics(_ stats: NodeStats) -> [Metric] {
        typealias QueueValues = (counted: TaskMeter.Queue, now: NodeStats.Queue)
        let queues: [QueueValues] = zip(stats.counted.tasks.queues, stats.queues).map { ($0, $1) }
        func perQueueMetric(
            name: String, kind: Metric.Kind, help: String, value: (QueueValues) -> Metric.Value
        ) -> Metric {
            Metric(name, kind, help, queues.map { Metric.Series([.init("queue", $0.counted.name)], value($0)) })
        }
        func labeledPerQueueMetric(
            name: String, kind: Metric.Kind, help: String, label: String,
            values: (QueueValues) -> [(String, Double)]
        ) -> Metric {
            Metric(
                name, kind, help,
                queues.flatMap { queue in
                    values(queue).map {
                        Metric.Series([.init("queue", queue.counted.name), .init(label, $0.0)], .number($0.1))
                    }
                })
        }
        let ends: [TaskStatus] = [.completed, .failed, .cancelled, .expired]
        let kept: [TaskStatus] = [.scheduled, .blocked, .pending, .processing, .failed]
        let metered = Set(queues.map(\.counted.name))
        let waiting = Dictionary(grouping: stats.waiting) { metered.contains($0.queue) ? $0.queue : TaskMeter.other }
        return [
            perQueueMetric(
                name: "apus_tasks_accepted_total", kind: .counter, help: "Tasks accepted and owned by this node."
            ) {
                .number(Double($0.counted.accepted))
            },
            labeledPerQueueMetric(
                name: "apus_tasks_ended_total", kind: .counter,
                help: "Finished tasks owned by this node, by final status.", label: "status"
            ) { queue in
                ends.map { ($0.name, Double(queue.counted.ended[Int($0.rawValue)])) }
            },
            perQueueMetric(
                name: "apus_attempts_started_total", kind: .counter,
                help: "Attempts started for tasks owned by this node."
            ) {
                .number(Double($0.counted.started))
            },
            labeledPerQueueMetric(
                name: "apus_attempts_ended_total", kind: .counter, help: "Finished attempts, by result.",
                label: "result"
            ) {
                queue in
                TaskMeter.AttemptEnd.allCases.map { ($0.name, Double(queue.counted.attempts[$0.rawValue])) }
            },
            labeledPerQueueMetric(
                name: "apus_tasks", kind: .gauge,
                help: "Tasks currently owned by this node, by status. The status `failed` counts dead letters.",
                label: "status"
            ) { queue in
                kept.map { ($0.name, Double(queue.now.depth[Int($0.rawValue)])) }
            },
            labeledPerQueueMetric(
                name: "apus_tasks_waiting", kind: .gauge, help: "Waiting tasks owned by this node, by reason.",
                label: "reason"
            ) {
                queue in
                let counts = waiting[queue.counted.name]?.countsByReason ?? [:]
                return WaitReason.allCases.map { ($0.name, Double(counts[$0] ?? 0)) }
            },
            perQueueMetric(
                name: "apus_queue_oldest_ready_age_seconds", kind: .gauge,
                help: "Time that the oldest ready task has been waiting, or 0 if no task is ready."
            ) { .number($0.now.oldestAge.secondsValue) },
            perQueueMetric(name: "apus_queue_paused", kind: .gauge, help: "Whether the queue is paused.") {
                .number($0.now.isPaused ? 1 : 0)
            },
            perQueueMetric(
                name: "apus_sqs_dead_letters", kind: .gauge, help: "Ready messages in SQS dead-letter queues."
            ) { .number(Double($0.now.sqsDeadLetters)) },
            perQueueMetric(
                name: "apus_task_wait_seconds", kind: .histogram,
                help: "Time from when a task is due until its first attempt starts."
            ) {
                .histogram($0.counted.waits)
            },
            perQueueMetric(
                name: "apus_task_run_seconds", kind: .histogram, help: "Run time of completed and failed attempts."
            ) {
                .histogram($0.counted.runs)
            },
        ]
    }

    private func taskMetrics(_ stats: NodeStats) -> [Metric] {
        [
            .labeledMetric(
                "apus_tasks_refused_total", .counter, "Task submissions that this node rejected, by reason.",
                labelName: "reason", valuesByLabel: node.meters.rejections.map { ($0.rawValue, Double($1)) }),
            .counter(
                "apus_duplicates_discarded_total",
                "Duplicate attempt results and errors, discarded because the task had already finished.",
                stats.counters.duplicatesDiscarded),
            .counter(
                "apus_tasks_stolen_total", "Tasks that this node took from other nodes through work stealing.",
                stats.stolen),
            .counter(
                "apus_tasks_forwarded_total",
                "Tasks forwarded to another node because this node could not accept them.",
                node.meters.forwarded.total),
            .labeledMetric(
                "apus_records_dropped_total", .counter, "Results and dead letters evicted early to free capacity.",
                labelName: "kind",
                valuesByLabel: [
                    ("dead_letter", Double(stats.counters.deadLettersEvicted)),
                    ("result", Double(stats.counters.outcomesEvictedEarly)),
                ]),
            .gauge(
                "apus_idempotency_keys", "Idempotency keys stored on this node.", stats.keys.count),
            .gauge(
                "apus_idempotency_keys_bytes",
                "Bytes used by idempotency keys in this node's fullest ledger (task partition).",
                stats.keys.bytes),
            .gauge(
                "apus_idempotency_keys_limit_bytes",
                "Maximum bytes for idempotency keys in one ledger (task partition).", stats.keys.limit),
            .gauge(
                "apus_results_short", "Under-replicated large results of tasks owned by this node.",
                stats.storage.underReplicatedResults),
            .gauge(
                "apus_schedules_missed", "Schedules owned by this node that missed their most recent run.",
                stats.lateSchedules),
            .counter(
                "apus_failovers_total", "Ledgers (task partitions) that this node took over from other nodes.",
                stats.counted.failovers),
            .counter(
                "apus_tasks_recovered_total", "Unfinished tasks that this node recovered in failovers.",
                stats.counted.recovered),
            .counter(
                "apus_rebalance_moves_total", "Moves of this node's ledgers or their replicas by rebalancing.",
                stats.counted.moves),
            .gauge(
                "apus_zone_loss_risk", "1 if nodes have zones and the loss of one zone may not be survivable.",
                node.view.flatMap { ZoneSurvival($0, zoneOf: node.zone) }.map {
                    !$0.risks.isEmpty || stats.storage.underReplicatedResults > 0
                } ?? false),
        ]
    }

    private func clusterMetrics(_ stats: NodeStats) -> [Metric] {
        let view = stats.cluster.view
        let me = StoreHolder(name: node.name, store: node.profile.store)
        let mine = view?.ledgers.filter { $0.primary == me } ?? []
        let fullyReplicated = mine.count { $0.replicas.count >= Int(view?.settings.copies ?? 1) }
        let unavailable = view?.ledgers.count { !$0.isAvailable(in: view) } ?? 0
        return [
            .labeledMetric(
                "apus_members", .gauge, "Cluster members as seen by this node, by state.", labelName: "state",
                valuesByLabel: memberCountsByState(stats)),
            .gauge(
                "apus_view_number", "Version of the cluster configuration (membership and settings) on this node.",
                Double(view?.number ?? 0)),
            .gauge("apus_may_start", "Whether this node is allowed to start tasks.", stats.cluster.mayStart),
            .gauge(
                "apus_quorum_reachable", "Whether this node can reach a majority of the voters.",
                stats.cluster.reachesMajority),
            .gauge(
                "apus_unauthenticated",
                "Whether other machines can connect without a cluster key or without an API token.",
                stats.cluster.isUnauthenticated),
            .labeledMetric(
                "apus_ledgers", .gauge,
                "Ledgers (task partitions) owned by this node: `whole` if fully replicated, otherwise `short`.",
                labelName: "copies",
                valuesByLabel: [("whole", Double(fullyReplicated)), ("short", Double(mine.count - fullyReplicated))]),
            .gauge(
                "apus_ledgers_unavailable", "Ledgers (task partitions) in the cluster that have no live owner.",
                unavailable),
            .gauge(
                "apus_ledgers_lost",
                "Ledgers (task partitions) lost with their unfinished tasks since this process started.",
                Double(stats.counted.lostLedgers)),
            .counter(
                "apus_data_repairs_total", "Times that this process found and repaired damage in its data directory.",
                stats.counted.dataRepairs),
            .histogram(
                "apus_replication_seconds", "Time from sending entries to a replica until it acknowledges them.",
                stats.counted.replication),
            .gauge("apus_links", "Peers that this node is connected to.", stats.cluster.links),
            .gauge(
                "apus_links_missing",
                "Live members that this node has been unable to connect to for at least 10 seconds.",
                stats.cluster.missingLinks
            ),
            .counter(
                "apus_gossip_suspicions_total", "Times that gossip suspected a member of being down.",
                stats.counted.suspicions),
        ]
    }

    private func memberCountsByState(_ stats: NodeStats) -> [(String, Double)] {
        var counts: [ClusterReport.MemberState: Int] = [:]
        for record in stats.cluster.members {
            counts[node.memberState(of: record, in: stats.cluster.view), default: 0] += 1
        }
        let known = Set(stats.cluster.members.map(\.id.name))
        counts[.absent] = stats.cluster.view?.members.count { !known.contains($0.id.name) } ?? 0
        return [.alive, .suspect, .dead, .left, .joining, .absent].map { ($0.rawValue, Double(counts[$0] ?? 0)) }
    }

    private func nodeMetrics(_ stats: NodeStats) -> [Metric] {
        [
            .gauge("apus_slots", "Maximum number of tasks that this node runs concurrently.", node.configuration.slots),
            .gauge("apus_slots_busy", "Slots on this node that are running a task.", stats.busySlots),
            .gauge("apus_workers", "Workers polling this node for tasks.", stats.workers.count),
            .gauge("apus_worker_slots", "Total slots of the workers polling this node.", stats.workers.slots),
            .gauge(
                "apus_worker_slots_stuck",
                "Worker slots held by handlers that are still running after their attempt ended.",
                stats.workers.stuck),
            .gauge(
                "apus_worker_slots_busy", "Tasks owned by this node that are leased to workers.", stats.workers.busy),
            .histogram("apus_journal_sync_seconds", "Time to sync the journal to disk.", stats.storage.syncTimes),
            .gauge("apus_journal_bytes", "Size of the journal on disk.", stats.storage.journal.bytesOnDisk),
            .labeledMetric(
                "apus_work_bytes", .gauge, "Size of the files that tasks have left in the work directory.",
                labelName: "folder",
                valuesByLabel: (node.platform.workFiles?.sizes.bytes ?? []).map { ($0.directory, Double($0.bytes)) }),
            .gauge(
                "apus_certificate_end_timestamp_seconds",
                "Unix time when the HTTPS certificate expires. Absent without a certificate.",
                (node.configuration.certificate?()).map { Double($0.expiresAt.milliseconds / 1000) }),
            .gauge("apus_disk_full", "Whether the disk that holds the journal is full.", stats.storage.journal.isFull),
            .gauge(
                "apus_result_bytes", "Disk space used by large results on this node.",
                stats.storage.resultCapacity.bytes),
            .gauge(
                "apus_result_limit_bytes", "Current disk space limit for large results on this node.",
                stats.storage.resultCapacity.limit),
            .gauge(
                "apus_redis_connected", "Whether this node is connected to Redis. Absent if Redis is not configured.",
                stats.registry.isConnected.map { $0 ? 1 : 0 }),
            .gauge(
                "apus_redis_unwritten_results", "Finished tasks waiting to be written to Redis.",
                stats.registry.unwrittenResults),
            .gauge(
                "apus_redis_need_bytes",
                "Estimated Redis memory for this node's results if tasks keep finishing at the last minute's rate.",
                stats.registry.memoryEstimate),
            .labeledMetric(
                "apus_ignored_errors_total", .counter, "Non-fatal errors on this node, by component.",
                labelName: "place",
                valuesByLabel: node.ignored.counts),
            .labeledMetric(
                "apus_warnings", .gauge, "Active warnings on this node, by kind. Run `apus status` for details.",
                labelName: "kind",
                valuesByLabel: HealthWarning.Kind.allCases.map { kind in
                    (kind.rawValue, Double(stats.healthWarnings.count { $0.kind == kind }))
                }),
            .counter(
                "apus_log_lines_dropped_total", "Log lines dropped because standard error was not read fast enough.",
                node.configuration.logLoss?().lines ?? 0),
            .histogram(
                "apus_loop_delay_seconds", "Event loop lag, sampled once per second.",
                stats.counted.delays),
            .counter(
                "apus_turns_total", "Iterations of this node's task scheduler.",
                stats.counted.turns),
            .counter(
                "apus_peer_messages_total",
                "Messages that this node received from other nodes, and its responses to them.",
                stats.counted.peerMessages),
            Metric(
                "apus_build_info", .gauge, "Always 1, with the Apus version as a label.",
                [Metric.Series([.init("version", Release.version)], .number(1))]),
        ]
    }
}
