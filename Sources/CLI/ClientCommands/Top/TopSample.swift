import ApusAPIModel
import ApusAPIReports

/// What a cluster says at one moment.
struct TopSample: Sendable {
    /// Seconds of any clock that only goes forward.
    var at: Double
    var cluster: ClusterDocument
    var queues: [QueueDocument]
    var workers: WorkersDocument
    var types: [TaskTypeStatsDocument.Entry]

    /// Asks for all of it at once.
    static func fetch(_ client: WatchClient, at time: Double) async throws -> TopSample {
        async let queues = client.get("/api/queues", as: QueuesDocument.self)
        async let workers = client.get("/api/workers", as: WorkersDocument.self)
        async let types = client.get("/api/task-types", as: TaskTypeStatsDocument.self)
        let cluster = try await client.get("/api/cluster", as: ClusterDocument.self)
        await client.updateNodes(from: cluster.members)
        return TopSample(
            at: time, cluster: cluster, queues: try await queues.queues, workers: try await workers,
            types: try await types.types)
    }

    /// Attempts that run, of a type.
    func runningAttempts(of type: TaskTypeStatsDocument.Entry) -> Int {
        type.running ?? workers.nodes.reduce(0) { $0 + $1.slots.count { $0.taskType == type.name } }
    }
}

/// The last moments: rates come from the difference between two of them.
struct TopHistory: Sendable {
    private(set) var samples: [TopSample] = []

    /// Long enough for steady figures, and short enough to see a change.
    private static let windowSeconds = 5.0

    var last: TopSample? { samples.last }

    mutating func add(_ sample: TopSample) {
        samples.append(sample)
        while samples.count > 2, samples[1].at <= sample.at - Self.windowSeconds { samples.removeFirst() }
    }

    /// How fast a count of a member grows, a second. Nil: not known yet. Counts begin anew with a process.
    func rate(of node: String, _ count: (MemberDocument) -> UInt64?) -> Double? {
        guard let last, let member = last.cluster.members.first(where: { $0.name == node }), let now = count(member)
        else {
            return nil
        }
        for sample in samples.dropLast() {
            guard let before = sample.cluster.members.first(where: { $0.name == node }),
                before.generation == member.generation, let count = count(before), count <= now
            else { continue }
            return Double(now - count) / max(0.001, last.at - sample.at)
        }
        return nil
    }

    /// Tasks that get their outcome, a second, in the whole cluster.
    var completionRate: Double? {
        let rates = (last?.cluster.members ?? []).compactMap { member in
            rate(of: member.name) { finishedCount($0.completed, $0.failed) }
        }
        return rates.isEmpty ? nil : rates.reduce(0, +)
    }

    private func finishedCount(_ completed: UInt64?, _ failed: UInt64?) -> UInt64? {
        completed.map { $0 &+ (failed ?? 0) }
    }

    /// How many slots each type has kept busy, in the mean.
    ///
    /// Short attempts are over before anybody looks: those are counted by what has ended in the last minute. Long ones have not
    /// ended: those are counted by what was seen to run.
    var busySlotsByType: [String: Double] {
        guard let last else { return [:] }
        var seen: [String: Int] = [:]
        for sample in samples {
            for type in sample.types { seen[type.name, default: 0] += sample.runningAttempts(of: type) }
        }
        return last.types.reduce(into: [:]) { busySlotsByType, type in
            let ended = type.recent.map { ($0.completionRate + $0.failureRate) * ($0.run.mean ?? 0) }
            busySlotsByType[type.name] = max(Double(seen[type.name] ?? 0) / Double(samples.count), ended ?? 0)
        }
    }
}
