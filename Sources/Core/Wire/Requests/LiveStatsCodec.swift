public import ApusPrimitives

// Encodes the live statistics that nodes exchange while a client is monitoring the cluster.
extension Codec {
    public static var nodeLiveStats: Codec<NodeLiveStats> {
        .record(isExtensible: true) {
            var stats = try NodeLiveStats(node: $0.next(\.node, .memberID), slots: $0.next(\.slots, .varint32("slots")))
            stats.load = try $0.next(\.load, .loadDigest)
            stats.running = try $0.next(\.running, .countsByOwner)
            stats.stolen = try $0.next(\.stolen, .countsByOwner)
            stats.accepted = try $0.next(\.accepted, .varint)
            stats.completed = try $0.next(\.completed, .varint)
            stats.failed = try $0.next(\.failed, .varint)
            stats.deadLetters = try $0.next(\.deadLetters, .varint)
            stats.queues = try $0.next(\.queues, .liveQueue.array(upTo: Limits.liveStatsQueues, "queues"))
            stats.ledgers = try $0.next(\.ledgers, .liveLedger.array(upTo: Limits.ledgers, "ledgers"))
            stats.failovers = try $0.next(
                \.failovers, .liveFailover.array(upTo: Limits.liveStatsFailovers, "failovers"))
            return stats
        }
    }

    private static var countsByOwner: Codec<[NodeLiveStats.OwnerCount]> {
        Codec<NodeLiveStats.OwnerCount>.record {
            try .init(owner: $0.next(\.owner, .nodeName), count: $0.next(\.count, .varint))
        }.array(upTo: Limits.members, "owners")
    }

    private static var liveQueue: Codec<NodeLiveStats.Queue> {
        .record {
            try .init(
                name: $0.next(\.name, .queue), ready: $0.next(\.ready, .varint), running: $0.next(\.running, .varint),
                oldestAge: $0.next(\.oldestAge, .duration.optional))
        }
    }

    private static var liveLedger: Codec<NodeLiveStats.Ledger> {
        .record { try .init(id: $0.next(\.id, .ledgerID), unfinished: $0.next(\.unfinished, .varint)) }
    }

    private static var liveFailover: Codec<Failover> {
        .record {
            var failover = try $0.next(\.self, .failover)
            failover.progress = try $0.next(\.progress, .failoverProgress.optional)
            return failover
        }
    }

    /// The summary of a ledger failover, except for its `progress`, which each message encodes in its own way.
    static var failover: Codec<Failover> {
        .record {
            try Failover(
                ledger: $0.next(\.ledger, .ledgerID), term: Term($0.next(\.term.rawValue, .varint)),
                from: $0.next(\.from, .nodeName), to: $0.next(\.to, .nodeName), at: $0.next(\.at, .timestamp),
                recovered: $0.next(\.recovered, .varint))
        }
    }

    static var failoverProgress: Codec<Failover.Progress> {
        .record {
            try .init(
                lastContact: $0.next(\.lastContact, .timestamp.optional),
                detectedAt: $0.next(\.detectedAt, .timestamp.optional), interrupted: $0.next(\.interrupted, .varint),
                firstStart: $0.next(\.firstStart, .timestamp.optional), remaining: $0.next(\.remaining, .varint))
        }
    }

    public static var nodeStatsSample: Codec<NodeStatsSample> {
        .record {
            try NodeStatsSample(
                second: Int64(bitPattern: $0.next({ UInt64(bitPattern: $0.second) }, .varint)),
                accepted: $0.next(\.accepted, .varint32("accepted")),
                completed: $0.next(\.completed, .varint32("completed")), failed: $0.next(\.failed, .varint32("failed")),
                ready: $0.next(\.ready, .varint32("ready")), running: $0.next(\.running, .varint32("running")),
                oldestAge: $0.next(\.oldestAge, .varint32("oldest")))
        }
    }

    static var typeStats: Codec<TypeStats> {
        .record {
            var stats = try TypeStats(name: $0.next(\.name, .taskType))
            stats.running = try $0.next(\.running, .counter("running"))
            stats.completed = try $0.next(\.completed, .counter("completed"))
            stats.failed = try $0.next(\.failed, .counter("failed"))
            stats.waits = try $0.next(\.waits, .durationSketch)
            stats.runs = try $0.next(\.runs, .durationSketch)
            stats.span = try $0.next(\.span, .duration)
            return stats
        }
    }

    static var waitingTasks: Codec<WaitingTasks> {
        .record {
            try WaitingTasks(
                queue: $0.next(\.queue, .queue), type: $0.next(\.type, .taskType.optional),
                reason: $0.next(\.reason, .waitReason), count: $0.next(\.count, .varint))
        }
    }

    static var waitReason: Codec<WaitReason> { .enumCase("wait reason") }
}
