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
            split("apus_table_entries", .gauge, "Entries of a table that clients, peers or time fill.") {
                Double($0.entries)
            },
            split("apus_table_limit", .gauge, "How many entries it may have.") { Double($0.limit) },
            split("apus_table_dropped_total", .counter, "Entries that were dropped or refused for lack of room.") {
                Double($0.dropped)
            },
            .gauge(
                "apus_queues_without_metrics", "Queues with tasks that are together as `other`.",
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
            metric("apus_tasks_accepted_total", .counter, "Tasks that this node has accepted as their owner.") {
                .number(Double($0.counted.accepted))
            },
            split("apus_tasks_ended_total", .counter, "Tasks of this node that have ended.", by: "status") { queue in
                ends.map { ($0.name, Double(queue.counted.ended[Int($0.rawValue)])) }
            },
            metric("apus_attempts_started_total", .counter, "Attempts that have begun, of tasks of this node.") {
                .number(Double($0.counted.started))
            },
            split("apus_attempts_ended_total", .counter, "Attempts that have ended.", by: "result") { queue in
                TaskMeter.AttemptEnd.allCases.map { ($0.name, Double(queue.counted.attempts[$0.rawValue])) }
            },
            split("apus_tasks", .gauge, "Tasks that this node has now; failed: dead letters.", by: "status") { queue in
                kept.map { ($0.name, Double(queue.now.depth[Int($0.rawValue)])) }
            },
            split("apus_tasks_waiting", .gauge, "Tasks of this node that wait.", by: "reason") { queue in
                let counts = waiting[queue.counted.name]?.byReason ?? [:]
                return WaitReason.allCases.map { ($0.name, Double(counts[$0] ?? 0)) }
            },
            metric(
                "apus_queue_oldest_ready_age_seconds", .gauge,
                "How long the oldest ready task has been waiting; 0: none is ready."
            ) { .number($0.now.oldestAge.secondsValue) },
            metric("apus_queue_paused", .gauge, "Whether the queue is paused.") { .number($0.now.isPaused ? 1 : 0) },
            metric("apus_task_wait_seconds", .histogram, "From when a task was due to its first start.") {
                .histogram($0.counted.waits)
            },
            metric("apus_task_run_seconds", .histogram, "Attempts that have completed or failed.") {
                .histogram($0.counted.runs)
            },
        ]
    }

    private func ofTasks(_ figures: NodeFigures) -> [Metric] {
        [
            .split(
                "apus_tasks_refused_total", .counter, "Tasks that clients of this node were told are not accepted.",
                by: "reason", node.meters.refusals.map { ($0.rawValue, Double($1)) }),
            .counter(
                "apus_duplicates_discarded_total", "Outcomes that came after the first one of their task.",
                figures.counters.duplicatesDiscarded),
            .counter("apus_tasks_stolen_total", "Tasks of others that this node was given.", figures.stolen),
            .counter(
                "apus_tasks_forwarded_total", "Tasks that this node could not take, and another one has.",
                node.meters.forwarded.total),
            .split(
                "apus_records_dropped_total", .counter, "Ended tasks that were given up before their time, for room.",
                by: "kind",
                [
                    ("dead_letter", Double(figures.counters.lettersDropped)),
                    ("result", Double(figures.counters.outcomesCut)),
                ]),
            .gauge(
                "apus_idempotency_keys", "Idempotency keys that the ledgers of this node remember.", figures.keys.count),
            .gauge(
                "apus_idempotency_keys_bytes", "What they take, in the ledger in which that is most.",
                figures.keys.bytes),
            .gauge("apus_idempotency_keys_limit_bytes", "What they may take in a ledger.", figures.keys.limit),
            .gauge(
                "apus_results_short", "Large results of tasks of this node that have fewer copies than they should.",
                figures.shortResults),
            .gauge(
                "apus_schedules_missed", "Schedules at home here that have missed their last firing.",
                figures.lateSchedules),
            .counter(
                "apus_takeovers_total", "Ledgers of others that this node has taken over.", figures.counted.takeovers),
            .counter("apus_tasks_recovered_total", "Open tasks in these.", figures.counted.recovered),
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
                "apus_members", .gauge, "Members of the cluster, as this node sees them.", by: "state",
                states(figures)),
            .gauge("apus_view_number", "The view that is installed.", Double(view?.number ?? 0)),
            .gauge("apus_may_start", "Whether this node may start tasks.", figures.mayStart),
            .gauge("apus_reaches_majority", "Whether a majority of the voters answers.", figures.reachesMajority),
            .gauge(
                "apus_open", "Whether other machines are let in without a cluster key, or without a token.",
                figures.isOpen),
            .split(
                "apus_ledgers", .gauge, "Ledgers that this node serves, by whether they have all their copies.",
                by: "copies", [("whole", Double(whole)), ("short", Double(mine.count - whole))]),
            .gauge("apus_ledgers_unavailable", "Ledgers of the cluster that nobody serves.", away),
            .gauge(
                "apus_ledgers_lost", "Ledgers that were given up since the process began, with their open tasks.",
                Double(figures.counted.lostLedgers)),
            .histogram(
                "apus_replication_seconds", "From sending entries to a backup until it has them.",
                figures.counted.replication),
            .gauge("apus_links", "Nodes that are linked.", figures.links),
            .gauge(
                "apus_links_missing", "Living members that this node has had no link to for 10 s.", figures.missingLinks
            ),
            .counter(
                "apus_gossip_suspicions_total", "How often a member was suspected to be gone.",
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
            .gauge("apus_slots", "Tasks that this node runs at a time.", node.configuration.slots),
            .gauge("apus_slots_busy", "Slots that run a task.", figures.busySlots),
            .gauge("apus_workers", "Workers that ask this node for tasks.", figures.workers.count),
            .gauge("apus_worker_slots", "Tasks that these run at a time.", figures.workers.slots),
            .gauge(
                "apus_worker_slots_stuck", "Slots of these whose handlers go on though their attempts are over.",
                figures.workers.stuck),
            .gauge("apus_worker_slots_busy", "Tasks of this node that workers have.", figures.workers.busy),
            .histogram("apus_journal_sync_seconds", "How long the disk takes to sync.", figures.syncTimes),
            .gauge("apus_journal_bytes", "What the journal takes on the disk.", figures.journal.bytesOnDisk),
            .split(
                "apus_work_bytes", .gauge, "Files that tasks have left in the work folder.", by: "folder",
                (node.workFiles?.sizes.bytes ?? []).map { ($0.folder, Double($0.bytes)) }),
            .gauge(
                "apus_certificate_end_timestamp_seconds", "When the certificate of HTTPS ends; missing without one.",
                (node.configuration.certificate?()).map { Double($0.ends.milliseconds / 1000) }),
            .gauge("apus_disk_full", "Whether the journal has no room.", figures.journal.isFull),
            .gauge("apus_result_bytes", "What the large results take that this node keeps.", figures.files.bytes),
            .gauge("apus_result_limit_bytes", "What they may take on its disk now.", figures.files.limit),
            .gauge(
                "apus_registry_connected", "Whether the registry answers; missing without one.",
                figures.isRegistryConnected.map { $0 ? 1 : 0 }),
            .gauge("apus_registry_unwritten_results", "Outcomes that wait for it.", figures.unwrittenResults),
            .gauge(
                "apus_registry_need_bytes",
                "What the outcomes of this node will take there, if tasks go on ending as in the last minute.",
                figures.registryNeed),
            .split(
                "apus_ignored_total", .counter, "Errors after which this node has gone on.", by: "place",
                node.ignored.counts),
            .split(
                "apus_concerns", .gauge, "What this node knows to be wrong: `status` tells it in words.", by: "kind",
                Concern.Kind.allCases.map { kind in
                    (kind.rawValue, Double(figures.concerns.count { $0.kind == kind }))
                }),
            .counter(
                "apus_log_lines_dropped_total", "Lines of the log that nobody has read in time.",
                node.configuration.logLoss?().lines ?? 0),
            .histogram(
                "apus_loop_delay_seconds", "How late a timer of the node's loop is, once a second.",
                figures.counted.delays),
            .counter("apus_turns_total", "How often the node has passed on what it decided.", figures.counted.turns),
            Metric(
                "apus_build_info", .gauge, "Always 1.",
                [Metric.Series([.init("version", Release.version)], .number(1))]),
        ]
    }
}
