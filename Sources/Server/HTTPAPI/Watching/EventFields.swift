import ApusAPIModel
import ApusPrimitives
import ApusService

// What stands in the events of each kind.

extension JSONObjectWriter<StreamEvent.Field> {
    mutating func hello(_ pulse: ClusterPulse, interval: Duration, isResumed: Bool, scheme: String) {
        put(.now, pulse.at)
        put(.cluster, pulse.cluster)
        put(.clusterID, pulse.clusterID?.description)
        put(.interval, interval.secondsValue)
        put(.resumed, isResumed)
        // Earlier versions refuse parameters that they do not know, so a page asks only for what is named here.
        put(
            .can,
            [
                "max_age", "search", "waiting", "errors", "workflows", "past", "troubles", "alerts", "archive",
                "approvals", "paused_workflows", "time_range",
            ])
        put(.members, pulse.members.map { MemberAddress(member: $0, scheme: scheme) })
    }

    mutating func change(_ change: ClusterChange) {
        switch change {
        case .member(let member, let was):
            put(.name, member.name.rawValue)
            put(.state, member.state.rawValue)
            put(.was, was?.rawValue)
            put(.generation, member.generation.rawValue)
        case .view(let pulse):
            put(.number, pulse.viewNumber)
            put(.members, pulse.members.lazy.filter { $0.state != .joining }.map(\.name.rawValue))
            put(.voters, pulse.voters.map(\.rawValue))
            put(.ledgers, pulse.ledgers.map { LedgerPlaces($0, pulse) })
        case .takeover(let takeover):
            put(.ledger, takeover.ledger.rawValue)
            put(.term, takeover.term.rawValue)
            put(.from, takeover.from.rawValue)
            put(.to, takeover.to.rawValue)
            put(.recovered, takeover.recovered)
            put(.lastHeard, takeover.course?.lastHeard)
            put(.decidedAt, takeover.course?.decidedAt)
            put(.wasRunning, takeover.course?.wasRunning)
            put(.firstStart, takeover.course?.firstStart)
            put(.left, takeover.course?.left)
        case .recovery(let takeover):
            put(.ledger, takeover.ledger.rawValue)
            put(.term, takeover.term.rawValue)
            put(.firstStart, takeover.course?.firstStart)
            put(.left, takeover.course?.left)
            put(.again, takeover.course?.wasRunning)
        }
    }

    mutating func sample(_ pulse: ClusterPulse) {
        put(.nodes) { json in
            let names = Set(pulse.members.lazy.filter { $0.state != .left }.map(\.name)).union(pulse.nodes.keys)
            json.object(names.sorted().map { (key: $0.rawValue, value: pulse.nodes[$0].map(NodeSample.init)) })
        }
        put(.queues) { json in QueueSamples(pulse).write(to: &json) }
        put(.ledgers, pulse.ledgers.map { LedgerPlaces($0, pulse) })
        put(.flows) { json in
            json.array(
                pulse.nodes.sorted { $0.key < $1.key }.flatMap { runner, node in
                    node.flows.map { Flow(owner: $0.owner, runner: runner, count: $0.count) }
                })
        }
    }
}

private struct MemberAddress: JSONWritable {
    let member: ClusterPulse.Member
    let scheme: String

    enum CodingKeys: String, CodingKey { case name, http, ready }

    func write(to json: inout JSONWriter) {
        json.object(CodingKeys.self) { object in
            object.put(.name, member.name.rawValue)
            object.put(.http, "\(scheme)://\(member.http)")
            object.put(.ready, member.state == .alive)
        }
    }
}

private struct LedgerPlaces: JSONWritable {
    let ledger: ClusterPulse.Ledger
    /// Nil: its primary did not answer.
    let open: UInt64?

    init(_ ledger: ClusterPulse.Ledger, _ pulse: ClusterPulse) {
        self.ledger = ledger
        open = pulse.nodes[ledger.primary]?.ledgers.first { $0.id == ledger.id }?.open
    }

    enum CodingKeys: String, CodingKey { case id, primary, backups, open }

    func write(to json: inout JSONWriter) {
        json.object(CodingKeys.self) { object in
            object.put(.id, ledger.id.rawValue)
            object.put(.primary, ledger.primary.rawValue)
            object.put(.backups, ledger.backups.map(\.rawValue))
            object.put(.open, open)
        }
    }
}

private struct NodeSample: JSONWritable {
    let pulse: NodePulse

    init(_ pulse: NodePulse) { self.pulse = pulse }

    enum CodingKeys: String, CodingKey {
        case slots, running, ready, open, done, failed, accepted, letters, oldest, draining
    }

    func write(to json: inout JSONWriter) {
        json.object(CodingKeys.self) { object in
            object.put(.slots, pulse.slots)
            object.put(.running) { json in
                json.object(pulse.running.map { (key: $0.owner.rawValue, value: $0.count) })
            }
            object.put(.ready, pulse.load.ready)
            object.put(.open, pulse.load.open)
            object.put(.done, pulse.completed)
            object.put(.failed, pulse.failed)
            object.put(.accepted, pulse.accepted)
            object.put(.letters, pulse.letters)
            object.put(.oldest, Double(pulse.load.oldestAge) / 10)
            object.put(.draining, pulse.load.isDraining)
        }
    }
}

/// The queues with the longest wait in the whole cluster, and what the others have.
private struct QueueSamples: JSONWritable {
    private struct Queue: JSONWritable {
        var ready: UInt64 = 0
        var running: UInt64 = 0
        var oldest: Duration?
        var isPaused: Bool

        enum CodingKeys: String, CodingKey { case oldest, ready, running, paused }

        func write(to json: inout JSONWriter) {
            json.object(CodingKeys.self) { object in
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
            json.object(CodingKeys.self) { object in
                object.put(.queues, queues)
                object.put(.ready, ready)
            }
        }
    }

    private var first: [(key: String, value: Queue)]
    private var others: Others?

    init(_ pulse: ClusterPulse) {
        var queues: [String: Queue] = [:]
        for queue in pulse.nodes.values.flatMap(\.queues) {
            var sum = queues[queue.name] ?? Queue(isPaused: pulse.pausedQueues.contains(queue.name))
            sum.ready &+= queue.ready
            sum.running &+= queue.running
            sum.oldest = [sum.oldest, queue.oldest].compactMap(\.self).max()
            queues[queue.name] = sum
        }
        let all = queues.sorted {
            ($1.value.oldest ?? .zero, $1.value.running, $0.key) < ($0.value.oldest ?? .zero, $0.value.running, $1.key)
        }
        first = all.prefix(Limits.pulseQueues).map { ($0.key, $0.value) }
        let rest = all.dropFirst(Limits.pulseQueues)
        others = rest.isEmpty ? nil : Others(queues: rest.count, ready: rest.reduce(0) { $0 &+ $1.value.ready })
    }

    func write(to json: inout JSONWriter) {
        let named = first.map { (key: $0.key, value: AnyQueue.one($0.value)) }
        json.object(named + (others.map { [(key: "*", value: AnyQueue.others($0))] } ?? []))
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

/// How many tasks of `owner` have begun at `runner`.
private struct Flow: JSONWritable {
    let owner: NodeName
    let runner: NodeName
    let count: UInt64

    func write(to json: inout JSONWriter) {
        json.raw("[".utf8)
        json.string(owner.rawValue)
        json.raw(",".utf8)
        json.string(runner.rawValue)
        json.raw(",\(count)]".utf8)
    }
}
