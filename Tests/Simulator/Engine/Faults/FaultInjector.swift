import ApusPrimitives

/// Carries out the faults of a plan, and heals what they did.
///
/// What lasts is counted, not switched: a node that two faults hold down comes back when both are over, a path is whole when
/// no fault cuts it. Nothing that would destroy the last good copy of a ledger, or the majority of the voters, is done
/// unless the plan says `beyond`.
///
/// `@unchecked`: only touched by the world's thread.
final class FaultInjector: @unchecked Sendable {
    let world: World
    let groundTruth: GroundTruth
    let plan: SimulationPlan
    let eventLog: EventLog
    var random: SeededGenerator
    private(set) var isHealed = false
    /// Faults that have struck, and those that had to be left out or made milder, by kind.
    private(set) var injectedCounts: [FaultKind: Int] = [:]
    var weakenedCounts: [FaultKind: Int] = [:]
    private var armed: [Fault] = []
    /// How many faults hold a node down, or stopped.
    private var downCounts: [Int]
    private var pauseCounts: [Int]
    private var networkFaults: NetworkFaults
    let diskSettings: DiskSettings
    let redisLatency: Duration
    /// By the machine that they use.
    private var foreignNodes: [Int: SimulatedNode] = [:]
    var redisOutages = 0
    var isRedisEmptied = false
    /// No fault begins before that.
    var quietUntil = Instant.zero
    /// Everything is looked at before a process ends.
    var beforeCrash: () -> Void = {}
    /// Who can reach whom is about to change.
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

    /// Whether a handler of this task takes its node down.
    var killsPoisoned: Bool { !isHealed }

    func scheduleFaults() {
        for fault in plan.faults {
            world.after(.milliseconds(Int64(fault.at))) { [self] in
                guard !isHealed else { return }
                if fault.trigger == .none {
                    inject(fault, fault.node)
                } else {
                    armed.append(fault)
                    watchViewInstalls()
                }
            }
        }
    }

    // MARK: Triggers

    func handleTrigger(_ trigger: Fault.Trigger, at node: Int) {
        guard let index = armed.firstIndex(where: { $0.trigger == trigger }), !isHealed else { return }
        let fault = armed.remove(at: index)
        watchViewInstalls()
        world.after(.microseconds(Int64(fault.delay))) { [self] in
            if !isHealed { inject(fault, fault.targetsFixedNode ? fault.node : node) }
        }
    }

    /// Only as long as a fault waits for a view: it costs a look after every event.
    private func watchViewInstalls() {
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
                if number > seen[node.index] { handleTrigger(.installed, at: node.index) }
            }
        }
    }

    // MARK: Striking

    private func inject(_ fault: Fault, _ victim: Int) {
        guard world.now >= quietUntil else { return weakenedCounts[fault.kind, default: 0] += 1 }
        let node = world.nodes[victim]
        let length = Duration.milliseconds(Int64(fault.length))
        // What was reached until now counts.
        beforeConnectivityChange()
        // What is true now decides how far a fault may go.
        if fault.kind.damagesDisks { beforeCrash() }
        injectedCounts[fault.kind, default: 0] += 1
        eventLog.record(world.now, "fault \(fault.description)" + (fault.trigger == .none ? "" : " (node \(victim))"))
        switch fault.kind {
        case .crash: takeDown(victim, for: length, fault) { node.crash(.kill) }
        case .powerLoss: takeDown(victim, for: length, fault) { self.cutPower(victim, fault) }
        case .tornTail:
            takeDown(victim, for: length, fault) { self.cutPower(victim, fault) }
        case .killAll, .blackout:
            for other in world.nodes.indices {
                let own = length * Int.random(in: 20...100, using: &random) / 100
                takeDown(other, for: own, fault) {
                    if fault.kind == .killAll {
                        self.world.nodes[other].crash(.kill)
                    } else {
                        self.cutPower(other, fault)
                    }
                }
            }
        case .rollingRestart:
            let count = world.nodes.count
            for step in 0..<count {
                scheduleUnlessHealed(after: length * step / count) { [self] in
                    let other = (victim + step) % count
                    takeDown(other, for: length / (2 * count), fault) { self.world.nodes[other].crash(.kill) }
                }
            }
        case .pause, .sleep: pause(victim, fault.kind == .pause ? .stopped : .asleep, for: length)
        case .leave: leave(victim, returnsAfter: fault.amount.isMultiple(of: 2) ? length : nil)
        case .join: addJoiningNode()
        case .machineReplacement: replaceMachine(victim, for: length, fault)
        case .redisFlushWithNewNode: flushRedisAndAddNode()
        case .diskLoss: loseDisk(victim, for: length, fault)
        case .bitFlip: flipBit(victim, for: length, fault)
        case .bitRot: corruptResultFile(victim)
        case .slowDisk, .fullDisk, .diskError: injectDiskFault(victim, for: length, fault)
        case .split, .isolate, .oneWay, .cutLink, .flapping, .dropping, .delaying, .duplicating, .reordering, .reset,
            .refusing:
            injectNetworkFault(fault, victim, for: length)
        case .foreignNode: startForeignNode(victim, for: length, fault)
        case .intruder: world.nodes[fault.other].sendUnauthorizedLeave(to: node)
        case .isolateThenRestartOthers: isolateThenRestartOthers(fault, victim, after: length)
        case .clockJump: node.clock.jumpWallClock(by: .seconds(Int64(fault.amount - 10_000)))
        case .clockDrift:
            let before = node.clock.drift
            node.clock.setDrift(Int64(fault.amount - 10_000))
            scheduleUnlessHealed(after: length) { node.clock.setDrift(before) }
        case .redisDown, .redisEmpty, .redisSlow, .redisFlush, .redisCut, .redisReplica, .redisFull, .redisEvicting:
            injectRedisFault(fault, victim, for: length)
        }
    }

    /// Unless all is healed by then.
    func scheduleUnlessHealed(after delay: Duration, _ action: @escaping @Sendable () -> Void) {
        world.after(delay) { [self] in if !isHealed { action() } }
    }

    // MARK: Processes

    func takeDown(_ node: Int, for length: Duration, _ fault: Fault, _ action: () -> Void) {
        trackNewNodes()
        // What it knew to be committed is known to nobody else, perhaps.
        beforeCrash()
        downCounts[node] += 1
        groundTruth.recordFaultStart([node])
        action()
        scheduleUnlessHealed(after: length) { [self] in
            groundTruth.recordFaultEnd([node])
            downCounts[node] -= 1
            startIfAllowed(node)
        }
    }

    /// Somebody else's node uses the address of one that is down, under the name of any.
    private func startForeignNode(_ victim: Int, for length: Duration, _ fault: Fault) {
        guard foreignNodes[victim] == nil else { return }
        // A node that is in no cluster yet, and knows of none, would take it for one of its own.
        guard groundTruth.view != nil, groundTruth.allNodesKnowCluster else {
            return weakenedCounts[fault.kind, default: 0] += 1
        }
        let wasUp = world.nodes[victim].isUp
        takeDown(victim, for: length, fault) { self.world.nodes[victim].crash(.kill) }
        guard wasUp else { return }
        let foreignNode = world.addForeignNode(at: victim, named: world.nodes[fault.other].name)
        foreignNodes[victim] = foreignNode
        scheduleUnlessHealed(after: .milliseconds(Int64(random.logUniform(1...900)))) { [self] in
            if foreignNodes[victim] === foreignNode { foreignNode.start() }
        }
    }

    private func startIfAllowed(_ node: Int) {
        trackNewNodes()
        guard downCounts[node] == 0, !groundTruth.machines[node].isOutOfService, case .down = world.nodes[node].state
        else { return }
        start(node)
    }

    /// Its place is taken by another machine, with its name; then it comes back. `stopped-itself` tells if the other one has to go.
    private func replaceMachine(_ victim: Int, for length: Duration, _ fault: Fault) {
        trackNewNodes()
        let node = world.nodes[victim]
        guard mayDestroyDisk(victim), groundTruth.isClusterRegistered, groundTruth.hasNoActiveFault, node.isUp,
            !node.isPaused,
            !groundTruth.machines[victim].isOutOfService, world.nodes.count < 8, areAllTypesServed(without: victim),
            // One that has never been a member comes back as a later start, and the name is its own.
            node.inspect({ $0.view != nil }) == true
        else { return weakenedCounts[fault.kind, default: 0] += 1 }
        groundTruth.recordFaultStart([victim])
        let isOff = fault.amount.isMultiple(of: 2)
        isOff ? node.crash(.kill) : node.pause(.stopped)
        groundTruth.recordReplacement(of: victim)
        let others = world.nodes.map(\.index).filter { !groundTruth.machines[$0].isOutOfService }
        let successor = world.addNode(seeds: Array(others.prefix(3)), named: node.name)
        trackNewNodes()
        world.after(.milliseconds(Int64(random.logUniform(1...900)))) { [self] in startIfAllowed(successor.index) }
        scheduleUnlessHealed(after: length) { [self] in
            groundTruth.recordFaultEnd([victim])
            eventLog.record(world.now, "node \(victim) is back, and finds its place taken")
            isOff ? node.start() : node.resume()
        }
    }

    /// With an empty disk, a Redis that was emptied, and nobody to talk to it could only begin a cluster of its own: the
    /// operator waits for somebody who knows better.
    ///
    /// Nor does he start one without a registry that answers while somebody else's node is where it would look for its own cluster.
    private func wouldFoundSecondCluster(_ node: Int) -> Bool {
        let isNamed = world.redis.map { $0.isUp && $0.isReachable(from: node) } ?? false
        if !isNamed, world.nodes[node].disk.files.isEmpty, foreignNodes.keys.contains(where: { $0 != node }) {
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

    private func start(_ node: Int) {
        guard !wouldFoundSecondCluster(node) else {
            world.after(.seconds(1)) { [self] in startIfAllowed(node) }
            return
        }
        pauseCounts[node] = 0
        foreignNodes.removeValue(forKey: node)?.crash(.kill)
        if world.nodes[node].disk.files.isEmpty { correctClock(of: world.nodes[node]) }
        world.nodes[node].start()
        eventLog.record(world.now, "node \(node) starts")
        handleTrigger(.started, at: node)
    }

    /// Without its disk a node knows its last generation only by its clock: one that was set back would have it come back as an
    /// earlier start of itself, which the others refuse until the time has passed.
    private func correctClock(of node: SimulatedNode) {
        let wall = Int64(clamping: node.clock.microsecondsSince1970)
        let correct = VirtualClock.epoch + world.now.nanoseconds / 1000
        if wall < correct { node.clock.jumpWallClock(by: .microseconds(correct - wall)) }
    }

    private func pause(_ victim: Int, _ kind: PauseKind, for length: Duration) {
        trackNewNodes()
        pauseCounts[victim] += 1
        groundTruth.recordFaultStart([victim])
        world.nodes[victim].pause(kind)
        scheduleUnlessHealed(after: length) { [self] in
            groundTruth.recordFaultEnd([victim])
            // A process that was started in the meantime was never stopped.
            pauseCounts[victim] = max(0, pauseCounts[victim] - 1)
            guard pauseCounts[victim] == 0 else { return }
            eventLog.record(world.now, "node \(victim) goes on")
            world.nodes[victim].resume()
        }
    }

    private func leave(_ victim: Int, returnsAfter length: Duration?) {
        trackNewNodes()
        guard !groundTruth.machines[victim].isReplaced else { return weakenedCounts[.leave, default: 0] += 1 }
        guard length != nil || plan.hasRedis || groundTruth.view != nil || canFoundCluster(without: victim) else {
            weakenedCounts[.leave, default: 0] += 1
            return
        }
        guard length != nil || areAllTypesServed(without: victim) else {
            weakenedCounts[.leave, default: 0] += 1
            return
        }
        groundTruth.machines[victim].isOutOfService = true
        world.nodes[victim].leave()
        guard let length else { return }
        scheduleUnlessHealed(after: length) { [self] in
            groundTruth.machines[victim].isOutOfService = groundTruth.machines[victim].isReplaced
            startIfAllowed(victim)
        }
    }

    /// Without a registry the first seed founds the cluster, once most of the seeds are there.
    private func canFoundCluster(without victim: Int) -> Bool {
        let seeds = 0..<min(3, plan.nodes)
        let left = seeds.filter { $0 != victim && !groundTruth.machines[$0].isOutOfService }
        return left.contains(0) && left.count > seeds.count / 2
    }

    /// Whether somebody is left who serves all types.
    private func areAllTypesServed(without victim: Int) -> Bool {
        world.settings.nodeWithoutRareType == nil
            || world.nodes.contains { other in
                other.index != victim && other.index != world.settings.nodeWithoutRareType
                    && !groundTruth.machines[other.index].isOutOfService
            }
    }

    private func addJoiningNode() {
        // Who has left for good is of no use to it, as long as there are others.
        let others = world.nodes.map(\.index).filter { !groundTruth.machines[$0].isOutOfService }
        guard plan.hasRedis ? groundTruth.isClusterRegistered : !others.isEmpty else { return }
        let away = world.nodes.map(\.index).filter { groundTruth.machines[$0].isOutOfService }
        let node = world.addNode(seeds: Array((others + away).prefix(3)))
        trackNewNodes()
        start(node.index)
    }

    func trackNewNodes() {
        groundTruth.trackNewNodes()
        while downCounts.count < world.nodes.count {
            downCounts.append(0)
            pauseCounts.append(0)
        }
        networkFaults.setNodeCount(world.nodes.count)
    }

    /// Before or after its start is on any disk; each time the same.
    func poisonDelay(of id: TaskID) -> Duration {
        var random = SeededGenerator(seed: plan.seed, for: "poison \(id)")
        return .microseconds(Int64(random.logUniform(1...3000)))
    }

    /// A handler that takes its process down.
    func crashByPoisonTask(_ node: Int) {
        guard !isHealed else { return }
        let fault = Fault(number: -1, kind: .crash, at: 0, length: 0, node: node, other: 0, side: 0, amount: 0)
        let length = Duration.milliseconds(Int64(random.logUniform(200...3000)))
        eventLog.record(world.now, "poison takes node \(node) down")
        takeDown(node, for: length, fault) { world.nodes[node].crash(.kill) }
    }

    /// Starts again what has ended by itself. Every half a second.
    /// - Returns: a violation if it had no reason to end.
    func restartStoppedNodes() -> Violation? {
        trackNewNodes()
        if injectedCounts[.foreignNode] == nil, !plan.allowsDataLoss {
            for node in world.runningNodes {
                guard let foreignNode = node.inspect({ $0.foreignNodeNames })?.first else { continue }
                return Violation(
                    .falseForeignNode, "node \(node.index) takes \(foreignNode) for one of another cluster",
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
                if reason.contains("was replaced"), groundTruth.transferName(of: node.index) { continue }
                if reason != SimulatedNode.requestedLeaveReason, !groundTruth.mayExitOnDiskFault(node.index) {
                    return Violation(.stoppedItself, "node \(node.index): \(reason)", at: world.now)
                }
            case .refused(let reason):
                eventLog.record(world.now, "node \(node.index) refuses to start: \(reason)")
                if groundTruth.machines[node.index].hasCorruptJournal {
                    repairJournal(node)
                } else if !groundTruth.mayExitOnDiskFault(node.index) {
                    return Violation(.refusedToStart, "node \(node.index): \(reason)", at: world.now)
                }
            }
            startIfAllowed(node.index)
        }
        return nil
    }

    // MARK: Network

    private func injectNetworkFault(_ fault: Fault, _ victim: Int, for length: Duration) {
        trackNewNodes()
        if fault.kind == .reset {
            groundTruth.recordFaultStart([victim, fault.other])
            groundTruth.recordFaultEnd([victim, fault.other])
            return world.network.resetConnections(between: victim, and: fault.other)
        }
        let effect = NetworkFaults.Effect(fault, victim: victim, nodes: world.nodes.count)
        groundTruth.recordFaultStart(effect.nodes)
        if fault.kind == .refusing {
            groundTruth.firewallRejectsUntil = max(groundTruth.firewallRejectsUntil ?? .zero, world.now + length)
        }
        let number = networkFaults.add(effect)
        if fault.kind == .flapping { scheduleFlapping(number, until: world.now + length) }
        let touched = effect.nodes
        scheduleUnlessHealed(after: length) { [self] in
            networkFaults.remove(number)
            groundTruth.recordFaultEnd(touched)
        }
    }

    /// Whom it reaches first may know less of what has happened since than he did before.
    private func isolateThenRestartOthers(_ fault: Fault, _ victim: Int, after length: Duration) {
        injectNetworkFault(fault, victim, for: length)
        let last = Duration.milliseconds(Int64(min(fault.length, random.logUniform(100...2000))))
        for other in world.nodes.indices where other != victim && fault.restartedNodes?.contains(other) ?? true {
            let late = Duration.milliseconds(Int64(random.logUniform(1...300) - 1))
            scheduleUnlessHealed(after: length - last) { [self] in
                takeDown(other, for: last + late, fault) { world.nodes[other].crash(.kill) }
            }
        }
    }

    private func scheduleFlapping(_ number: Int, until end: Instant) {
        scheduleUnlessHealed(after: .milliseconds(Int64(random.logUniform(100...3000)))) { [self] in
            guard world.now < end else { return }
            networkFaults.toggle(number)
            scheduleFlapping(number, until: end)
        }
    }

    // MARK: Healing

    /// Every link is whole, every disk works, every process runs, except those that have left for good.
    func healAll() {
        trackNewNodes()
        isHealed = true
        armed = []
        world.afterEvent = nil
        eventLog.record(world.now, "all is healed")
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
        for node in world.nodes {
            let index = node.index
            let machine = groundTruth.machines[index]
            if machine.activeFaults > 0 {
                groundTruth.recordFaultEnd(Array(repeating: index, count: machine.activeFaults))
            }
            if machine.activeDiskFaults > 0 { groundTruth.machines[index].lastDiskFaultEnd = world.now }
            groundTruth.machines[index].activeDiskFaults = 0
            node.disk.settings = diskSettings
            node.disk.cancelPendingFailure()
            downCounts[index] = 0
            if node.isPaused { node.resume() }
            // A node that has left and is still needed comes back: its operator would see to that.
            let isCountedOn = groundTruth.view.map { view in
                (view.ledgers.flatMap(\.replicas) + view.voters).contains { $0.name == node.name }
            }
            if machine.isReplaced { continue }
            if isCountedOn == true || !areAllTypesServed(without: index) {
                groundTruth.machines[index].isOutOfService = false
            }
            startIfAllowed(index)
        }
    }
}
