import ApusAPIModel

extension Schemas {
    static let ofCluster: [String: JSONValue] = [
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
        "workers": described(array(worker), "Programs of users that ask for tasks, or did in the last 10 minutes."),
    ])

    private static let worker = object([
        "name": string,
        "state": described(
            words(["alive", "stopping", "silent"]),
            "stopping: it finishes what it has; silent: nobody has heard of it for 5 seconds."),
        "host": nullable(string), "pid": nullable(count), "app": nullable(string), "library": nullable(string),
        "task_types": array(string), "queues": described(array(string), "None: all."),
        "slots": described(nullable(count), "Tasks that it runs at a time."), "busy": count,
        "stuck": described(count, "Slots whose handlers go on though their attempts are over."),
        "shared_name": described(boolean, "Several processes ask under its name, and lose their tasks to each other."),
        "running": described(
            array(object(["task_id": uuid, "task_type": string, "since": time])),
            "What it has had for longest, 10 tasks at most."),
        "node": described(nullable(string), "Where it asked last."), "last_heard_age_seconds": nullable(number),
    ])

    private static let cluster = object([
        "status": words(["healthy", "degraded"]), "name": string, "id": nullable(string), "answered_by": string,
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
                "last_heard": described(nullable(time), "When the new primary last heard of the old one."),
                "decided_at": described(
                    nullable(time), "When it knew that the old one is gone; null: the view told it."),
                "was_running": described(nullable(count), "Attempts that were cut off: those tasks begin again."),
                "first_start": described(nullable(time), "When the first task began; null: none has."),
                "left": described(nullable(count), "Open tasks that the new primary still has of the ledger."),
            ])),
        "recovered": count, "lost": nullable(count),
        "dead_letters": letters,
        "outcomes": described(
            object([
                "count": count, "bytes": count,
                "cut": described(
                    count, "Given up before their result_ttl for the bounds, since the nodes' processes began."),
            ]), "Ended tasks that the ledgers keep, but for dead letters."),
        "queued_bytes": described(count, "About what open tasks take, and outcomes that the registry lacks."),
        "losses": array(object(["ledger": count, "primary": string, "view": count, "tasks": nullable(count)])),
        "warnings": array(string),
        "tasks": described(nullable(taskSums), "Null: a node is of an earlier version."),
        "notices": described(array(string), "What is to be known, though it does not count against `status`."),
    ])

    static let letters = object([
        "count": count, "bytes": count, "oldest": described(nullable(time), "When the oldest one failed."),
        "dropped": described(count, "Given up for the bounds, since the nodes' processes began."),
    ])

    private static let member = object([
        "name": string, "state": words(["alive", "suspect", "dead", "left", "joining", "absent"]), "since": time,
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
                "journal_bytes": count, "full": described(boolean, "It takes no new tasks."),
                "sync": described(string, "always, interval:100ms or never."),
                "last_sync_age_seconds": nullable(number), "worst_sync_seconds": number,
                "result_bytes": described(nullable(count), "Of the large results that it keeps."),
                "result_limit_bytes": described(nullable(count), "What these may take on its disk now."),
                "work_bytes": described(nullable(count), "Files that tasks have left in its work folder."),
            ])),
        "turns": described(
            nullable(
                object([
                    "usual_seconds": number, "longest_seconds": number, "usual_work_seconds": number,
                    "longest_work_seconds": number,
                ])),
            "How long the turns of its loop have taken since its process began, 99.9 % of them and the longest; and how "
                + "long they have worked, since the rest is waiting for a processor."),
        "may_start": described(nullable(boolean), "Whether it may start tasks: a majority has just let it."),
        "reaches_majority": nullable(boolean),
        "unready": described(nullable(string), "Why it takes no submissions; null if it does, or did not answer."),
    ])

    private static let recoveryLedger = object([
        "id": count, "founder": string, "primary": string,
        "replicas": described(array(string), "Everybody whose copy counts."),
        "living": described(array(string), "Of those, who is there with that copy."),
    ])

    private static let recovery = object([
        "needed": described(boolean, "False: a majority is there, and recovering is refused."), "answered_by": string,
        "view": count, "voters": count, "majority": count,
        "missing_voters": array(
            object([
                "name": string, "other_disk": described(boolean, "The node is there, but not the disk that voted."),
            ])),
        "lost_ledgers": described(array(recoveryLedger), "No copy that counts is there: given up."),
        "kept_ledgers": array(recoveryLedger),
        "forced_view": described(nullable(count), "The view that was forced; null: none was."),
    ])

    private static let health = object([
        "status": words(["healthy", "degraded", "draining", "starting"]), "node": string, "members": count,
        "workers": count, "pending_tasks": count, "completed_tasks": count, "timestamp": time,
    ])
}
