import ApusAPIModel

extension Schemas {
    static let clusterSchemas: [String: JSONValue] = [
        "Workers": workers, "Cluster": cluster, "Member": member, "Recovery": recovery, "Health": health,
        "Status": object(["status": string, "node": string]),
    ]

    private static let workers = object([
        "slots": count, "busy": count,
        "nodes": array(
            object([
                "node": string, "reachable": boolean, "task_types": array(string),
                "slots": array(
                    object([
                        "slot": count, "busy": boolean, "task_id": nullable(uuid), "task_type": nullable(string),
                        "queue": nullable(string), "owner": nullable(string), "since": nullable(time),
                    ])),
            ])),
        "workers": described(array(worker), "Worker processes that requested tasks in the last 10 minutes."),
    ])

    private static let worker = object([
        "name": string,
        "state": described(
            stringEnum(["alive", "stopping", "silent"]),
            "`stopping`: the worker is finishing its current tasks. `silent`: it has sent no request for 5 seconds."),
        "host": nullable(string), "pid": nullable(count), "app": nullable(string), "library": nullable(string),
        "task_types": array(string),
        "queues": described(array(string), "The queues that the worker serves. Empty means all."),
        "slots": described(nullable(count), "The number of tasks that the worker can run concurrently."), "busy": count,
        "stuck": described(
            count,
            "The number of slots occupied by handlers that kept running after their attempt ended, for example after a timeout."
        ),
        "shared_name": described(
            boolean, "True if several processes use this worker name, which makes them lose their leases to each other."
        ),
        "running": described(
            array(object(["task_id": uuid, "task_type": string, "since": time])),
            "The worker's 10 longest-running tasks."),
        "node": described(nullable(string), "The node that received the worker's last request."),
        "last_heard_age_seconds": nullable(number),
    ])

    private static let cluster = object([
        "status": stringEnum(["healthy", "degraded"]), "name": string, "id": nullable(string), "answered_by": string,
        "view": object([
            "number": count, "digest": string, "agree": boolean, "voters": array(string), "copies": count,
        ]), "members": array(reference("Member")),
        "ledgers": array(
            object([
                "id": count, "term": count, "primary": string, "backups": array(string), "founder": string,
                "available": boolean,
                "fully_replicated": boolean, "open_tasks": nullable(count),
            ])),
        "takeovers": array(
            object([
                "ledger": count, "term": count, "from": string, "to": string, "at": time, "recovered": count,
                "last_heard": described(
                    nullable(time), "When the new owner of the tasks last heard from the old owner."),
                "decided_at": described(
                    nullable(time),
                    "When the new owner detected the failure. Null if it learned of it from a membership change."),
                "was_running": described(
                    nullable(count), "Attempts that the failover interrupted. Their tasks run again."),
                "first_start": described(
                    nullable(time), "When the first task started after the failover. Null if none has."),
                "left": described(nullable(count), "Tasks taken over in the failover that are still unfinished."),
            ])),
        "recovered": count, "lost": nullable(count),
        "dead_letters": deadLetterStats,
        "outcomes": described(
            object([
                "count": count, "bytes": count,
                "cut": described(
                    count,
                    "Results evicted before their `result_ttl` because of capacity limits, since the nodes started."),
            ]), "Finished tasks stored on the nodes, excluding dead letters."),
        "queued_bytes": described(
            count, "Approximate size of unfinished tasks and of results not yet written to Redis."),
        "losses": array(object(["ledger": count, "primary": string, "view": count, "tasks": nullable(count)])),
        "warnings": array(string),
        "tasks": described(nullable(taskTotals), "Task counts. Null if a node runs an older version."),
        "notices": described(array(string), "Informational messages that do not affect `status`."),
    ])

    static let deadLetterStats = object([
        "count": count, "bytes": count, "oldest": described(nullable(time), "When the oldest dead letter failed."),
        "dropped": described(count, "Dead letters evicted because of capacity limits, since the nodes started."),
    ])

    private static let member = object([
        "name": string, "state": stringEnum(["alive", "suspect", "dead", "left", "joining", "absent"]), "since": time,
        "generation": count, "incarnation": count, "http": string, "peer": string, "gossip": string, "slots": count,
        "busy": nullable(count),
        "load": object([
            "ready": count, "open": count, "head_priority": count, "oldest_age_seconds": number, "free_slots": count,
            "draining": boolean,
        ]), "completed": nullable(count), "failed": nullable(count), "duplicates_discarded": nullable(count),
        "stolen": nullable(count), "view": object(["number": nullable(count), "digest": nullable(string)]),
        "voter": boolean, "data_age_seconds": number,
        "registry": object(["connected": nullable(boolean), "unwritten_results": nullable(count)]),
        "disk": nullable(
            object([
                "journal_bytes": count, "full": described(boolean, "True if the disk is too full to accept new tasks."),
                "sync": described(string, "The fsync policy, such as always, interval:100ms or never."),
                "last_sync_age_seconds": nullable(number), "worst_sync_seconds": number,
                "result_bytes": described(nullable(count), "Bytes of large results stored on this node."),
                "result_limit_bytes": described(nullable(count), "The current disk space limit for large results."),
                "work_bytes": described(
                    nullable(count), "Bytes of files that tasks have left in the node's work directory."),
            ])),
        "turns": described(
            nullable(
                object([
                    "usual_seconds": number, "longest_seconds": number, "usual_work_seconds": number,
                    "longest_work_seconds": number,
                ])),
            "Event loop iteration times since the node started: p99.9 (`usual`) and maximum "
                + "(`longest`). The `work` fields exclude time spent waiting for a CPU core."),
        "may_start": described(
            nullable(boolean),
            "Whether the node is allowed to start tasks, which requires recent contact with a quorum."),
        "reaches_majority": nullable(boolean),
        "unready": described(
            nullable(string), "Why the node rejects submissions. Null if it accepts them or did not respond."),
    ])

    private static let recoveryLedger = object([
        "id": count, "founder": string, "primary": string,
        "replicas": described(array(string), "All nodes that hold an up-to-date replica of this task partition."),
        "living": described(array(string), "The nodes in `replicas` that are reachable and still have their data."),
    ])

    private static let recovery = object([
        "needed": described(
            boolean, "False if a quorum is reachable. Recovery is then rejected unless `give_up` is set."),
        "answered_by": string,
        "view": count, "voters": count, "majority": count,
        "missing_voters": array(
            object([
                "name": string,
                "other_disk": described(
                    boolean, "True if the node is reachable but has a different data directory than before."),
            ])),
        "lost_ledgers": described(
            array(recoveryLedger),
            "Ledgers (task partitions) with no up-to-date replica available. Recovery abandons their tasks."),
        "kept_ledgers": array(recoveryLedger),
        "forced_view": described(
            nullable(count),
            "The version of the cluster configuration that the recovery created. Null if no recovery took place."),
    ])

    private static let health = object([
        "status": stringEnum(["healthy", "degraded", "draining", "starting"]), "node": string, "members": count,
        "workers": count, "pending_tasks": count, "completed_tasks": count, "timestamp": time,
    ])
}
