/// The kinds of faults that the simulator injects. The raw values are the option names on the command line.
package enum FaultKind: String, CaseIterable, Sendable {
    // Processes and machines
    case crash
    case powerLoss = "power-loss"
    case killAll = "massacre"
    case blackout
    case rollingRestart = "rolling"
    case pause
    case sleep
    case leave
    case join
    case machineReplacement = "succession"
    // Disks
    case diskLoss = "disk-loss"
    case tornTail = "torn-tail"
    case bitFlip = "bit-flip"
    case bitRot = "rot"
    case slowDisk = "slow-disk"
    case fullDisk = "full-disk"
    case diskError = "disk-error"
    // Network
    case split
    case isolate
    case isolateThenRestartOthers = "comeback"
    case oneWay = "one-way"
    case cutLink = "cut-link"
    case flapping
    case dropping
    case delaying
    case duplicating
    case reordering
    case reset
    case refusing
    case foreignNode = "stranger"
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
    case redisFlushWithNewNode = "redis-forgets"

    package var meaning: String {
        switch self {
        case .crash: "a process is killed (kill -9), and started again"
        case .powerLoss: "a machine loses its power: unsynced writes are lost, or torn"
        case .killAll: "all processes are killed at once, and started in any order"
        case .blackout: "all machines lose their power at once"
        case .rollingRestart: "each process is killed and started, one after the other"
        case .pause: "a process is stopped and goes on later"
        case .sleep: "a machine sleeps and wakes up"
        case .leave: "a node leaves in order; some come back"
        case .join: "a new node joins"
        case .machineReplacement:
            "a node stands still, or is off, while another machine takes its place and its name; then it comes back"
        case .diskLoss: "a machine comes back with an empty disk"
        case .tornTail: "a machine loses its power, and a bit of what was not synced is flipped"
        case .bitFlip: "a bit of what was durable flips while the machine is off"
        case .bitRot: "a bit of a large result flips, unseen"
        case .slowDisk: "a disk takes its time"
        case .fullDisk: "a disk is full"
        case .diskError: "an operation of a disk fails"
        case .split: "the network falls apart into two"
        case .isolate: "a node reaches nobody"
        case .isolateThenRestartOthers:
            "a node with requests reaches nobody, and then others that have just been started"
        case .oneWay: "what a node sends arrives nowhere, or nothing arrives there"
        case .cutLink: "two nodes do not reach each other"
        case .flapping: "two parts lose each other again and again"
        case .dropping: "packets are lost"
        case .delaying: "packets take long"
        case .duplicating: "datagrams come twice"
        case .reordering: "datagrams overtake each other"
        case .reset: "connections between two nodes are reset"
        case .refusing: "a firewall between two parts refuses everything, as if nobody listened there"
        case .foreignNode: "a node is killed, and one of another cluster of the same name begins at its address"
        case .intruder: "somebody who is no node of the cluster tells one to leave"
        case .clockJump: "a wall clock is set"
        case .clockDrift: "a clock runs at another speed"
        case .redisDown: "Redis is down, and comes back as it was"
        case .redisEmpty: "Redis is down, and comes back empty"
        case .redisSlow: "Redis is slow"
        case .redisFlush: "Redis is flushed"
        case .redisCut: "a node does not reach Redis"
        case .redisReplica: "Redis becomes a read-only replica, and is what it was again"
        case .redisFull: "Redis has no memory left, and refuses to write"
        case .redisEvicting: "Redis evicts results"
        case .redisFlushWithNewNode: "Redis is flushed, and a new node begins in the same moment"
        }
    }

    /// The relative probability of this kind among the kinds that are enabled in a run.
    var weight: Int {
        switch self {
        case .crash: 24
        case .powerLoss: 14
        case .pause, .isolate: 12
        case .isolateThenRestartOthers: 10
        case .split, .cutLink, .oneWay: 8
        case .refusing: 6
        case .killAll, .blackout, .rollingRestart, .leave, .join, .diskLoss, .tornTail, .dropping, .reset, .foreignNode:
            5
        // These kinds use a separate random generator, so that they do not change the other faults of a seed.
        case .machineReplacement, .redisFlushWithNewNode, .intruder: 0
        case .sleep, .bitFlip, .bitRot, .slowDisk, .fullDisk, .diskError, .flapping, .delaying: 4
        case .duplicating, .reordering, .clockJump, .clockDrift: 3
        case .redisDown, .redisEmpty, .redisSlow, .redisFlush, .redisCut: 4
        case .redisReplica, .redisFull, .redisEvicting: 3
        }
    }

    /// The range of the fault's duration, in milliseconds.
    var durationRange: ClosedRange<Int> {
        switch self {
        case .crash, .powerLoss, .killAll, .blackout, .tornTail: 50...25_000
        case .diskLoss, .bitFlip: 50...15_000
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
        case .bitRot, .reset, .intruder, .redisFlush, .redisEvicting, .redisFlushWithNewNode, .clockJump: 1...2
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
        case .powerLoss, .blackout, .tornTail, .diskLoss, .bitFlip: true
        default: false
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
    /// An event that a fault waits for, from its scheduled time on, before it is injected.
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
                ", \(delay) us after the next `\(trigger.rawValue)`\(targetsFixedNode ? "" : ", where that happens"),"
        }
        text += " for \(Self.formatSeconds(length)): \(kind.rawValue)"
        switch kind {
        case .killAll, .blackout, .redisDown, .redisEmpty, .redisFlush, .redisReplica, .redisFull, .redisEvicting,
            .redisFlushWithNewNode, .join:
            break
        case .split, .flapping, .refusing: text += " nodes \(sideMembers) from the others"
        case .isolateThenRestartOthers:
            text += " node \(node), \(restartedNodes.map { "nodes \($0)" } ?? "the others") are started"
        case .cutLink, .reset: text += " \(node) - \(other)"
        case .oneWay: text += " node \(node) \(amount.isMultiple(of: 2) ? "sends" : "hears") nothing"
        case .dropping: text += " \(amount) in a thousand"
        case .delaying: text += " \(amount) ms"
        case .duplicating, .reordering: text += " \(amount) in a thousand"
        case .redisSlow: text += " \(amount) ms"
        case .slowDisk: text += " of node \(node), \(amount) ms"
        case .clockJump: text += " of node \(node) by \(amount - 10_000) s"
        case .clockDrift: text += " of node \(node), \(amount - 10_000) millionths"
        case .diskError: text += " of node \(node), after \(amount) operations"
        case .crash, .powerLoss, .pause, .sleep, .diskLoss, .tornTail, .isolate:
            if trigger == .none || targetsFixedNode { text += " node \(node)" }
        case .rollingRestart, .leave, .bitFlip, .bitRot, .fullDisk, .redisCut, .foreignNode, .machineReplacement,
            .intruder:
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
