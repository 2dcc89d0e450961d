import ApusPrimitives
import ApusTaskLedger

extension SimulationPlan {
    var checksFence: Bool { options["fence"] == 1 }
    /// With a small limit on idempotency keys, nested workflows and merged requests could wait a day for capacity.
    var hasTenants: Bool { options["tenants"] > 0 && options["key-bytes"] == 0 }
}

extension PlanOptions {
    var drill: Drill { Drill.allCases[self["drill"]] }
    var topologyKind: Topology.Kind { Topology.Kind.allCases[self["topology"]] }
}

extension WorldSettings {
    mutating func apply(_ options: PlanOptions) {
        slots = options["slots"]
        maxQueued = options["max-queued"]
        if options["key-bytes"] > 0 { maxKeyBytes = options["key-bytes"] }
        retention.cachedOutcomes = options["cached-outcomes"]
        shardMoveDelay = .seconds(options["shard-delay"])
        tasksPerSlice = options["tasks-per-step"]
        copies = UInt8(options["copies"])
        initialFeatureLevel = [nil, 0, Limits.baseFeatureLevel][options["old-cluster"]]
        hasRedis = options["redis"] == 1
        // A memory limit evicts outcomes early, and the checkers can then find them only in Redis.
        if hasRedis, options["memory"] > 0 || options.drill == .fullMemory {
            memoryBytes = options["memory"] > 0 ? options["memory"] : 1 << 20
        }
        if options["disk-payloads"] > 0 { diskPayloads = (options["disk-payloads"], options["payload-cache"]) }
        sync = [.always, .interval(.milliseconds(200)), .never][options["sync"]]
        journalSegmentBytes = options["segment"]
        inlineResultBytes = options["inline"]
        network.path.latency = .microseconds(Int64(options["latency"]))
        network.path.jitter = network.path.latency * options["jitter"] / 100
        network.path.loss = Double(options["loss"]) / 1000
        network.path.duplication = Double(options["duplication"]) / 1000
        network.path.reordering = Double(options["reorder"]) / 1000
        disk.syncLatency = .microseconds(Int64(options["disk"]))
        disk.jitter = disk.syncLatency / 2
        drift = Double(options["drift"]) / 1_000_000
        yieldChance = Double(options["yield"]) / 1000
        usesSeparateMachines = options["separate-machines"] == 1
        network.topology = Topology(options.topologyKind, nodes: nodes, domainCount: options["domains"], seed: seed)
        hasClusterKey = options["cluster-key"] == 1
        // `visitCost` is the virtual time that a node spends per task, so a high value lets a few tasks simulate the
        // load of thousands. A simulation that really has thousands of tasks uses zero.
        visitCost =
            options["tasks-per-step"] == Limits.tasksPerSlice ? .zero : .microseconds(Int64(options["step-cost"]))
        busyNodes = Set((0..<nodes).filter { seed >> UInt64($0 % 8) & 1 == 1 })
        nodeWithoutRareType = options["rare"] > 0 && nodes > 1 ? Int(seed % UInt64(nodes)) : nil
    }
}
