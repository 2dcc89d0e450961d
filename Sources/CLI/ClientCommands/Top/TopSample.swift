import ApusAPIReports

/// A snapshot of the cluster's nodes, queues, workers and task types.
struct TopSample: Sendable {
    /// The time of the sample, in seconds on a monotonic clock.
    var at: Double
    var cluster: ClusterDocument
    var queues: [QueueDocument]
    var workers: WorkersDocument
    var types: [TaskTypeStatsDocument.Entry]

    /// Fetches all parts of a sample concurrently.
    static func fetch(using client: WatchClient, atSeconds time: Double) async throws -> TopSample {
        async let queues = client.fetchDocument(at: "/api/queues", as: QueuesDocument.self)
        async let workers = client.fetchDocument(at: "/api/workers", as: WorkersDocument.self)
        async let types = client.fetchDocument(at: "/api/task-types", as: TaskTypeStatsDocument.self)
        let cluster = try await client.fetchDocument(at: "/api/cluster", as: ClusterDocument.self)
        await client.updateNodeURLs(from: cluster.members)
        return TopSample(
            at: time, cluster: cluster, queues: try await queues.queues, workers: try await workers,
            types: try await types.types)
    }

    /// Returns the number of running attempts of a task type.
    func runningAttemptCount(of type: TaskTypeStatsDocument.Entry) -> Int {
        type.running ?? workers.nodes.reduce(0) { $0 + $1.slots.count { $0.taskType == type.name } }
    }
}

/// The most recent samples. Rates are computed from the difference between two samples.
struct TopHistory: Sendable {
    private(set) var samples: [TopSample] = []

    /// The time that the samples cover: long enough for steady rates, and short enough to show a change.
    private static let windowSeconds = 5.0

    var last: TopSample? { samples.last }

    mutating func add(_ sample: TopSample) {
        samples.append(sample)
        while samples.count > 2, samples[1].at <= sample.at - Self.windowSeconds { samples.removeFirst() }
    }

    /// Returns the growth per second of one of a node's counters, or nil if it is not known yet. Counters reset when
    /// the node restarts.
    func ratePerSecond(ofNode node: String, counter count: (MemberDocument) -> UInt64?) -> Double? {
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

    /// The number of tasks that complete or fail per second in the whole cluster. Nil until two samples can be
    /// compared.
    var completionRate: Double? {
        let rates = (last?.cluster.members ?? []).compactMap { member in
            ratePerSecond(ofNode: member.name) { finishedCount(completed: $0.completed, failed: $0.failed) }
        }
        return rates.isEmpty ? nil : rates.reduce(0, +)
    }

    private func finishedCount(completed: UInt64?, failed: UInt64?) -> UInt64? {
        completed.map { $0 &+ (failed ?? 0) }
    }

    /// The average number of busy slots for each task type.
    ///
    /// The value is the larger of two estimates. The first is the average number of running attempts in the samples,
    /// which suits long attempts. The second is the rate of attempts that finished in the last minute times their mean
    /// run time, which covers short attempts that fall between samples.
    var busySlotsByType: [String: Double] {
        guard let last else { return [:] }
        var seen: [String: Int] = [:]
        for sample in samples {
            for type in sample.types { seen[type.name, default: 0] += sample.runningAttemptCount(of: type) }
        }
        return last.types.reduce(into: [:]) { busySlotsByType, type in
            let ended = type.recent.map { ($0.completionRate + $0.failureRate) * ($0.run.mean ?? 0) }
            busySlotsByType[type.name] = max(Double(seen[type.name] ?? 0) / Double(samples.count), ended ?? 0)
        }
    }
}
