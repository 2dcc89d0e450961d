import ApusPrimitives
import ApusService

// Writes the JSON fields of each kind of stream event.

extension JSONObjectWriter<StreamEvent.Field> {
    mutating func writeHelloEventFields(
        _ stats: ClusterLiveStats, pollInterval: Duration, isResumed: Bool, urlScheme: String
    ) {
        writeMember(.now, stats.at)
        writeMember(.cluster, stats.cluster)
        writeMember(.clusterID, stats.clusterID?.description)
        writeMember(.interval, pollInterval.secondsValue)
        writeMember(.resumed, isResumed)
        // The dashboard reads this list to learn which features the node supports, because older nodes reject unknown
        // request parameters.
        writeMember(
            .capabilities,
            [
                "max_age", "search", "waiting", "errors", "workflows", "past", "troubles", "alerts", "archive",
                "approvals", "paused_workflows", "time_range",
            ])
        writeMember(.members, stats.members.map { MemberAddress(member: $0, scheme: urlScheme) })
    }

    mutating func writeChangeEventFields(_ change: ClusterChange) {
        switch change {
        case .member(let member, let was):
            writeMember(.name, member.name.rawValue)
            writeMember(.state, member.state.rawValue)
            writeMember(.was, was?.rawValue)
            writeMember(.generation, member.generation.rawValue)
        case .view(let stats):
            writeMember(.number, stats.viewNumber)
            writeMember(.members, stats.members.lazy.filter { $0.state != .joining }.map(\.name.rawValue))
            writeMember(.voters, stats.voters.map(\.rawValue))
            writeMember(.ledgers, stats.ledgers.map { LedgerPlacement($0, stats) })
        case .failover(let failover):
            writeMember(.ledger, failover.ledger.rawValue)
            writeMember(.term, failover.term.rawValue)
            writeMember(.from, failover.from.rawValue)
            writeMember(.to, failover.to.rawValue)
            writeMember(.recovered, failover.recovered)
            writeMember(.lastHeard, failover.progress?.lastContact)
            writeMember(.decidedAt, failover.progress?.detectedAt)
            writeMember(.wasRunning, failover.progress?.interrupted)
            writeMember(.firstStart, failover.progress?.firstStart)
            writeMember(.left, failover.progress?.remaining)
        case .recovery(let failover):
            writeMember(.ledger, failover.ledger.rawValue)
            writeMember(.term, failover.term.rawValue)
            writeMember(.firstStart, failover.progress?.firstStart)
            writeMember(.left, failover.progress?.remaining)
            writeMember(.restarted, failover.progress?.interrupted)
        }
    }

    mutating func writeSampleEventFields(_ stats: ClusterLiveStats) {
        writeMember(.nodes) { json in
            let names = Set(stats.members.lazy.filter { $0.state != .left }.map(\.name)).union(stats.nodes.keys)
            json.writeObject(
                names.indexSorted().map { (key: $0.rawValue, value: stats.nodes[$0].map(NodeSample.init)) })
        }
        writeMember(.queues) { json in QueueSamples(stats).write(to: &json) }
        writeMember(.ledgers, stats.ledgers.map { LedgerPlacement($0, stats) })
        writeMember(.flows) { json in
            json.writeArray(
                stats.nodes.indexSorted { $0.key < $1.key }.flatMap { runner, node in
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
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.name, member.name.rawValue)
            object.writeMember(.http, "\(scheme)://\(member.http)")
            object.writeMember(.ready, member.state == .alive)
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
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.id, ledger.id.rawValue)
            object.writeMember(.primary, ledger.primary.rawValue)
            object.writeMember(.backups, ledger.secondaries.map(\.rawValue))
            object.writeMember(.open, open)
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
        json.writeObject(keyedBy: CodingKeys.self) { object in
            object.writeMember(.slots, stats.slots)
            object.writeMember(.running) { json in
                json.writeObject(stats.running.map { (key: $0.owner.rawValue, value: $0.count) })
            }
            object.writeMember(.ready, stats.load.ready)
            object.writeMember(.open, stats.load.unfinished)
            object.writeMember(.done, stats.completed)
            object.writeMember(.failed, stats.failed)
            object.writeMember(.accepted, stats.accepted)
            object.writeMember(.deadLetters, stats.deadLetters)
            object.writeMember(.oldest, Double(stats.load.oldestAge) / 10)
            object.writeMember(.draining, stats.load.isDraining)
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
            json.writeObject(keyedBy: CodingKeys.self) { object in
                object.writeMember(.oldest, oldest?.secondsValue)
                object.writeMember(.ready, ready)
                object.writeMember(.running, running)
                object.writeMember(.paused, isPaused)
            }
        }
    }

    private struct Others: JSONWritable {
        var queues: Int
        var ready: UInt64

        enum CodingKeys: String, CodingKey { case queues, ready }

        func write(to json: inout JSONWriter) {
            json.writeObject(keyedBy: CodingKeys.self) { object in
                object.writeMember(.queues, queues)
                object.writeMember(.ready, ready)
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
        let all = queues.indexSorted {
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

/// The number of tasks that the node `owner` owns and that have started running on the node `runner`.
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
