import ApusAPIModel
import ApusPrimitives
import ApusService

// Writes the JSON fields of each kind of stream event.

extension JSONObjectWriter<StreamEvent.Field> {
    mutating func putHelloFields(_ stats: ClusterLiveStats, interval: Duration, isResumed: Bool, scheme: String) {
        put(.now, stats.at)
        put(.cluster, stats.cluster)
        put(.clusterID, stats.clusterID?.description)
        put(.interval, interval.secondsValue)
        put(.resumed, isResumed)
        // Older versions reject unknown parameters, so the dashboard uses only the features listed here.
        put(
            .capabilities,
            [
                "max_age", "search", "waiting", "errors", "workflows", "past", "troubles", "alerts", "archive",
                "approvals", "paused_workflows", "time_range",
            ])
        put(.members, stats.members.map { MemberAddress(member: $0, scheme: scheme) })
    }

    mutating func putChangeFields(_ change: ClusterChange) {
        switch change {
        case .member(let member, let was):
            put(.name, member.name.rawValue)
            put(.state, member.state.rawValue)
            put(.was, was?.rawValue)
            put(.generation, member.generation.rawValue)
        case .view(let stats):
            put(.number, stats.viewNumber)
            put(.members, stats.members.lazy.filter { $0.state != .joining }.map(\.name.rawValue))
            put(.voters, stats.voters.map(\.rawValue))
            put(.ledgers, stats.ledgers.map { LedgerPlacement($0, stats) })
        case .failover(let failover):
            put(.ledger, failover.ledger.rawValue)
            put(.term, failover.term.rawValue)
            put(.from, failover.from.rawValue)
            put(.to, failover.to.rawValue)
            put(.recovered, failover.recovered)
            put(.lastHeard, failover.progress?.lastContact)
            put(.decidedAt, failover.progress?.detectedAt)
            put(.wasRunning, failover.progress?.interrupted)
            put(.firstStart, failover.progress?.firstStart)
            put(.left, failover.progress?.remaining)
        case .recovery(let failover):
            put(.ledger, failover.ledger.rawValue)
            put(.term, failover.term.rawValue)
            put(.firstStart, failover.progress?.firstStart)
            put(.left, failover.progress?.remaining)
            put(.restarted, failover.progress?.interrupted)
        }
    }

    mutating func putSampleFields(_ stats: ClusterLiveStats) {
        put(.nodes) { json in
            let names = Set(stats.members.lazy.filter { $0.state != .left }.map(\.name)).union(stats.nodes.keys)
            json.writeObject(names.sorted().map { (key: $0.rawValue, value: stats.nodes[$0].map(NodeSample.init)) })
        }
        put(.queues) { json in QueueSamples(stats).write(to: &json) }
        put(.ledgers, stats.ledgers.map { LedgerPlacement($0, stats) })
        put(.flows) { json in
            json.writeArray(
                stats.nodes.sorted { $0.key < $1.key }.flatMap { runner, node in
                    node.stolen.map { TaskFlow(owner: $0.owner, runner: runner, count: $0.count) }
                })
        }
    }
}

private struct MemberAddress: JSONWritable {
    let member: ClusterLiveStats.Member
    let scheme: String

    enum CodingKeys: String, CodingKey { case name, http, ready }

    func write(to json: inout JSONWriter) {
        json.writeObject(CodingKeys.self) { object in
            object.put(.name, member.name.rawValue)
            object.put(.http, "\(scheme)://\(member.http)")
            object.put(.ready, member.state == .alive)
        }
    }
}

private struct LedgerPlacement: JSONWritable {
    let ledger: ClusterLiveStats.Ledger
    /// The number of unfinished tasks in the ledger. Nil if its primary did not respond.
    let open: UInt64?

    init(_ ledger: ClusterLiveStats.Ledger, _ stats: ClusterLiveStats) {
        self.ledger = ledger
        open = stats.nodes[ledger.primary]?.ledgers.first { $0.id == ledger.id }?.unfinished
    }

    enum CodingKeys: String, CodingKey { case id, primary, backups, open }

    func write(to json: inout JSONWriter) {
        json.writeObject(CodingKeys.self) { object in
            object.put(.id, ledger.id.rawValue)
            object.put(.primary, ledger.primary.rawValue)
            object.put(.backups, ledger.backups.map(\.rawValue))
            object.put(.open, open)
        }
    }
}

private struct NodeSample: JSONWritable {
    let stats: NodeLiveStats

    init(_ stats: NodeLiveStats) { self.stats = stats }

    enum CodingKeys: String, CodingKey {
        case slots, running, ready, open, done, failed, accepted, deadLetters = "letters", oldest, draining
    }

    func write(to json: inout JSONWriter) {
        json.writeObject(CodingKeys.self) { object in
            object.put(.slots, stats.slots)
            object.put(.running) { json in
                json.writeObject(stats.running.map { (key: $0.owner.rawValue, value: $0.count) })
            }
            object.put(.ready, stats.load.ready)
            object.put(.open, stats.load.unfinished)
            object.put(.done, stats.completed)
            object.put(.failed, stats.failed)
            object.put(.accepted, stats.accepted)
            object.put(.deadLetters, stats.deadLetters)
            object.put(.oldest, Double(stats.load.oldestAge) / 10)
            object.put(.draining, stats.load.isDraining)
        }
    }
}

/// Cluster-wide samples for the queues with the longest wait, and a summary of all other queues.
private struct QueueSamples: JSONWritable {
    private struct Queue: JSONWritable {
        var ready: UInt64 = 0
        var running: UInt64 = 0
        var oldest: Duration?
        var isPaused: Bool

        enum CodingKeys: String, CodingKey { case oldest, ready, running, paused }

        func write(to json: inout JSONWriter) {
            json.writeObject(CodingKeys.self) { object in
                object.put(.oldest, oldest?.secondsValue)
                object.put(.ready, ready)
                object.put(.running, running)
                object.put(.paused, isPaused)
            }
        }
    }

    private struct Others: JSONWritable {
        var queues: Int
        var ready: UInt64

        enum CodingKeys: String, CodingKey { case queues, ready }

        func write(to json: inout JSONWriter) {
            json.writeObject(CodingKeys.self) { object in
                object.put(.queues, queues)
                object.put(.ready, ready)
            }
        }
    }

    private var longestWaiting: [(key: String, value: Queue)]
    private var others: Others?

    init(_ stats: ClusterLiveStats) {
        var queues: [String: Queue] = [:]
        for queue in stats.nodes.values.flatMap(\.queues) {
            var sum = queues[queue.name] ?? Queue(isPaused: stats.pausedQueues.contains(queue.name))
            sum.ready &+= queue.ready
            sum.running &+= queue.running
            sum.oldest = [sum.oldest, queue.oldestAge].compactMap(\.self).max()
            queues[queue.name] = sum
        }
        let all = queues.sorted {
            ($1.value.oldest ?? .zero, $1.value.running, $0.key) < ($0.value.oldest ?? .zero, $0.value.running, $1.key)
        }
        longestWaiting = all.prefix(Limits.liveStatsQueues).map { ($0.key, $0.value) }
        let remaining = all.dropFirst(Limits.liveStatsQueues)
        others =
            remaining.isEmpty
            ? nil : Others(queues: remaining.count, ready: remaining.reduce(0) { $0 &+ $1.value.ready })
    }

    func write(to json: inout JSONWriter) {
        let named = longestWaiting.map { (key: $0.key, value: AnyQueue.one($0.value)) }
        json.writeObject(named + (others.map { [(key: "*", value: AnyQueue.others($0))] } ?? []))
    }

    private enum AnyQueue: JSONWritable {
        case one(Queue)
        case others(Others)

        func write(to json: inout JSONWriter) {
            switch self {
            case .one(let queue): queue.write(to: &json)
            case .others(let others): others.write(to: &json)
            }
        }
    }
}

/// The number of tasks owned by `owner` that have started on `runner`.
private struct TaskFlow: JSONWritable {
    let owner: NodeName
    let runner: NodeName
    let count: UInt64

    func write(to json: inout JSONWriter) {
        json.writeRaw("[".utf8)
        json.writeString(owner.rawValue)
        json.writeRaw(",".utf8)
        json.writeString(runner.rawValue)
        json.writeRaw(",\(count)]".utf8)
    }
}
