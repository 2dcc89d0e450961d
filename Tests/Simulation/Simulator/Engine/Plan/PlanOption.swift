import ApusPrimitives

/// A parameter of a run that is drawn from the seed unless it is forced on the command line, as in `nodes=3` or
/// `crash=0`.
///
/// Each option has its own random generator, so forcing one option does not change the others.
package struct PlanOption: Sendable {
    package let name: String
    package let meaning: String
    /// The values that can be drawn, with their weights.
    package let values: [(value: Int, weight: Int)]
    /// The values that can be forced.
    package let range: ClosedRange<Int>
    /// The names of the values 0, 1 and so on. Empty for a numeric option.
    package var names: [String] = []

    package static let all: [PlanOption] = scale + machines + network + work + faults

    package static func named(_ name: String) -> PlanOption? { all.first { $0.name == name } }

    private init(
        _ name: String, _ meaning: String, _ values: [(Int, Int)], in range: ClosedRange<Int>, names: [String] = []
    ) {
        self.name = name
        self.meaning = meaning
        self.values = values.map { (value: $0.0, weight: $0.1) }
        self.range = range
        self.names = names
    }

    func drawValue(seed: UInt64) -> Int {
        var random = SeededGenerator(seed: seed, for: Self.seedLabels[name] ?? name)
        return random.pickWeighted(values.map { (value: $0.value, weight: $0.weight) })
    }

    package func formatValue(_ value: Int) -> String { names.indices.contains(value) ? names[value] : String(value) }

    /// Parses a name or a number. Returns nil if the text is not a valid value of this option.
    func parseValue(_ text: some StringProtocol) -> Int? {
        if let index = names.firstIndex(where: { $0 == text }) { return index }
        return Int(text).flatMap { range.contains($0) ? $0 : nil }
    }

    /// The former names of renamed options, by current name. An option's random generator is seeded with the option's
    /// name. A renamed option keeps using its former name for that purpose, so that existing seeds still draw the same
    /// values.
    private static let seedLabels = [
        "fault-percent": "share",
        "early-faults": "early",
        "data-loss": "beyond",
        "max-queued": "room",
        "key-bytes": "keyroom",
        "cached-outcomes": "kept",
        "tasks-per-step": "step",
        "cluster-key": "sealed",
        "separate-machines": "apart",
        "step-cost": "heft",
        "duplication": "copying",
        "reorder": "overtaking",
        "changes": "wishes",
        "dynamic-workflows": "growing",
        "history-queries": "pasts",
        "scenarios": "errands",
        "lookups": "looks",
        "quick": "brief",
        "permanent-failure": "hopeless",
        "ignores-cancel": "stubborn",
        "kill-all": "massacre",
        "rolling-restart": "rolling",
        "replacement": "succession",
        "bit-rot": "rot",
        "isolate-restart": "comeback",
        "firewall": "refusing",
        "foreign-node": "stranger",
        "redis-flush-join": "redis-forgets",
    ]

    // MARK: Options

    private static let scale = [
        PlanOption(
            "nodes", "initial number of nodes", [(2, 18), (3, 50), (4, 14), (5, 12), (6, 3), (7, 3)], in: 1...7),
        PlanOption("copies", "replicas of each task", [(1, 8), (2, 62), (3, 30)], in: 1...5),
        PlanOption("seconds", "duration of the run, in virtual seconds", [(360, 1)], in: 20...36_000),
        PlanOption("fault-percent", "percentage of the run during which faults are injected", [(60, 1)], in: 0...90),
        PlanOption(
            "early-faults", "1: faults start immediately, 0: after the cluster has formed", [(0, 9), (1, 1)], in: 0...1),
        PlanOption(
            "age", "graceful restarts and replacements before the faults begin", [(0, 65), (3, 30), (10, 5)],
            in: 0...1000),
        PlanOption(
            "intensity", "faults per ten minutes", [(5, 10), (20, 25), (50, 35), (90, 20), (160, 10)], in: 0...2000),
        PlanOption(
            "fence", "1: check that a node without a majority stops starting tasks (rule R3)", [(1, 1)], in: 0...1),
        PlanOption(
            "drill", "the failure that the recovered cluster must handle in time",
            Drill.allCases.enumerated().map { ($0, $1 == .none ? 3 : 1) }, in: 0...Drill.allCases.count - 1,
            names: Drill.allCases.map(\.rawValue)),
        PlanOption(
            "data-loss", "1: faults may destroy more replicas than Apus guarantees to survive", [(0, 97), (1, 3)],
            in: 0...1),
    ]

    private static let machines = [
        PlanOption("slots", "slots per node", [(1, 15), (2, 25), (4, 40), (8, 20)], in: 1...64),
        PlanOption(
            "max-queued", "maximum number of unfinished tasks per node", [(10_000, 80), (400, 10), (60, 10)],
            in: 1...1_000_000),
        PlanOption(
            "memory", "memory limit beyond that of an idle node, in bytes; needs Redis; 0: none",
            [(0, 75), (1 << 20, 15), (4 << 20, 10)], in: 0...1_000_000_000),
        PlanOption(
            "disk-payloads", "smallest payload that stays only on disk, in bytes; 0: the production value",
            [(0, 45), (1, 40), (64, 15)], in: 0...1_000_000),
        PlanOption(
            "payload-cache", "cache for the payloads on disk, in bytes", [(0, 70), (2000, 30)], in: 0...1_000_000_000),
        PlanOption(
            "key-bytes", "memory limit for a ledger's idempotency keys, in bytes; 0: the production limit",
            [(0, 85), (2000, 15)], in: 0...1_000_000_000),
        PlanOption(
            "cached-outcomes", "outcomes that a ledger caches after writing them to Redis",
            [(Limits.cachedOutcomes, 90), (5, 10)],
            in: 0...Limits.cachedOutcomes),
        PlanOption(
            "shard-delay", "seconds for which a ledger keeps its key shards after its node has left",
            [(600, 40), (10, 30), (0, 30)], in: 0...3600),
        PlanOption(
            "tasks-per-step",
            "tasks that a node processes per step; 2000: the production value, with bursts of thousands",
            [(5, 98), (Limits.tasksPerSlice, 2)], in: 1...Limits.tasksPerSlice),
        PlanOption(
            "old-cluster", "0: a new cluster, 1: upgraded at feature level 0, 2: at the previous release's level",
            [(0, 65), (2, 15), (1, 20)], in: 0...2),
        PlanOption("redis", "1: Redis registry, 0: static seeds", [(0, 35), (1, 65)], in: 0...1),
        PlanOption(
            "cluster-key", "1: nodes have a cluster key, which is rotated, and receive forged datagrams",
            [(0, 85), (1, 15)],
            in: 0...1),
        PlanOption("separate-machines", "1: each host address is a separate machine", [(0, 40), (1, 60)], in: 0...1),
        PlanOption(
            "topology", "what groups the nodes into failure domains", [(0, 50), (1, 35), (2, 15)], in: 0...2,
            names: Topology.Kind.allCases.map { "\($0)" }),
        PlanOption("domains", "number of zones or shared machines", [(2, 25), (3, 65), (4, 10)], in: 1...7),
        PlanOption(
            "step-cost", "event loop time per task visited, in microseconds",
            [(0, 50), (50, 20), (400, 30)],
            in: 0...100_000),
        PlanOption(
            "sync", "when an entry counts as durable", [(0, 70), (1, 15), (2, 15)], in: 0...2,
            names: ["always", "interval", "never"]),
        PlanOption(
            "segment", "journal segment size, in bytes", [(8 << 10, 30), (64 << 10, 40), (1 << 20, 30)],
            in: 1024...(64 << 20)),
        PlanOption(
            "inline", "largest result that is stored in the ledger, in bytes", [(64 << 10, 50), (1000, 40), (4, 10)],
            in: 0...(64 << 10)),
        PlanOption(
            "disk", "disk sync latency, in microseconds", [(80, 30), (300, 40), (2000, 20), (12_000, 10)],
            in: 1...10_000_000),
        PlanOption(
            "drift", "maximum clock drift, in parts per million", [(0, 30), (100, 30), (10_000, 40)],
            in: 0...10_000),
        PlanOption(
            "yield", "probability that the event loop yields between jobs, per thousand",
            [(0, 20), (50, 60), (300, 20)], in: 0...900),
    ]

    private static let network = [
        PlanOption(
            "latency", "minimum network latency, in microseconds",
            [(60, 40), (500, 30), (3000, 18), (20_000, 9), (150_000, 3)],
            in: 1...1_000_000),
        PlanOption(
            "jitter", "mean additional latency, as a percentage of the minimum", [(10, 30), (50, 50), (200, 20)],
            in: 0...1000),
        PlanOption(
            "loss", "packet loss, per thousand", [(0, 75), (5, 10), (30, 10), (100, 5)], in: 0...500),
        PlanOption("duplication", "datagram duplication, per thousand", [(0, 80), (30, 20)], in: 0...900),
        PlanOption("reorder", "datagram reordering, per thousand", [(0, 80), (100, 20)], in: 0...900),
    ]

    private static let work =
        [
            PlanOption(
                "load", "tasks per minute", [(10, 35), (30, 38), (80, 22), (400, 4), (1200, 1)], in: 0...100_000),
            PlanOption(
                "changes", "changes, retries, purges and history requests per minute", [(0, 30), (4, 40), (20, 30)],
                in: 0...10_000),
            PlanOption("workflows", "workflows per minute", [(0, 50), (3, 35), (12, 15)], in: 0...10_000),
            PlanOption(
                "dynamic-workflows", "percentage of workflows that gain steps while they run",
                [(0, 40), (40, 40), (100, 20)], in: 0...100),
            PlanOption(
                "keyed", "tasks with idempotency keys per minute, each sent several times",
                [(0, 40), (4, 40), (20, 20)], in: 0...10_000),
            PlanOption(
                "ordered", "percentage of small submissions of quick tasks that have ordering keys",
                [(0, 40), (20, 40), (60, 20)], in: 0...100),
            PlanOption(
                "queues", "number of queues, with their settings and fairness keys",
                [(1, 50), (4, 50)], in: 1...20),
            PlanOption(
                "settings", "queue settings changes per minute, if there are several queues",
                [(0, 30), (3, 50), (20, 20)],
                in: 0...1000),
            PlanOption(
                "schedules", "number of schedules that clients create, change and delete", [(0, 60), (2, 25), (5, 15)],
                in: 0...20),
            PlanOption(
                "topics", "messages per minute, to subscriptions that clients create, change and delete",
                [(0, 50), (3, 35), (8, 15)], in: 0...10_000),
            PlanOption(
                "callbacks", "percentage of tasks with a callback URL", [(0, 50), (20, 30), (100, 20)],
                in: 0...100),
            PlanOption(
                "history-queries", "queries per minute for a task's state at an earlier time",
                [(0, 50), (5, 35), (20, 15)],
                in: 0...10_000),
            PlanOption(
                "rare", "percentage of submissions with a task type that one node cannot run", [(0, 60), (20, 40)],
                in: 0...100),
            PlanOption(
                "workers", "number of external workers", [(0, 60), (2, 20), (4, 20)],
                in: 0...20),
            PlanOption(
                "scenarios",
                "scenarios per minute: unique keys, external completion, signals, suspension, groups, retries",
                [(0, 60), (12, 30), (40, 10)], in: 0...10_000),
            PlanOption(
                "tenants", "bursts per minute of tasks from every source that share keys and limits per key",
                [(0, 50), (4, 30), (12, 20)], in: 0...1000),
            PlanOption(
                "sqs", "SQS messages per minute, to a standard queue, a FIFO queue and a queue with limits per key",
                [(0, 75), (20, 15), (60, 10)], in: 0...10_000),
            PlanOption("lookups", "lookups, waits and cancellations per minute", [(10, 40), (30, 60)], in: 0...10_000),
        ]
        + TaskStyle.allCases.map { style in
            PlanOption(style.rawValue, "task weight: \(style.meaning)", style.weights, in: 0...1000)
        }

    /// The options that set the weight of each fault kind. A run enables about half of the kinds, because all kinds
    /// together would hide each other's effects (swarm testing: Groce et al., ISSTA 2012).
    private static let faults = FaultKind.allCases.map { kind in
        PlanOption(
            kind.rawValue, "fault weight: \(kind.meaning)", [(0, 1), (kind.weight, 1)], in: 0...1000)
    }
}

/// The values of all options for one run.
package struct PlanOptions: Sendable, Hashable {
    private var values: [Int]

    /// Draws a value from `seed` for every option that is not in `forced`.
    package init(seed: UInt64, forced: [String: Int] = [:]) {
        values = PlanOption.all.map { forced[$0.name] ?? $0.drawValue(seed: seed) }
    }

    subscript(name: String) -> Int {
        guard let index = PlanOption.all.firstIndex(where: { $0.name == name }) else {
            preconditionFailure("unknown option \(name)")
        }
        return values[index]
    }

    /// The options as `name=value` strings, in the order of `PlanOption.all`.
    package var lines: [String] {
        zip(PlanOption.all, values).map { "\($0.name)=\($0.formatValue($1))" }
    }
}

extension SeededGenerator {
    /// Creates a generator from a seed and a label. Different labels give independent random sequences for the same
    /// seed.
    init(seed: UInt64, for label: String) {
        var hash: UInt64 = 0xcbf2_9ce4_8422_2325
        for byte in label.utf8 { hash = (hash ^ UInt64(byte)) &* 0x100_0000_01b3 }
        self.init(seed: seed &* 0x9E37_79B9_7F4A_7C15 ^ hash)
    }

    /// Returns a weighted random choice. At least one weight must be positive.
    mutating func pickWeighted<Value>(_ choices: [(value: Value, weight: Int)]) -> Value {
        let total = choices.reduce(0) { $0 + $1.weight }
        precondition(total > 0, "at least one weight must be positive")
        var remainder = Int.random(in: 0..<total, using: &self)
        for choice in choices {
            remainder -= choice.weight
            if remainder < 0 { return choice.value }
        }
        preconditionFailure("the random value exceeds the total weight")
    }

    mutating func drawBool(percent: Int) -> Bool { Int.random(in: 0..<100, using: &self) < percent }

    /// Returns a random number in `range` with an approximately log-uniform distribution: 1, 2-3, 4-7 and so on are
    /// equally likely.
    mutating func drawLogUniform(in range: ClosedRange<Int>) -> Int {
        precondition(range.lowerBound > 0)
        var low = range.lowerBound
        var octaves: [ClosedRange<Int>] = []
        while low <= range.upperBound {
            octaves.append(low...min(range.upperBound, low * 2 - 1))
            low *= 2
        }
        return Int.random(in: octaves[Int.random(in: octaves.indices, using: &self)], using: &self)
    }
}
