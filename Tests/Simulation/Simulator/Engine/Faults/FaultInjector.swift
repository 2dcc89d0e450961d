import ApusNodeCore
import ApusPrimitives

/// Injects the faults of a plan at their times, each through its `FaultSource`, and heals them afterwards.
///
/// Overlapping faults are reference-counted: a node that two faults keep down restarts when both have ended, and a
/// network path works when no fault cuts it. Unless the plan has the `data-loss` option, no fault destroys the last
/// intact replica of a ledger or the disks of a majority of the voters.
///
/// `@unchecked`: used only on the simulation thread.
final class FaultInjector: @unchecked Sendable {
    let world: World
    let groundTruth: GroundTruth
    let plan: SimulationPlan
    let eventLog: EventLog
    var random: SeededGenerator
    private(set) var isHealed = false
    /// The number of injected faults of each kind. Faults that were skipped or made less severe are also counted in
    /// `weakenedCounts`.
    private(set) var injectedCounts: [FaultKind: Int] = [:]
    var weakenedCounts: [FaultKind: Int] = [:]
    private var armed: [Fault] = []
    /// The number of active faults that keep each node down, by node index.
    var downCounts: [Int]
    var pauseCounts: [Int]
    var networkFaults: NetworkFaults
    let diskSettings: DiskSettings
    let redisLatency: Duration
    /// The nodes of other clusters, by the index of the machine that each runs on.
    var foreignNodes: [Int: SimulatedNode] = [:]
    var redisOutages = 0
    var isRedisEmptied = false
    /// Faults that are due before this time are skipped.
    var quietUntil = Instant.zero
    /// Called before a fault kills a process or damages a disk, so that the checkers can inspect the nodes first.
    var beforeCrash: () -> Void = {}
    /// Called before a fault changes which nodes can reach each other.
    var beforeConnectivityChange: () -> Void = {} {
        didSet { networkFaults.beforeChange = beforeConnectivityChange }
    }

    init(_ plan: SimulationPlan, groundTruth: GroundTruth, eventLog: EventLog) {
        self.plan = plan
        self.groundTruth = groundTruth
        self.eventLog = eventLog
        world = groundTruth.world
        random = SeededGenerator(seed: plan.seed, for: "what faults draw")
        downCounts = Array(repeating: 0, count: world.nodes.count)
        pauseCounts = downCounts
        networkFaults = NetworkFaults(world.network, base: world.settings.network.path, nodes: world.nodes.count)
        diskSettings = world.settings.disk
        redisLatency = world.redis?.latency ?? .zero
    }

    var processes: ProcessFaults { ProcessFaults(injector: self) }
    var supervisor: Supervisor { Supervisor(injector: self) }
    var connectivity: ConnectivityFaults { ConnectivityFaults(injector: self) }
    var damage: DataDamage { DataDamage(injector: self) }
    var disks: DiskFaults { DiskFaults(injector: self) }
    var redisFaults: RedisFaults { RedisFaults(injector: self) }

    func scheduleFaults() {
        for fault in plan.faults {
            world.schedule(after: .milliseconds(Int64(fault.at))) { [self] in
                guard !isHealed else { return }
                if fault.trigger == .none {
                    inject(fault, onNode: fault.node)
                } else {
                    armed.append(fault)
                    updateViewInstallHook()
                }
            }
        }
    }

    // MARK: Triggers

    func injectFault(waitingFor trigger: Fault.Trigger, onNode node: Int) {
        guard let index = armed.firstIndex(where: { $0.trigger == trigger }), !isHealed else { return }
        let fault = armed.remove(at: index)
        updateViewInstallHook()
        world.schedule(after: .microseconds(Int64(fault.delay))) { [self] in
            if !isHealed { inject(fault, onNode: fault.targetsFixedNode ? fault.node : node) }
        }
    }

    /// Installs or removes the hook that detects new views. The hook is installed only while a fault waits for the
    /// `installed` trigger, because the hook inspects all nodes after every event.
    private func updateViewInstallHook() {
        guard armed.contains(where: { $0.trigger == .installed }) else {
            world.afterEvent = nil
            return
        }
        guard world.afterEvent == nil else { return }
        var seen = world.nodes.map { $0.inspect { $0.view?.number ?? 0 } ?? 0 }
        world.afterEvent = { [self] in
            for node in world.nodes where node.index < seen.count {
                let number = node.inspect { $0.view?.number ?? 0 } ?? 0
                defer { seen[node.index] = max(number, seen[node.index]) }
                if number > seen[node.index] { injectFault(waitingFor: .installed, onNode: node.index) }
            }
        }
    }

    // MARK: Injection

    private func inject(_ fault: Fault, onNode victim: Int) {
        guard world.now >= quietUntil else { return weakenedCounts[fault.kind, default: 0] += 1 }
        let node = world.nodes[victim]
        let length = Duration.milliseconds(Int64(fault.length))
        // Let the checkers sample the connectivity before the fault changes it.
        beforeConnectivityChange()
        // Inspect the nodes before a disk fault, to update `groundTruth`. The injector uses that state to decide how
        // much data the fault may destroy.
        if fault.kind.damagesDisks { beforeCrash() }
        injectedCounts[fault.kind, default: 0] += 1
        eventLog.record(world.now, "fault \(fault.description)" + (fault.trigger == .none ? "" : " (node \(victim))"))
        switch fault.kind {
        case .crash, .longOutage: processes.takeNodeDown(victim, for: length, fault: fault) { node.crash(.kill) }
        case .powerLoss:
            processes.takeNodeDown(victim, for: length, fault: fault) {
                self.disks.cutPower(toNode: victim, fault: fault)
            }
        case .tornTail:
            processes.takeNodeDown(victim, for: length, fault: fault) {
                self.disks.cutPower(toNode: victim, fault: fault)
            }
        case .killAll, .blackout:
            for other in world.nodes.indices {
                let own = length * Int.random(in: 20...100, using: &random) / 100
                processes.takeNodeDown(other, for: own, fault: fault) {
                    if fault.kind == .killAll {
                        self.world.nodes[other].crash(.kill)
                    } else {
                        self.disks.cutPower(toNode: other, fault: fault)
                    }
                }
            }
        case .zoneOutage: disks.cutPower(toDomainOf: node, for: length, fault: fault)
        case .killMajority: processes.killAllNodes(except: victim, for: length, fault: fault)
        case .rollingRestart:
            let count = world.nodes.count
            for step in 0..<count {
                scheduleUnlessHealed(after: length * step / count) { [self] in
                    let other = (victim + step) % count
                    processes.takeNodeDown(other, for: length / (2 * count), fault: fault) {
                        self.world.nodes[other].crash(.kill)
                    }
                }
            }
        case .pause, .sleep: processes.pauseNode(victim, fault.kind == .pause ? .stopped : .asleep, for: length)
        case .leave: processes.makeNodeLeave(victim, returnsAfter: fault.amount.isMultiple(of: 2) ? length : nil)
        case .join: processes.addJoiningNode()
        case .machineReplacement: processes.replaceMachine(ofNode: victim, for: length, fault: fault)
        case .redisFlushWithNewNode: redisFaults.flushRedisAndAddNode()
        case .diskLoss: disks.wipeDisk(ofNode: victim, downtime: length, fault: fault)
        case .bitFlip, .truncation, .zeroedBlock, .fileLoss:
            damage.damageFiles(ofNode: victim, downtime: length, fault: fault)
        case .oldCopy: damage.restoreOldCopy(ofNode: victim, after: length, fault: fault)
        case .journalRot: damage.corruptJournal(ofRunningNode: victim)
        case .payloadRot: damage.corruptPayloads(ofRunningNode: node)
        case .bitRot: damage.corruptResultFile(onNode: victim)
        case .stalledDisk: disks.stallDisks(of: [node], for: length)
        case .allDisksStalled: disks.stallDisks(of: world.nodes, for: length)
        case .slowDisk, .fullDisk, .diskError: disks.injectDiskFault(onNode: victim, for: length, fault: fault)
        case .split, .isolate, .oneWay, .cutLink, .flapping, .dropping, .delaying, .duplicating, .reordering, .reset,
            .refusing, .largePacketLoss:
            connectivity.injectNetworkFault(fault, targetNode: victim, for: length)
        case .foreignNode: processes.startForeignNode(replacingNode: victim, for: length, fault: fault)
        case .intruder: world.nodes[fault.other].sendUnauthorizedLeave(to: node)
        case .isolateThenRestartOthers:
            connectivity.isolateThenRestartOthers(fault, isolatedNode: victim, after: length)
        case .clockJump:
            groundTruth.lastClockJump = world.now
            node.clock.jumpWallClock(by: .seconds(Int64(fault.amount - 10_000)))
        case .clockDrift:
            let before = node.clock.drift
            node.clock.setDrift(partsPerMillion: Int64(fault.amount - 10_000))
            scheduleUnlessHealed(after: length) { node.clock.setDrift(partsPerMillion: before) }
        case .redisDown, .redisEmpty, .redisSlow, .redisFlush, .redisCut, .redisReplica, .redisFull, .redisEvicting:
            groundTruth.hadRedisFault = true
            redisFaults.injectRedisFault(fault, targetNode: victim, for: length)
        }
    }

    /// Runs `action` after `delay`, unless all faults have been healed by then.
    func scheduleUnlessHealed(after delay: Duration, _ action: @escaping @Sendable () -> Void) {
        world.schedule(after: delay) { [self] in if !isHealed { action() } }
    }

    func trackNewNodes() {
        groundTruth.trackNewNodes()
        while downCounts.count < world.nodes.count {
            downCounts.append(0)
            pauseCounts.append(0)
        }
        networkFaults.setNodeCount(world.nodes.count)
    }

    // MARK: Healing

    /// Ends all faults: restores the network, the disks and Redis, and runs every node that has not left permanently.
    func healAll() {
        trackNewNodes()
        isHealed = true
        armed = []
        world.afterEvent = nil
        eventLog.record(world.now, "all faults are healed")
        networkFaults.clear()
        var clean = world.settings.network.path
        clean.loss = 0
        world.network.setAllPaths(clean)
        world.network.healAll()
        if let redis = world.redis {
            if !redis.isUp { redisFaults.startRedis() }
            redis.latency = redisLatency
            redis.condition = .healthy
            for node in world.nodes.indices { redis.setReachable(true, from: node) }
        }
        let hasLostView = world.nodes.contains {
            groundTruth.machines[$0.index].lastLoss != nil && !damage.hasStoredView($0)
        }
        for node in world.nodes {
            let index = node.index
            let machine = groundTruth.machines[index]
            if machine.activeFaults > 0 {
                groundTruth.recordFaultEnd(onNodes: Array(repeating: index, count: machine.activeFaults))
            }
            if machine.activeDiskFaults > 0 { groundTruth.machines[index].lastDiskFaultEnd = world.now }
            groundTruth.machines[index].activeDiskFaults = 0
            node.disk.settings = diskSettings
            node.disk.cancelPendingFailure()
            node.disk.stall.endAll()
            downCounts[index] = 0
            if node.isPaused { node.resume() }
            // Bring back a node that has left if the cluster still needs it, as an operator would. A node is needed if
            // it is a replica or a voter, if it began to bootstrap the cluster, if a task type cannot run without it, or
            // if it is a seed that a node without a view may be looking for.
            let isCountedOn = groundTruth.view.map { view in
                (view.ledgers.flatMap(\.replicas) + view.voters).contains { $0.name == node.name }
            }
            if machine.isReplaced { continue }
            let isSoughtSeed = !plan.hasRedis && index < min(3, plan.nodes) && hasLostView
            if isCountedOn ?? (world.redis?.founder == node.name) || isSoughtSeed
                || !processes.canRunAllTaskTypes(withoutNode: index)
            {
                groundTruth.machines[index].isOutOfService = false
            }
            supervisor.startNodeIfAllowed(index)
        }
    }
}
