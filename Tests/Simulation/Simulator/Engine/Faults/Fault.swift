/// The kinds of faults that the simulator injects. The raw values are the option names on the command line.
package enum FaultKind: String, CaseIterable, Sendable {
    // Processes and machines
    case crash
    case powerLoss = "power-loss"
    case killAll = "kill-all"
    case killMajority = "kill-majority"
    case longOutage = "long-outage"
    case blackout
    case zoneOutage = "zone-outage"
    case rollingRestart = "rolling-restart"
    case pause
    case sleep
    case leave
    case join
    case machineReplacement = "replacement"
    // Disks
    case diskLoss = "disk-loss"
    case tornTail = "torn-tail"
    case bitFlip = "bit-flip"
    case truncation
    case zeroedBlock = "zeroed-block"
    case fileLoss = "file-loss"
    case oldCopy = "old-copy"
    case bitRot = "bit-rot"
    case journalRot = "journal-rot"
    case payloadRot = "payload-rot"
    case slowDisk = "slow-disk"
    case stalledDisk = "stalled-disk"
    case allDisksStalled = "stall-all"
    case fullDisk = "full-disk"
    case diskError = "disk-error"
    // Network
    case split
    case isolate
    case isolateThenRestartOthers = "isolate-restart"
    case oneWay = "one-way"
    case cutLink = "cut-link"
    case largePacketLoss = "mtu"
    case flapping
    case dropping
    case delaying
    case duplicating
    case reordering
    case reset
    case refusing = "firewall"
    case foreignNode = "foreign-node"
    case intruder
    // Clocks
    case clockJump = "clock-jump"
    case clockDrift = "clock-drift"
    // Redis
    case redisDown = "redis-down"
    case redisEmpty = "redis-empty"
    case redisSlow = "redis-slow"
    case redisFlush = "redis-flush"
    case redisCut = "redis-cut"
    case redisReplica = "redis-replica"
    case redisFull = "redis-full"
    case redisEvicting = "redis-evicting"
    case redisFlushWithNewNode = "redis-flush-join"

    package var meaning: String {
        switch self {
        case .crash: "a process is killed (kill -9) and restarted"
        case .powerLoss: "a machine loses power; unsynced writes are lost or torn"
        case .killAll: "all processes are killed at once and restarted in random order"
        case .killMajority:
            "all processes but one are killed at once; that one may be paused or killed at another time"
        case .longOutage: "a process is killed, and restarted minutes later"
        case .blackout: "all machines lose power at once"
        case .zoneOutage: "all nodes of one zone or machine lose power at once"
        case .rollingRestart: "each process is killed and restarted in turn"
        case .pause: "a process is stopped (SIGSTOP) and later resumed"
        case .sleep: "a machine sleeps and wakes up"
        case .leave: "a node leaves gracefully, and may rejoin"
        case .join: "a new node joins"
        case .machineReplacement:
            "a node is paused or down while another machine takes over its name, and then returns"
        case .diskLoss: "a machine restarts with an empty disk"
        case .tornTail: "a machine loses power, and a bit of unsynced data is flipped"
        case .bitFlip: "a bit of durable data is flipped while the machine is off"
        case .truncation: "a file loses its end while the machine is off"
        case .zeroedBlock: "a part of a file becomes zeros while the machine is off"
        case .fileLoss: "a file is removed while the machine is off"
        case .oldCopy: "a data directory is replaced with an older copy of itself"
        case .bitRot: "a bit of a large result is silently flipped"
        case .journalRot: "a bit of a running node's journal is silently flipped"
        case .payloadRot: "a bit of each payload in a running node's journal is silently flipped"
        case .slowDisk: "a disk is slow"
        case .stalledDisk: "a disk finishes no write, and possibly no read"
        case .allDisksStalled: "all disks stall at once"
        case .fullDisk: "a disk is full"
        case .diskError: "a disk operation fails"
        case .split: "the network is partitioned in two"
        case .isolate: "a node is isolated from all others"
        case .isolateThenRestartOthers:
            "a node with pending requests is isolated, and then reconnects to freshly restarted nodes"
        case .oneWay: "all outbound or all inbound traffic of a node is dropped"
        case .cutLink: "the link between two nodes is cut"
        case .largePacketLoss: "one or all links of a node drop large packets"
        case .flapping: "a partition repeatedly appears and heals"
        case .dropping: "packets are lost"
        case .delaying: "packets are delayed"
        case .duplicating: "datagrams are duplicated"
        case .reordering: "datagrams are reordered"
        case .reset: "connections between two nodes are reset"
        case .refusing: "a firewall rejects all traffic between two groups, as if the ports were closed"
        case .foreignNode: "a node is killed, and a node of another cluster with the same name starts at its address"
        case .intruder: "a non-member sends a node a request to leave"
        case .clockJump: "a wall clock jumps"
        case .clockDrift: "a clock's rate changes"
        case .redisDown: "Redis goes down and restarts with its data"
        case .redisEmpty: "Redis goes down and restarts empty"
        case .redisSlow: "Redis is slow"
        case .redisFlush: "Redis is flushed"
        case .redisCut: "a node cannot reach Redis"
        case .redisReplica: "Redis temporarily becomes a read-only replica"
        case .redisFull: "Redis is out of memory and rejects writes"
        case .redisEvicting: "Redis evicts results"
        case .redisFlushWithNewNode: "Redis is flushed just as a new node starts"
        }
    }

    /// The relative probability of this kind among the kinds that are enabled in a run.
    var weight: Int {
        switch self {
        case .crash: 24
        case .powerLoss: 14
        case .pause, .isolate: 12
        case .isolateThenRestartOthers: 10
        case .split, .cutLink, .oneWay, .stalledDisk, .payloadRot: 8
        case .zoneOutage, .largePacketLoss: 4
        case .allDisksStalled: 2
        case .refusing, .killMajority, .truncation: 6
        case .killAll, .blackout, .rollingRestart, .leave, .join, .diskLoss, .tornTail, .dropping, .reset, .foreignNode:
            5
        // These kinds have weight 0, because `drawRareFaults` draws them with a separate random generator. That way,
        // they do not change which other faults a seed produces.
        case .machineReplacement, .redisFlushWithNewNode, .intruder: 0
        case .sleep, .bitFlip, .bitRot, .slowDisk, .fullDisk, .diskError, .flapping, .delaying: 4
        case .zeroedBlock, .fileLoss, .oldCopy, .journalRot: 4
        case .longOutage, .duplicating, .reordering, .clockJump, .clockDrift: 3
        case .redisDown, .redisEmpty, .redisSlow, .redisFlush, .redisCut: 4
        case .redisReplica, .redisFull, .redisEvicting: 3
        }
    }

    /// The range of the fault's duration, in milliseconds.
    var durationRange: ClosedRange<Int> {
        switch self {
        case .crash, .powerLoss, .killAll, .blackout, .tornTail: 50...25_000
        case .killMajority, .oldCopy, .zoneOutage: 500...30_000
        case .stalledDisk, .allDisksStalled, .largePacketLoss: 5000...39_000
        case .longOutage: 60_000...200_000
        case .diskLoss, .bitFlip, .truncation, .zeroedBlock, .fileLoss: 50...15_000
        case .rollingRestart: 2000...40_000
        case .pause, .sleep: 500...15_000
        case .leave: 1000...30_000
        case .machineReplacement: 2000...20_000
        case .join: 1...2
        case .slowDisk, .fullDisk, .diskError: 500...15_000
        case .split, .isolate, .oneWay, .cutLink, .refusing: 300...25_000
        case .isolateThenRestartOthers: 2000...12_000
        case .foreignNode: 1000...25_000
        case .flapping: 4000...25_000
        case .dropping, .delaying, .duplicating, .reordering: 1000...25_000
        case .bitRot, .journalRot, .payloadRot, .reset, .intruder, .redisFlush, .redisEvicting, .redisFlushWithNewNode,
            .clockJump:
            1...2
        case .clockDrift: 1000...40_000
        case .redisDown, .redisEmpty, .redisSlow, .redisCut, .redisReplica, .redisFull: 300...25_000
        }
    }

    /// Whether the fault affects a single node, and can therefore wait for a trigger on that node.
    var targetsOneNode: Bool {
        switch self {
        case .crash, .powerLoss, .pause, .sleep, .diskLoss, .tornTail, .isolate, .oneWay: true
        default: false
        }
    }

    var damagesDisks: Bool {
        switch self {
        case .powerLoss, .blackout, .zoneOutage, .tornTail, .diskLoss, .journalRot, .payloadRot: true
        default: fileDamage != nil
        }
    }

    /// The damage that the fault does to a file of a stopped node, or nil if it is another kind of fault.
    var fileDamage: VirtualDisk.Damage? {
        switch self {
        case .bitFlip: .bitFlip
        case .truncation: .truncation
        case .zeroedBlock: .zeroedBlock
        case .fileLoss: .removal
        default: nil
        }
    }

    var needsRedis: Bool {
        switch self {
        case .redisDown, .redisEmpty, .redisSlow, .redisFlush, .redisCut, .redisReplica, .redisFull, .redisEvicting,
            .redisFlushWithNewNode, .machineReplacement:
            true
        default: false
        }
    }

    /// Whether the fault requires each node to have its own machine.
    var needsSeparateMachines: Bool { self == .refusing }
}

/// One temporary fault in a run. Faults are independent of each other, so the shrinker can remove any of them.
package struct Fault: Hashable, Sendable {
    /// An event that a fault can wait for. Such a fault is injected at the first matching event after its scheduled
    /// time.
    package enum Trigger: String, CaseIterable, Sendable {
        case none
        /// A node has acknowledged a submission to a client.
        case accepted
        /// A handler has started.
        case began
        /// A handler has finished.
        case ended
        /// A node has installed a view.
        case installed
        /// A node was started.
        case started
    }

    /// The fault's position in the generated plan, which the `faults=` filter refers to.
    package var number: Int
    package var kind: FaultKind
    /// The scheduled time, in milliseconds since the start of the fault phase.
    package var at: Int
    /// The duration in milliseconds.
    package var length: Int
    package var node: Int
    package var other: Int
    /// A bit mask of the nodes on one side of a partition.
    package var side: Int
    /// A parameter whose meaning depends on the kind, such as a delay or a loss rate.
    package var amount: Int
    package var trigger = Trigger.none
    /// Microseconds between the trigger and the fault.
    package var delay = 0
    /// Whether a triggered fault affects `node` instead of the node on which the trigger occurred.
    package var targetsFixedNode = false

    package var description: String {
        var text = "#\(number) \(Self.formatSeconds(at))"
        if trigger != .none {
            text +=
                ", \(delay) us after the next `\(trigger.rawValue)`\(targetsFixedNode ? "" : ", on the same node"),"
        }
        text += " for \(Self.formatSeconds(length)): \(kind.rawValue)"
        switch kind {
        case .killAll, .blackout, .redisDown, .redisEmpty, .redisFlush, .redisReplica, .redisFull, .redisEvicting,
            .redisFlushWithNewNode, .join, .allDisksStalled:
            break
        case .split, .flapping, .refusing: text += " nodes \(sideMembers) from the others"
        case .isolateThenRestartOthers:
            text += " node \(node), restarting \(restartedNodes.map { "nodes \($0)" } ?? "the others")"
        case .cutLink, .reset: text += " \(node) - \(other)"
        case .oneWay: text += " node \(node) \(amount.isMultiple(of: 2) ? "sends" : "receives") nothing"
        case .largePacketLoss: text += " \(node) - \(amount.isMultiple(of: 2) ? "all" : "\(other)")"
        case .zoneOutage: text += " around node \(node)"
        case .dropping: text += " \(amount) per thousand"
        case .delaying: text += " \(amount) ms"
        case .duplicating, .reordering: text += " \(amount) per thousand"
        case .redisSlow: text += " \(amount) ms"
        case .slowDisk: text += " of node \(node), \(amount) ms"
        case .clockJump: text += " of node \(node) by \(amount - 10_000) s"
        case .clockDrift: text += " of node \(node), \(amount - 10_000) ppm"
        case .diskError: text += " of node \(node), after \(amount) operations"
        case .crash, .powerLoss, .pause, .sleep, .diskLoss, .tornTail, .isolate:
            if trigger == .none || targetsFixedNode { text += " node \(node)" }
        case .killMajority: text += " except node \(node)"
        case .rollingRestart, .leave, .bitFlip, .bitRot, .fullDisk, .redisCut, .foreignNode, .machineReplacement,
            .intruder, .longOutage, .truncation, .zeroedBlock, .fileLoss, .oldCopy, .journalRot, .payloadRot,
            .stalledDisk:
            text += " node \(node)"
        }
        return text
    }

    /// For `isolateThenRestartOthers`, the nodes to restart. Nil means all other nodes.
    var restartedNodes: [Int]? { amount.isMultiple(of: 2) ? nil : sideMembers.filter { $0 != node } }

    /// The indexes of the nodes in `side`, in ascending order.
    var sideMembers: [Int] { (0..<16).filter { side >> $0 & 1 == 1 } }

    static func formatSeconds(_ milliseconds: Int) -> String {
        "\(milliseconds / 1000).\(String(1000 + milliseconds % 1000).dropFirst()) s"
    }
}
