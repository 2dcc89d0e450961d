import ApusNodeCore
import ApusPrimitives

/// Injects the faults of a plan, and heals them afterwards.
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
    private var downCounts: [Int]
    private var pauseCounts: [Int]
    private var networkFaults: NetworkFaults
    let diskSettings: DiskSettings
    let redisLatency: Duration
    /// The nodes of other clusters, by the index of the machine that each runs on.
    private var foreignNodes: [Int: SimulatedNode] = [:]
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
        case .crash, .longOutage: takeNodeDown(victim, for: length, fault: fault) { node.crash(.kill) }
        case .powerLoss: takeNodeDown(victim, for: length, fault: fault) { self.cutPower(toNode: victim, fault: fault) }
        case .tornTail:
            takeNodeDown(victim, for: length, fault: fault) { self.cutPower(toNode: victim, fault: fault) }
        case .killAll, .blackout:
            for other in world.nodes.indices {
                let own = length * Int.random(in: 20...100, using: &random) / 100
                takeNodeDown(other, for: own, fault: fault) {
                    if fault.kind == .killAll {
                        self.world.nodes[other].crash(.kill)
                    } else {
                        self.cutPower(toNode: other, fault: fault)
                    }
                }
            }
        case .zoneOutage: cutPower(toDomainOf: node, for: length, fault: fault)
        case .killMajority: killAllNodes(except: victim, for: length, fault: fault)
        case .rollingRestart:
            let count = world.nodes.count
            for step in 0..<count {
                scheduleUnlessHealed(after: length * step / count) { [self] in
                    let other = (victim + step) % count
                    takeNodeDown(other, for: length / (2 * count), fault: fault) {
                        self.world.nodes[other].crash(.kill)
                    }
                }
            }
        case .pause, .sleep: pauseNode(victim, fault.kind == .pause ? .stopped : .asleep, for: length)
        case .leave: makeNodeLeave(victim, returnsAfter: fault.amount.isMultiple(of: 2) ? length : nil)
        case .join: addJoiningNode()
        case .machineReplacement: replaceMachine(ofNode: victim, for: length, fault: fault)
        case .redisFlushWithNewNode: flushRedisAndAddNode()
        case .diskLoss: wipeDisk(ofNode: victim, downtime: length, fault: fault)
        case .bitFlip, .truncation, .zeroedBlock, .fileLoss: damageFiles(ofNode: victim, downtime: length, fault: fault)
        case .oldCopy: restoreOldCopy(ofNode: victim, after: length, fault: fault)
        case .journalRot: corruptJournal(ofRunningNode: victim)
        case .payloadRot: corruptPayloads(ofRunningNode: node)
        case .bitRot: corruptResultFile(onNode: victim)
        case .stalledDisk: stallDisks(of: [node], for: length)
        case .allDisksStalled: stallDisks(of: world.nodes, for: length)
        case .slowDisk, .fullDisk, .diskError: injectDiskFault(onNode: victim, for: length, fault: fault)
        case .split, .isolate, .oneWay, .cutLink, .flapping, .dropping, .delaying, .duplicating, .reordering, .reset,
            .refusing, .largePacketLoss:
            injectNetworkFault(fault, targetNode: victim, for: length)
        case .foreignNode: startForeignNode(replacingNode: victim, for: length, fault: fault)
        case .intruder: world.nodes[fault.other].sendUnauthorizedLeave(to: node)
        case .isolateThenRestartOthers: isolateThenRestartOthers(fault, isolatedNode: victim, after: length)
        case .clockJump: node.clock.jumpWallClock(by: .seconds(Int64(fault.amount - 10_000)))
        case .clockDrift:
            let before = node.clock.drift
            node.clock.setDrift(partsPerMillion: Int64(fault.amount - 10_000))
            scheduleUnlessHealed(after: length) { node.clock.setDrift(partsPerMillion: before) }
        case .redisDown, .redisEmpty, .redisSlow, .redisFlush, .redisCut, .redisReplica, .redisFull, .redisEvicting:
            groundTruth.hadRedisFault = true
            injectRedisFault(fault, targetNode: victim, for: length)
        }
    }

    /// Runs `action` after `delay`, unless all faults have been healed by then.
    func scheduleUnlessHealed(after delay: Duration, _ action: @escaping @Sendable () -> Void) {
        world.schedule(after: delay) { [self] in if !isHealed { action() } }
    }

    // MARK: Processes

    func takeNodeDown(_ node: Int, for length: Duration, fault: Fault, _ action: () -> Void) {
        trackNewNodes()
        // Let the checkers inspect the nodes before this node goes down, because it may be the only node that knows
        // which ledger entries are committed.
        beforeCrash()
        downCounts[node] += 1
        groundTruth.recordFaultStart(onNodes: [node])
        action()
        scheduleUnlessHealed(after: length) { [self] in
            groundTruth.recordFaultEnd(onNodes: [node])
            downCounts[node] -= 1
            startNodeIfAllowed(node)
        }
    }

    /// Kills all nodes but one. In one case of four, the survivor was paused before, so that its view is outdated. In
    /// two cases, it is killed or paused just before the others return, so that they cannot ask it what it has decided.
    private func killAllNodes(except survivor: Int, for length: Duration, fault: Fault) {
        let head = fault.amount % 4 == 3 ? Duration.seconds(8) : .zero
        if head > .zero { pauseNode(survivor, .stopped, for: head + .milliseconds(100)) }
        scheduleUnlessHealed(after: head) { [self] in
            for other in world.nodes.indices where other != survivor {
                takeNodeDown(other, for: length, fault: fault) { world.nodes[other].crash(.kill) }
            }
        }
        guard (1...2).contains(fault.amount % 4) else { return }
        scheduleUnlessHealed(after: length * 9 / 10) { [self] in
            let absence = length / 10 + .milliseconds(Int64(Int.random(in: 1000...80_000, using: &random)))
            guard fault.amount % 4 == 1 else { return pauseNode(survivor, .stopped, for: absence) }
            takeNodeDown(survivor, for: absence, fault: fault) { world.nodes[survivor].crash(.kill) }
        }
    }

    /// Kills a node, and starts a node of another cluster at its address. The foreign node has the name of a member of
    /// this cluster.
    private func startForeignNode(replacingNode victim: Int, for length: Duration, fault: Fault) {
        guard foreignNodes[victim] == nil else { return }
        // A node that has never seen a view would mistake the foreign node for a member of its own cluster.
        guard groundTruth.view != nil, groundTruth.allNodesKnowCluster, world.nodes.allSatisfy(hasStoredView) else {
            return weakenedCounts[fault.kind, default: 0] += 1
        }
        let wasUp = world.nodes[victim].isUp
        takeNodeDown(victim, for: length, fault: fault) { self.world.nodes[victim].crash(.kill) }
        guard wasUp else { return }
        let foreignNode = world.addForeignNode(at: victim, named: world.nodes[fault.other].name)
        foreignNodes[victim] = foreignNode
        scheduleUnlessHealed(after: .milliseconds(Int64(random.drawLogUniform(in: 1...900)))) { [self] in
            if foreignNodes[victim] === foreignNode { foreignNode.start() }
        }
    }

    private func startNodeIfAllowed(_ node: Int) {
        trackNewNodes()
        guard downCounts[node] == 0, !groundTruth.machines[node].isOutOfService, case .down = world.nodes[node].state
        else { return }
        startNode(node)
    }

    /// Kills or pauses a node, starts a new machine with the same node name, and later brings the old node back. One of
    /// the two nodes must then exit, and the `stopped-itself` invariant is violated if the wrong one does.
    private func replaceMachine(ofNode victim: Int, for length: Duration, fault: Fault) {
        trackNewNodes()
        let node = world.nodes[victim]
        guard isSafeToDestroyDisk(ofNode: victim), groundTruth.isClusterRegistered, groundTruth.hasNoActiveFault,
            node.isUp,
            !node.isPaused,
            !groundTruth.machines[victim].isOutOfService, world.nodes.count < 8,
            canRunAllTaskTypes(withoutNode: victim),
            // Do not replace a node that has never been a cluster member. When that node returned, it would count as
            // newer than its replacement, and would keep the node name.
            node.inspect({ $0.view != nil }) == true
        else { return weakenedCounts[fault.kind, default: 0] += 1 }
        groundTruth.recordFaultStart(onNodes: [victim])
        let isOff = fault.amount.isMultiple(of: 2)
        isOff ? node.crash(.kill) : node.pause(.stopped)
        groundTruth.recordReplacement(ofNode: victim)
        let others = world.nodes.map(\.index).filter { !groundTruth.machines[$0].isOutOfService }
        let successor = world.addNode(seeds: Array(others.prefix(3)), named: node.name)
        trackNewNodes()
        world.schedule(after: .milliseconds(Int64(random.drawLogUniform(in: 1...900)))) { [self] in
            startNodeIfAllowed(successor.index)
        }
        scheduleUnlessHealed(after: length) { [self] in
            groundTruth.recordFaultEnd(onNodes: [victim])
            eventLog.record(world.now, "node \(victim) returns after being replaced")
            isOff ? node.start() : node.resume()
        }
    }

    /// Returns whether the node would create a second cluster if it started now, in which case its start is postponed.
    /// This happens if the node's disk is empty, Redis has lost its data, and no member is reachable.
    ///
    /// Also returns true if the node has no view while a node of another cluster runs at a member's address, and
    /// Redis is unreachable, is a replica or may time out. The node then cannot determine which cluster to join.
    private func wouldCreateSecondCluster(ifStarting node: Int) -> Bool {
        let canReadRegistry = world.redis.map {
            $0.isUp && $0.isReachable(from: node) && $0.latency == redisLatency && $0.condition != .replica
        }
        if canReadRegistry != true, !hasStoredView(world.nodes[node]),
            foreignNodes.keys.contains(where: { $0 != node })
        {
            return true
        }
        guard plan.hasRedis, world.nodes[node].disk.files.isEmpty, groundTruth.view != nil,
            injectedCounts[.redisFlush] != nil || injectedCounts[.redisEmpty] != nil
                || injectedCounts[.redisFlushWithNewNode] != nil
        else { return false }
        return !world.nodes.contains { other in
            other.index != node && other.isUp && !other.isPaused && other.inspect { $0.view != nil } == true
                && !world.network.isCut(from: node, to: other.index)
                && !world.network.isCut(from: other.index, to: node)
        }
    }

    private func startNode(_ node: Int) {
        guard !wouldCreateSecondCluster(ifStarting: node) else {
            world.schedule(after: .seconds(1)) { [self] in startNodeIfAllowed(node) }
            return
        }
        pauseCounts[node] = 0
        foreignNodes.removeValue(forKey: node)?.crash(.kill)
        if !hasStoredView(world.nodes[node]) { correctClock(of: world.nodes[node]) }
        world.nodes[node].start()
        eventLog.record(world.now, "node \(node) starts")
        injectFault(waitingFor: .started, onNode: node)
    }

    /// Moves the node's wall clock forward to the true time if the clock is behind.
    ///
    /// A node without a view derives its generation number from its wall clock. If the clock is behind, the number
    /// may be lower than before the restart, and peers reject the node until its clock catches up.
    private func correctClock(of node: SimulatedNode) {
        let wall = Int64(clamping: node.clock.microsecondsSince1970)
        let correct = VirtualClock.epoch + world.now.nanoseconds / 1000
        if wall < correct { node.clock.jumpWallClock(by: .microseconds(correct - wall)) }
    }

    private func pauseNode(_ victim: Int, _ kind: PauseKind, for length: Duration) {
        trackNewNodes()
        pauseCounts[victim] += 1
        groundTruth.recordFaultStart(onNodes: [victim])
        world.nodes[victim].pause(kind)
        scheduleUnlessHealed(after: length) { [self] in
            groundTruth.recordFaultEnd(onNodes: [victim])
            // Clamp the pause count at zero, because the count is reset if the node restarts during the pause.
            pauseCounts[victim] = max(0, pauseCounts[victim] - 1)
            guard pauseCounts[victim] == 0 else { return }
            eventLog.record(world.now, "node \(victim) resumes")
            world.nodes[victim].resume()
        }
    }

    private func makeNodeLeave(_ victim: Int, returnsAfter length: Duration?) {
        trackNewNodes()
        guard !groundTruth.machines[victim].isReplaced else { return weakenedCounts[.leave, default: 0] += 1 }
        guard length != nil || plan.hasRedis || groundTruth.view != nil || canFormCluster(withoutNode: victim) else {
            weakenedCounts[.leave, default: 0] += 1
            return
        }
        guard length != nil || canRunAllTaskTypes(withoutNode: victim) else {
            weakenedCounts[.leave, default: 0] += 1
            return
        }
        groundTruth.machines[victim].isOutOfService = true
        world.nodes[victim].leave()
        guard let length else { return }
        scheduleUnlessHealed(after: length) { [self] in
            groundTruth.machines[victim].isOutOfService = groundTruth.machines[victim].isReplaced
            startNodeIfAllowed(victim)
        }
    }

    /// Returns whether a cluster without a registry can still form without the node `victim`. Formation needs the first
    /// seed node and a majority of all seed nodes.
    private func canFormCluster(withoutNode victim: Int) -> Bool {
        let seeds = 0..<min(3, plan.nodes)
        let left = seeds.filter { $0 != victim && !groundTruth.machines[$0].isOutOfService }
        return left.contains(0) && left.count > seeds.count / 2
    }

    /// Returns whether a node other than `victim` remains that can run every task type.
    private func canRunAllTaskTypes(withoutNode victim: Int) -> Bool {
        world.settings.nodeWithoutRareType == nil
            || world.nodes.contains { other in
                other.index != victim && other.index != world.settings.nodeWithoutRareType
                    && !groundTruth.machines[other.index].isOutOfService
            }
    }

    private func addJoiningNode() {
        // As seed nodes for the new node, prefer nodes that have not left the cluster permanently.
        let others = world.nodes.map(\.index).filter { !groundTruth.machines[$0].isOutOfService }
        guard plan.hasRedis ? groundTruth.isClusterRegistered : !others.isEmpty else { return }
        let away = world.nodes.map(\.index).filter { groundTruth.machines[$0].isOutOfService }
        let node = world.addNode(seeds: Array((others + away).prefix(3)))
        trackNewNodes()
        startNode(node.index)
    }

    func trackNewNodes() {
        groundTruth.trackNewNodes()
        while downCounts.count < world.nodes.count {
            downCounts.append(0)
            pauseCounts.append(0)
        }
        networkFaults.setNodeCount(world.nodes.count)
    }

    /// Returns the delay between the start of a poison task and the crash that it causes. The delay is the same for
    /// every attempt of the task, and may be shorter or longer than the time needed to write the start to disk.
    func poisonTaskCrashDelay(of id: TaskID) -> Duration {
        var random = SeededGenerator(seed: plan.seed, for: "poison \(id)")
        return .microseconds(Int64(random.drawLogUniform(in: 1...3000)))
    }

    /// Crashes the node that is running a poison task, and restarts the node after a random delay.
    func crashNodeRunningPoisonTask(_ node: Int) {
        guard !isHealed else { return }
        let fault = Fault(number: -1, kind: .crash, at: 0, length: 0, node: node, other: 0, side: 0, amount: 0)
        let length = Duration.milliseconds(Int64(random.drawLogUniform(in: 200...3000)))
        eventLog.record(world.now, "a poison task crashes node \(node)")
        takeNodeDown(node, for: length, fault: fault) { world.nodes[node].crash(.kill) }
    }

    /// Restarts nodes that exited by themselves, as a process supervisor would. Called every 500 ms.
    /// - Returns: A violation if a node exited or failed to start without a cause, or mistook a member for a foreign
    ///   node.
    func restartStoppedNodes() -> Violation? {
        trackNewNodes()
        if injectedCounts[.foreignNode] == nil, !plan.allowsDataLoss {
            for node in world.runningNodes {
                guard let foreignNode = node.inspect({ $0.foreignNodeNames })?.first else { continue }
                return Violation(
                    .falseForeignNode, "node \(node.index) treats \(foreignNode) as a node of another cluster",
                    at: world.now)
            }
        }
        for node in world.nodes {
            guard case .down(let downReason) = node.state, downCounts[node.index] == 0,
                !groundTruth.machines[node.index].isOutOfService,
                !groundTruth.machines[node.index].isReplaced
            else { continue }
            switch downReason {
            case .neverStarted, .crashed:
                break
            case .ended(let reason):
                if reason.contains("was replaced"), groundTruth.tryTransferNodeName(fromNode: node.index) { continue }
                let isOutdated =
                    reason == StoredNode.outdatedCopyExitReason && groundTruth.machines[node.index].wasSetBack
                guard reason == SimulatedNode.requestedLeaveReason || isOutdated || hasSeenDiskError(node) else {
                    return Violation(.stoppedItself, "node \(node.index): \(reason)", at: world.now)
                }
            case .refused(let reason):
                eventLog.record(world.now, "node \(node.index) fails to start: \(reason)")
                if hasSeenDiskError(node) { break }
                guard mayNeedOperator(node) else {
                    return Violation(.refusedToStart, "node \(node.index): \(reason)", at: world.now)
                }
                repairDataDirectory(of: node)
            }
            startNodeIfAllowed(node.index)
        }
        return nil
    }

    // MARK: Network

    private func injectNetworkFault(_ fault: Fault, targetNode victim: Int, for length: Duration) {
        trackNewNodes()
        if fault.kind == .reset {
            groundTruth.recordFaultStart(onNodes: [victim, fault.other])
            groundTruth.recordFaultEnd(onNodes: [victim, fault.other])
            return world.network.resetConnections(between: victim, and: fault.other)
        }
        let effect = NetworkFaults.Effect(fault, victim: victim, nodes: world.nodes.count)
        groundTruth.recordFaultStart(onNodes: effect.nodes)
        if fault.kind == .refusing {
            groundTruth.firewallRejectsUntil = max(groundTruth.firewallRejectsUntil ?? .zero, world.now + length)
        }
        let number = networkFaults.add(effect)
        if fault.kind == .flapping { scheduleFlapping(ofEffectNumber: number, until: world.now + length) }
        let touched = effect.nodes
        scheduleUnlessHealed(after: length) { [self] in
            networkFaults.removeEffect(number: number)
            groundTruth.recordFaultEnd(onNodes: touched)
        }
    }

    /// Isolates a node, and restarts other nodes just before the isolation ends. The first peers that the node reaches
    /// may then know less about recent events than they did before their restart.
    private func isolateThenRestartOthers(_ fault: Fault, isolatedNode victim: Int, after length: Duration) {
        injectNetworkFault(fault, targetNode: victim, for: length)
        let last = Duration.milliseconds(Int64(min(fault.length, random.drawLogUniform(in: 100...2000))))
        for other in world.nodes.indices where other != victim && fault.restartedNodes?.contains(other) ?? true {
            let late = Duration.milliseconds(Int64(random.drawLogUniform(in: 1...300) - 1))
            scheduleUnlessHealed(after: length - last) { [self] in
                takeNodeDown(other, for: last + late, fault: fault) { world.nodes[other].crash(.kill) }
            }
        }
    }

    private func scheduleFlapping(ofEffectNumber number: Int, until end: Instant) {
        scheduleUnlessHealed(after: .milliseconds(Int64(random.drawLogUniform(in: 100...3000)))) { [self] in
            guard world.now < end else { return }
            networkFaults.toggleEffect(number: number)
            scheduleFlapping(ofEffectNumber: number, until: end)
        }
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
            if !redis.isUp { startRedis() }
            redis.latency = redisLatency
            redis.condition = .healthy
            for node in world.nodes.indices { redis.setReachable(true, from: node) }
        }
        let hasLostView = world.nodes.contains { groundTruth.machines[$0.index].lastLoss != nil && !hasStoredView($0) }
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
                || !canRunAllTaskTypes(withoutNode: index)
            {
                groundTruth.machines[index].isOutOfService = false
            }
            startNodeIfAllowed(index)
        }
    }
}
