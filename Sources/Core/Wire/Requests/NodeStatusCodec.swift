public import ApusPrimitives
import ApusTaskLedger
import ApusViews

extension Codec {
    public static var nodeStatus: Codec<NodeStatus> {
        .record {
            var status = try $0.next(\.self, .fixedStatusFields)
            status.turns = try $0.field(1, \.turns, .turns)
            status.breakers = try $0.field(
                2, \.breakers, .breaker.array(upTo: Limits.configuredTypes, "breakers"), default: [])
            try $0.field(3, adding: \.progress, to: &status.failovers, .failoverProgress, "failover progress")
            status.types = try $0.field(4, \.types, .typeStats.array(upTo: Limits.meteredTypes, "types"), default: [])
            status.keys = try $0.field(5, \.keys, .keyUsage)
            status.warnings = try $0.field(
                6, { Array($0.warnings.prefix(Limits.nodeWarnings)) },
                .reason.array(upTo: Limits.nodeWarnings, "warnings"), default: [])
            status.files = try $0.field(7, \.files, .fileUsage)
            status.registryProblem = try $0.field(9, \.registryProblem, .reason)
            status.disk.workBytes = try $0.field(10, \.disk.workBytes, .varint)
            status.workers = try $0.field(
                11, \.workers, .workerSnapshot.array(upTo: Limits.reportedWorkers, "workers"), default: [])
            status.workerLeases = try $0.field(
                12, \.workerLeases, .workerLeaseSummary.array(upTo: Limits.reportedWorkers, "worker leases"),
                default: [])
            status.newTypes = try $0.field(13, \.newTypes, .servedTypeNames, default: [])
            status.featureLevel = try $0.field(14, \.featureLevel, .varint, default: 0)
            status.waiting = try $0.field(15, \.waiting, .waitingTasks.array(upTo: Limits.waitingRows, "waiting tasks"))
            try $0.field(16, adding: \.counts, to: &status.ledgers, .taskCounts, "counts")
            status.ran = try $0.field(17, \.ran, .varint)
            status.isRepairingResults = try $0.field(18, \.isRepairingResults, .bool, default: false)
            status.isDebugBuild = try $0.field(19, \.isDebugBuild, .bool, default: false)
            status.retention.achieved = try $0.field(20, \.retention.achieved, .duration)
            let measured = status.queues.indices.filter { status.queues[$0].statistics != nil }
            let activities = try $0.field(
                30, { $0.queues.compactMap(\.statistics?.workers) }, .workerActivities(count: measured.count),
                default: measured.map { _ in WorkerActivity() })
            for (index, activity) in zip(measured, activities) { status.queues[index].statistics?.workers = activity }
            return status
        }
    }

    public static var servedTypeNames: Codec<[String]> {
        taskType.array(upTo: Limits.servedTypes, "task types")
    }

    static var reason: Codec<String> {
        .text(upTo: Limits.reasonBytes, "reason")
    }

    private static var fixedStatusFields: Codec<NodeStatus> {
        .record {
            try NodeStatus(
                node: $0.next(\.node, .memberID), viewNumber: $0.next(\.viewNumber, .uint64),
                viewDigest: $0.next(\.viewDigest, .uint64), load: $0.next(\.load, .loadDigest),
                slotCount: $0.next(\.slotCount, .varint32("slots")),
                busy: $0.next(\.busy, .busySlot.array(upTo: Limits.busySlots, "busy slots")),
                taskTypes: $0.next(\.taskTypes, .servedTypeNames), completed: $0.next(\.completed, .varint),
                failed: $0.next(\.failed, .varint), duplicatesDiscarded: $0.next(\.duplicatesDiscarded, .varint),
                stolen: $0.next(\.stolen, .varint), unwrittenResults: $0.next(\.unwrittenResults, .varint),
                isRegistryConnected: $0.next(\.isRegistryConnected, .bool.optional),
                ledgers: $0.next(\.ledgers, .ledgerStatus.array(upTo: Limits.ledgers, "ledgers")),
                queues: $0.next(\.queues, .queueStatus.array(upTo: Limits.reportedQueues, "queues")),
                failovers: $0.next(\.failovers, .failover.array(upTo: Limits.rememberedFailovers, "failovers")),
                disk: $0.next(\.disk, .diskStatus), readiness: $0.next(\.readiness, .readiness),
                deadLetters: $0.next(\.deadLetters, .deadLetterUsage), retention: $0.next(\.retention, .retention))
        }
    }

    private static var busySlot: Codec<NodeStatus.Slot> {
        .record {
            try .init(
                index: $0.next(\.index, .varint32("slot")), task: $0.next(\.task, .taskID),
                taskType: $0.next(\.taskType, .taskType), queue: $0.next(\.queue, .queue),
                ledger: $0.next(\.ledger, .ledgerID), since: $0.next(\.since, .timestamp))
        }
    }

    private static var ledgerStatus: Codec<NodeStatus.Ledger> {
        .record { try .init(id: $0.next(\.id, .ledgerID), unfinished: $0.next(\.unfinished, .varint)) }
    }

    private static var queueStatus: Codec<NodeStatus.Queue> {
        .record {
            let queue = try NodeStatus.Queue(
                name: $0.next(\.name, .queue),
                counts: $0.next(\.counts, .varint.array(upTo: TaskStatus.allCases.count, "depth")),
                oldestAge: $0.next(\.oldestAge, .duration.optional),
                statistics: $0.next(\.statistics, .queueStatistics.optional))
            try $0.require(queue.counts.count == TaskStatus.allCases.count, "depth")
            return queue
        }
    }

    private static var queueStatistics: Codec<QueueStatistics> {
        .record {
            var statistics = QueueStatistics()
            statistics.arrivals = try $0.next(\.arrivals, .counter("arrivals"))
            statistics.completions = try $0.next(\.completions, .counter("completions"))
            statistics.waits = try $0.next(\.waits, .durationSketch)
            statistics.runs = try $0.next(\.runs, .durationSketch)
            statistics.span = try $0.next(\.span, .duration)
            return statistics
        }
    }

    /// One element for each queue that has statistics, without a count.
    private static func workerActivities(count: Int) -> Codec<[WorkerActivity]> {
        let element = Codec<WorkerActivity>.record {
            var activity = WorkerActivity()
            activity.runs = try $0.next(\.runs, .durationSketch)
            activity.longRunning = try $0.next(\.longRunning, .counter("long-running attempts"))
            activity.oldestAge = try $0.next(\.oldestAge, .duration.optional)
            return activity
        }
        return .record { coder in try (0..<count).map { index in try coder.next({ $0[index] }, element) } }
    }

    private static var diskStatus: Codec<NodeStatus.Disk> {
        .record {
            try .init(
                journalBytes: $0.next(\.journalBytes, .varint), isFull: $0.next(\.isFull, .bool),
                sync: $0.next(\.sync, .text(upTo: Limits.nameBytes, "sync")),
                sinceSync: $0.next(\.sinceSync, .duration.optional), worstSync: $0.next(\.worstSync, .duration))
        }
    }

    private static var readiness: Codec<NodeStatus.Readiness> {
        .record {
            try .init(
                mayStart: $0.next(\.mayStart, .bool), reachesMajority: $0.next(\.reachesMajority, .bool),
                notReadyReason: $0.next(\.notReadyReason, .reason.optional))
        }
    }

    private static var deadLetterUsage: Codec<NodeStatus.DeadLetters> {
        .record {
            var usage = try NodeStatus.DeadLetters(
                count: $0.next(\.count, .varint), bytes: $0.next(\.bytes, .varint), dropped: $0.next(\.dropped, .varint)
            )
            usage.oldest = try $0.next(\.oldest, .timestamp.optional)
            return usage
        }
    }

    private static var retention: Codec<NodeStatus.Retention> {
        .record {
            try .init(
                outcomes: $0.next(\.outcomes, .varint), outcomeBytes: $0.next(\.outcomeBytes, .varint),
                evicted: $0.next(\.evicted, .varint), queuedBytes: $0.next(\.queuedBytes, .varint))
        }
    }

    private static var turns: Codec<NodeStatus.Turns> {
        .record {
            try .init(
                p999: $0.next(\.p999, .duration), longest: $0.next(\.longest, .duration),
                p999Work: $0.next(\.p999Work, .duration), longestWork: $0.next(\.longestWork, .duration))
        }
    }

    private static var breaker: Codec<NodeStatus.Breaker> {
        .record {
            let breaker = try NodeStatus.Breaker(
                taskType: $0.next(\.taskType, .taskType), cooldown: $0.next(\.cooldown, .duration.optional),
                queues: $0.next(\.queues, .settingName("queue").array(upTo: Limits.heldQueues, "blocked queues")))
            try $0.require(!breaker.taskType.isEmpty, "task type")
            return breaker
        }
    }

    private static var keyUsage: Codec<NodeStatus.Keys> {
        .record {
            try .init(
                count: $0.next(\.count, .varint), bytes: $0.next(\.bytes, .varint), limit: $0.next(\.limit, .varint))
        }
    }

    private static var fileUsage: Codec<NodeStatus.Files> {
        .record {
            try .init(
                count: $0.next(\.count, .varint), bytes: $0.next(\.bytes, .varint), limit: $0.next(\.limit, .varint))
        }
    }
}
