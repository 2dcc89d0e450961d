import ApusMembership
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// The metrics of this node. `Monitoring.md` of the manual has them in a table, which a test compares.
extension NodeService {
    func metrics() async -> [Metric] {
        var figures = await actors.queue.figures()
        figures.waiting = figures.waiting.marking(await unserved(among: figures.waiting.presumedServed))
        return byQueue(figures) + ofTasks(figures) + ofCluster(figures) + ofNode(figures) + ofTables(figures)
            + (await node.loop.run { [node] in node.past.types }).metrics + figures.backups.metrics
            + ProcessFigures.metrics
    }

    private func ofTables(_ figures: NodeFigures) -> [Metric] {
        let tables = (figures.tables + [fullDisks.withLock { [now = node.now] in $0.figure(at: now) }])
            .sorted { $0.name < $1.name }
        func split(_ name: String, _ kind: Metric.Kind, _ help: String, _ value: (TableFigure) -> Double) -> Metric {
            .split(name, kind, help, by: "table", tables.map { ($0.name, value($0)) })
        }
        return [
            split("apus_table_entries", .gauge, "Current number of entries in each size-limited internal table.") {
                Double($0.entries)
            },
            split("apus_table_limit", .gauge, "Maximum number of entries in each internal table.") { Double($0.limit) },
            split(
                "apus_table_dropped_total", .counter, "Entries evicted or rejected because an internal table was full."
            ) {
                Double($0.dropped)
            },
            .gauge(
                "apus_queues_without_metrics",
                "Queues that share the metric label `other`, because the limit on queue labels was reached.",
                figures.queuesTogether),
        ]
    }

    private func byQueue(_ figures: NodeFigures) -> [Metric] {
        typealias Both = (counted: TaskMeter.Queue, now: NodeFigures.Queue)
        let queues: [Both] = zip(figures.counted.tasks.queues, figures.queues).map { ($0, $1) }
        func metric(
            _ name: String, _ kind: Metric.Kind, _ help: String, _ value: (Both) -> Metric.Value
        ) -> Metric {
            Metric(name, kind, help, queues.map { Metric.Series([.init("queue", $0.counted.name)], value($0)) })
        }
        func split(
            _ name: String, _ kind: Metric.Kind, _ help: String, by label: String,
            _ values: (Both) -> [(String, Double)]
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
        let waiting = Dictionary(grouping: figures.waiting) { metered.contains($0.queue) ? $0.queue : TaskMeter.other }
        return [
            metric("apus_tasks_accepted_total", .counter, "Tasks accepted and owned by this node.") {
                .number(Double($0.counted.accepted))
            },
            split(
                "apus_tasks_ended_total", .counter, "Finished tasks owned by this node, by final status.", by: "status"
            ) { queue in
                ends.map { ($0.name, Double(queue.counted.ended[Int($0.rawValue)])) }
            },
            metric("apus_attempts_started_total", .counter, "Attempts started for tasks owned by this node.") {
                .number(Double($0.counted.started))
            },
            split("apus_attempts_ended_total", .counter, "Finished attempts, by result.", by: "result") { queue in
                TaskMeter.AttemptEnd.allCases.map { ($0.name, Double(queue.counted.attempts[$0.rawValue])) }
            },
            split(
                "apus_tasks", .gauge,
                "Tasks currently owned by this node, by status. The status `failed` counts dead letters.", by: "status"
            ) { queue in
                kept.map { ($0.name, Double(queue.now.depth[Int($0.rawValue)])) }
            },
            split("apus_tasks_waiting", .gauge, "Waiting tasks owned by this node, by reason.", by: "reason") { queue in
                let counts = waiting[queue.counted.name]?.byReason ?? [:]
                return WaitReason.allCases.map { ($0.name, Double(counts[$0] ?? 0)) }
            },
            metric(
                "apus_queue_oldest_ready_age_seconds", .gauge,
                "Time that the oldest ready task has been waiting, or 0 if no task is ready."
            ) { .number($0.now.oldestAge.secondsValue) },
            metric("apus_queue_paused", .gauge, "Whether the queue is paused.") { .number($0.now.isPaused ? 1 : 0) },
            metric("apus_task_wait_seconds", .histogram, "Time from when a task is due until its first attempt starts.")
            {
                .histogram($0.counted.waits)
            },
            metric("apus_task_run_seconds", .histogram, "Run time of completed and failed attempts.") {
                .histogram($0.counted.runs)
            },
        ]
    }

    private func ofTasks(_ figures: NodeFigures) -> [Metric] {
        [
            .split(
                "apus_tasks_refused_total", .counter, "Task submissions that this node rejected, by reason.",
                by: "reason", node.meters.refusals.map { ($0.rawValue, Double($1)) }),
            .counter(
                "apus_duplicates_discarded_total",
                "Duplicate attempt results and errors, discarded because the task had already finished.",
                figures.counters.duplicatesDiscarded),
            .counter(
                "apus_tasks_stolen_total", "Tasks that this node took from other nodes through work stealing.",
                figures.stolen),
            .counter(
                "apus_tasks_forwarded_total",
                "Tasks forwarded to another node because this node could not accept them.",
                node.meters.forwarded.total),
            .split(
                "apus_records_dropped_total", .counter, "Results and dead letters evicted early to free capacity.",
                by: "kind",
                [
                    ("dead_letter", Double(figures.counters.lettersDropped)),
                    ("result", Double(figures.counters.outcomesCut)),
                ]),
            .gauge(
                "apus_idempotency_keys", "Idempotency keys stored on this node.", figures.keys.count),
            .gauge(
                "apus_idempotency_keys_bytes",
                "Bytes used by idempotency keys in this node's fullest ledger (task partition).",
                figures.keys.bytes),
            .gauge(
                "apus_idempotency_keys_limit_bytes",
                "Maximum bytes for idempotency keys in one ledger (task partition).", figures.keys.limit),
            .gauge(
                "apus_results_short", "Under-replicated large results of tasks owned by this node.",
                figures.shortResults),
            .gauge(
                "apus_schedules_missed", "Schedules owned by this node that missed their most recent run.",
                figures.lateSchedules),
            .counter(
                "apus_failovers_total", "Ledgers (task partitions) that this node took over from other nodes.",
                figures.counted.takeovers),
            .counter(
                "apus_tasks_recovered_total", "Unfinished tasks that this node recovered in failovers.",
                figures.counted.recovered),
        ]
    }

    private func ofCluster(_ figures: NodeFigures) -> [Metric] {
        let view = figures.view
        let me = StoreHolder(name: node.name, store: node.profile.store)
        let mine = view?.ledgers.filter { $0.primary == me } ?? []
        let whole = mine.count { $0.replicas.count >= Int(view?.settings.copies ?? 1) }
        let away = view?.ledgers.count { !isAvailable($0, view) } ?? 0
        return [
            .split(
                "apus_members", .gauge, "Cluster members as seen by this node, by state.", by: "state",
                states(figures)),
            .gauge(
                "apus_view_number", "Version of the cluster configuration (membership and settings) on this node.",
                Double(view?.number ?? 0)),
            .gauge("apus_may_start", "Whether this node is allowed to start tasks.", figures.mayStart),
            .gauge(
                "apus_quorum_reachable", "Whether this node can reach a majority of the voters.",
                figures.reachesMajority),
            .gauge(
                "apus_unauthenticated",
                "Whether other machines can connect without a cluster key or without an API token.",
                figures.isOpen),
            .split(
                "apus_ledgers", .gauge,
                "Ledgers (task partitions) owned by this node: `whole` if fully replicated, otherwise `short`.",
                by: "copies", [("whole", Double(whole)), ("short", Double(mine.count - whole))]),
            .gauge(
                "apus_ledgers_unavailable", "Ledgers (task partitions) in the cluster that have no live owner.", away),
            .gauge(
                "apus_ledgers_lost",
                "Ledgers (task partitions) lost with their unfinished tasks since this process started.",
                Double(figures.counted.lostLedgers)),
            .histogram(
                "apus_replication_seconds", "Time from sending entries to a replica until it acknowledges them.",
                figures.counted.replication),
            .gauge("apus_links", "Peers that this node is connected to.", figures.links),
            .gauge(
                "apus_links_missing",
                "Live members that this node has been unable to connect to for at least 10 seconds.",
                figures.missingLinks
            ),
            .counter(
                "apus_gossip_suspicions_total", "Times that gossip suspected a member of being down.",
                figures.counted.suspicions),
        ]
    }

    private func states(_ figures: NodeFigures) -> [(String, Double)] {
        var counts: [ClusterReport.MemberState: Int] = [:]
        for record in figures.members {
            counts[node.state(of: record, in: figures.view), default: 0] += 1
        }
        let known = Set(figures.members.map(\.id.name))
        counts[.absent] = figures.view?.members.count { !known.contains($0.id.name) } ?? 0
        return [.alive, .suspect, .dead, .left, .joining, .absent].map { ($0.rawValue, Double(counts[$0] ?? 0)) }
    }

    private func ofNode(_ figures: NodeFigures) -> [Metric] {
        [
            .gauge("apus_slots", "Maximum number of tasks that this node runs concurrently.", node.configuration.slots),
            .gauge("apus_slots_busy", "Slots on this node that are running a task.", figures.busySlots),
            .gauge("apus_workers", "Workers polling this node for tasks.", figures.workers.count),
            .gauge("apus_worker_slots", "Total slots of the workers polling this node.", figures.workers.slots),
            .gauge(
                "apus_worker_slots_stuck",
                "Worker slots held by handlers that are still running after their attempt ended.",
                figures.workers.stuck),
            .gauge(
                "apus_worker_slots_busy", "Tasks owned by this node that are leased to workers.", figures.workers.busy),
            .histogram("apus_journal_sync_seconds", "Time to sync the journal to disk.", figures.syncTimes),
            .gauge("apus_journal_bytes", "Size of the journal on disk.", figures.journal.bytesOnDisk),
            .split(
                "apus_work_bytes", .gauge, "Size of the files that tasks have left in the work directory.",
                by: "folder",
                (node.workFiles?.sizes.bytes ?? []).map { ($0.folder, Double($0.bytes)) }),
            .gauge(
                "apus_certificate_end_timestamp_seconds",
                "Unix time when the HTTPS certificate expires. Absent without a certificate.",
                (node.configuration.certificate?()).map { Double($0.ends.milliseconds / 1000) }),
            .gauge("apus_disk_full", "Whether the disk that holds the journal is full.", figures.journal.isFull),
            .gauge("apus_result_bytes", "Disk space used by large results on this node.", figures.files.bytes),
            .gauge(
                "apus_result_limit_bytes", "Current disk space limit for large results on this node.",
                figures.files.limit),
            .gauge(
                "apus_redis_connected", "Whether this node is connected to Redis. Absent if Redis is not configured.",
                figures.isRegistryConnected.map { $0 ? 1 : 0 }),
            .gauge(
                "apus_redis_unwritten_results", "Finished tasks waiting to be written to Redis.",
                figures.unwrittenResults),
            .gauge(
                "apus_redis_need_bytes",
                "Estimated Redis memory for this node's results if tasks keep finishing at the last minute's rate.",
                figures.registryNeed),
            .split(
                "apus_ignored_errors_total", .counter, "Non-fatal errors on this node, by component.", by: "place",
                node.ignored.counts),
            .split(
                "apus_warnings", .gauge, "Active warnings on this node, by kind. Run `apus status` for details.",
                by: "kind",
                Concern.Kind.allCases.map { kind in
                    (kind.rawValue, Double(figures.concerns.count { $0.kind == kind }))
                }),
            .counter(
                "apus_log_lines_dropped_total", "Log lines dropped because standard error was not read fast enough.",
                node.configuration.logLoss?().lines ?? 0),
            .histogram(
                "apus_loop_delay_seconds", "Event loop lag, sampled once per second.",
                figures.counted.delays),
            .counter(
                "apus_turns_total", "Iterations of this node's task scheduler.",
                figures.counted.turns),
            Metric(
                "apus_build_info", .gauge, "Always 1, with the Apus version as a label.",
                [Metric.Series([.init("version", Release.version)], .number(1))]),
        ]
    }
}
