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
    let stage: Stage
    let plan: SimulationPlan
    let chronicle: Chronicle
    var random: SeededGenerator
    private(set) var isHealed = false
    /// Faults that have struck, and those that had to be left out or made milder, by kind.
    private(set) var struck: [FaultKind: Int] = [:]
    var spared: [FaultKind: Int] = [:]
    private var armed: [Fault] = []
    /// How many faults hold a node down, or stopped.
    private var down: [Int]
    private var stopped: [Int]
    private var weather: NetworkWeather
    let diskSettings: DiskSettings
    let redisLatency: Duration
    /// By the machine that they use.
    private var strangers: [Int: SimulatedNode] = [:]
    var redisHolds = 0
    var isRedisEmptied = false
    /// No fault begins before that.
    var quietUntil = Instant.zero
    /// Everything is looked at before a process ends.
    var beforeCrash: () -> Void = {}
    /// Who can reach whom is about to change.
    var beforeChange: () -> Void = {} {
        didSet { weather.beforeChange = beforeChange }
    }

    init(_ plan: SimulationPlan, stage: Stage, chronicle: Chronicle) {
        self.plan = plan
        self.stage = stage
        self.chronicle = chronicle
        world = stage.world
        random = SeededGenerator(seed: plan.seed, for: "what faults draw")
        down = Array(repeating: 0, count: world.nodes.count)
        stopped = down
        weather = NetworkWeather(world.network, base: world.settings.network.path, nodes: world.nodes.count)
        diskSettings = world.settings.disk
        redisLatency = world.redis?.latency ?? .zero
    }

    /// Whether a handler of this task takes its node down.
    var killsPoisoned: Bool { !isHealed }

    func begin() {
        for fault in plan.faults {
            world.after(.milliseconds(Int64(fault.at))) { [self] in
                guard !isHealed else { return }
                if fault.trigger == .none {
                    strike(fault, fault.node)
                } else {
                    armed.append(fault)
                    watchForInstalls()
                }
            }
        }
    }

    // MARK: Triggers

    func happened(_ trigger: Fault.Trigger, at node: Int) {
        guard let index = armed.firstIndex(where: { $0.trigger == trigger }), !isHealed else { return }
        let fault = armed.remove(at: index)
        watchForInstalls()
        world.after(.microseconds(Int64(fault.delay))) { [self] in
            if !isHealed { strike(fault, fault.isAimed ? fault.node : node) }
        }
    }

    /// Only as long as a fault waits for a view: it costs a look after every event.
    private func watchForInstalls() {
        guard armed.contains(where: { $0.trigger == .installed }) else {
            world.afterEvent = nil
            return
        }
        guard world.afterEvent == nil else { return }
        var seen = world.nodes.map { $0.look { $0.view?.number ?? 0 } ?? 0 }
        world.afterEvent = { [self] in
            for node in world.nodes where node.index < seen.count {
                let number = node.look { $0.view?.number ?? 0 } ?? 0
                defer { seen[node.index] = max(number, seen[node.index]) }
                if number > seen[node.index] { happened(.installed, at: node.index) }
            }
        }
    }

    // MARK: Striking

    private func strike(_ fault: Fault, _ victim: Int) {
        guard world.now >= quietUntil else { return spared[fault.kind, default: 0] += 1 }
        let node = world.nodes[victim]
        let length = Duration.milliseconds(Int64(fault.length))
        // What was reached until now counts.
        beforeChange()
        // What is true now decides how far a fault may go.
        if fault.kind.harmsDisks { beforeCrash() }
        struck[fault.kind, default: 0] += 1
        chronicle.note(world.now, "fault \(fault.description)" + (fault.trigger == .none ? "" : " (node \(victim))"))
        switch fault.kind {
        case .crash: takeDown(victim, for: length, fault) { node.crash(.kill) }
        case .powerLoss: takeDown(victim, for: length, fault) { self.cutPower(victim, fault) }
        case .tornTail:
            takeDown(victim, for: length, fault) { self.cutPower(victim, fault) }
        case .massacre, .blackout:
            for other in world.nodes.indices {
                let own = length * Int.random(in: 20...100, using: &random) / 100
                takeDown(other, for: own, fault) {
                    if fault.kind == .massacre {
                        self.world.nodes[other].crash(.kill)
                    } else {
                        self.cutPower(other, fault)
                    }
                }
            }
        case .rolling:
            let count = world.nodes.count
            for step in 0..<count {
                after(length * step / count) { [self] in
                    let other = (victim + step) % count
                    takeDown(other, for: length / (2 * count), fault) { self.world.nodes[other].crash(.kill) }
                }
            }
        case .pause, .sleep: pause(victim, fault.kind == .pause ? .stopped : .asleep, for: length)
        case .leave: leave(victim, returnsAfter: fault.amount.isMultiple(of: 2) ? length : nil)
        case .join: join()
        case .succession: succeed(victim, for: length, fault)
        case .redisForgets: forget()
        case .diskLoss: loseDisk(victim, for: length, fault)
        case .bitFlip: flipBit(victim, for: length, fault)
        case .rot: rot(victim)
        case .slowDisk, .fullDisk, .diskError: troubleDisk(victim, for: length, fault)
        case .split, .isolate, .oneWay, .cutLink, .flapping, .dropping, .delaying, .duplicating, .reordering, .reset,
            .refusing:
            disturb(fault, victim, for: length)
        case .stranger: replace(victim, for: length, fault)
        case .intruder: world.nodes[fault.other].intrude(on: node)
        case .comeback: comeBack(fault, victim, after: length)
        case .clockJump: node.clock.jumpWall(by: .seconds(Int64(fault.amount - 10_000)))
        case .clockDrift:
            let before = node.clock.drift
            node.clock.setDrift(Int64(fault.amount - 10_000))
            after(length) { node.clock.setDrift(before) }
        case .redisDown, .redisEmpty, .redisSlow, .redisFlush, .redisCut, .redisReplica, .redisFull, .redisEvicting:
            troubleRedis(fault, victim, for: length)
        }
    }

    /// Unless all is healed by then.
    func after(_ delay: Duration, _ action: @escaping @Sendable () -> Void) {
        world.after(delay) { [self] in if !isHealed { action() } }
    }

    // MARK: Processes

    func takeDown(_ node: Int, for length: Duration, _ fault: Fault, _ action: () -> Void) {
        grow()
        // What it knew to be committed is known to nobody else, perhaps.
        beforeCrash()
        down[node] += 1
        stage.troubleBegins([node])
        action()
        after(length) { [self] in
            stage.troubleEnds([node])
            down[node] -= 1
            startIfMay(node)
        }
    }

    /// Somebody else's node uses the address of one that is down, under the name of any.
    private func replace(_ victim: Int, for length: Duration, _ fault: Fault) {
        guard strangers[victim] == nil else { return }
        // A node that is in no cluster yet, and knows of none, would take it for one of its own.
        guard stage.view != nil, stage.everybodyKnowsOfTheCluster else {
            return spared[fault.kind, default: 0] += 1
        }
        let wasUp = world.nodes[victim].isUp
        takeDown(victim, for: length, fault) { self.world.nodes[victim].crash(.kill) }
        guard wasUp else { return }
        let stranger = world.addStranger(at: victim, named: world.nodes[fault.other].name)
        strangers[victim] = stranger
        after(.milliseconds(Int64(random.logarithmic(1...900)))) { [self] in
            if strangers[victim] === stranger { stranger.start() }
        }
    }

    private func startIfMay(_ node: Int) {
        grow()
        guard down[node] == 0, !stage.machines[node].isAway, case .down = world.nodes[node].life else { return }
        start(node)
    }

    /// Its place is taken by another machine, with its name; then it comes back. `stopped-itself` tells if the other one has to go.
    private func succeed(_ victim: Int, for length: Duration, _ fault: Fault) {
        grow()
        let node = world.nodes[victim]
        guard mayDestroy(victim), stage.isClusterRegistered, stage.isCalm, node.isUp, !node.isPaused,
            !stage.machines[victim].isAway, world.nodes.count < 8, areAllTypesServed(without: victim),
            // One that has never been a member comes back as a later start, and the name is its own.
            node.look({ $0.view != nil }) == true
        else { return spared[fault.kind, default: 0] += 1 }
        stage.troubleBegins([victim])
        let isOff = fault.amount.isMultiple(of: 2)
        isOff ? node.crash(.kill) : node.pause(.stopped)
        stage.losesName(victim)
        let others = world.nodes.map(\.index).filter { !stage.machines[$0].isAway }
        let successor = world.addNode(seeds: Array(others.prefix(3)), named: node.name)
        grow()
        world.after(.milliseconds(Int64(random.logarithmic(1...900)))) { [self] in startIfMay(successor.index) }
        after(length) { [self] in
            stage.troubleEnds([victim])
            chronicle.note(world.now, "node \(victim) is back, and finds its place taken")
            isOff ? node.start() : node.resume()
        }
    }

    /// With an empty disk, a Redis that was emptied, and nobody to talk to it could only begin a cluster of its own: the
    /// operator waits for somebody who knows better.
    ///
    /// Nor does he start one without a registry that answers while somebody else's node is where it would look for its own cluster.
    private func isStranded(_ node: Int) -> Bool {
        let isNamed = world.redis.map { $0.isUp && $0.isReachable(from: node) } ?? false
        if !isNamed, world.nodes[node].disk.files.isEmpty, strangers.keys.contains(where: { $0 != node }) {
            return true
        }
        guard plan.hasRedis, world.nodes[node].disk.files.isEmpty, stage.view != nil,
            struck[.redisFlush] != nil || struck[.redisEmpty] != nil || struck[.redisForgets] != nil
        else { return false }
        return !world.nodes.contains { other in
            other.index != node && other.isUp && !other.isPaused && other.look { $0.view != nil } == true
                && !world.network.isCut(from: node, to: other.index)
                && !world.network.isCut(from: other.index, to: node)
        }
    }

    private func start(_ node: Int) {
        guard !isStranded(node) else {
            world.after(.seconds(1)) { [self] in startIfMay(node) }
            return
        }
        stopped[node] = 0
        strangers.removeValue(forKey: node)?.crash(.kill)
        if world.nodes[node].disk.files.isEmpty { setClock(of: world.nodes[node]) }
        world.nodes[node].start()
        chronicle.note(world.now, "node \(node) starts")
        happened(.started, at: node)
    }

    /// Without its disk a node knows its last generation only by its clock: one that was set back would have it come back as an
    /// earlier start of itself, which the others refuse until the time has passed.
    private func setClock(of node: SimulatedNode) {
        let wall = Int64(clamping: node.clock.microsecondsSince1970)
        let right = VirtualClock.epoch + world.now.nanoseconds / 1000
        if wall < right { node.clock.jumpWall(by: .microseconds(right - wall)) }
    }

    private func pause(_ victim: Int, _ kind: PauseKind, for length: Duration) {
        grow()
        stopped[victim] += 1
        stage.troubleBegins([victim])
        world.nodes[victim].pause(kind)
        after(length) { [self] in
            stage.troubleEnds([victim])
            // A process that was started in the meantime was never stopped.
            stopped[victim] = max(0, stopped[victim] - 1)
            guard stopped[victim] == 0 else { return }
            chronicle.note(world.now, "node \(victim) goes on")
            world.nodes[victim].resume()
        }
    }

    private func leave(_ victim: Int, returnsAfter length: Duration?) {
        grow()
        guard !stage.machines[victim].isSucceeded else { return spared[.leave, default: 0] += 1 }
        guard length != nil || plan.hasRedis || stage.view != nil || canBegin(without: victim) else {
            spared[.leave, default: 0] += 1
            return
        }
        guard length != nil || areAllTypesServed(without: victim) else {
            spared[.leave, default: 0] += 1
            return
        }
        stage.machines[victim].isAway = true
        world.nodes[victim].leave()
        guard let length else { return }
        after(length) { [self] in
            stage.machines[victim].isAway = stage.machines[victim].isSucceeded
            startIfMay(victim)
        }
    }

    /// Without a registry the first seed founds the cluster, once most of the seeds are there.
    private func canBegin(without victim: Int) -> Bool {
        let seeds = 0..<min(3, plan.nodes)
        let left = seeds.filter { $0 != victim && !stage.machines[$0].isAway }
        return left.contains(0) && left.count > seeds.count / 2
    }

    /// Whether somebody is left who serves all types.
    private func areAllTypesServed(without victim: Int) -> Bool {
        world.settings.lacking == nil
            || world.nodes.contains { other in
                other.index != victim && other.index != world.settings.lacking && !stage.machines[other.index].isAway
            }
    }

    private func join() {
        // Who has left for good is of no use to it, as long as there are others.
        let others = world.nodes.map(\.index).filter { !stage.machines[$0].isAway }
        guard plan.hasRedis ? stage.isClusterRegistered : !others.isEmpty else { return }
        let away = world.nodes.map(\.index).filter { stage.machines[$0].isAway }
        let node = world.addNode(seeds: Array((others + away).prefix(3)))
        grow()
        start(node.index)
    }

    func grow() {
        stage.adopt()
        while down.count < world.nodes.count {
            down.append(0)
            stopped.append(0)
        }
        weather.grow(to: world.nodes.count)
    }

    /// Before or after its start is on any disk; each time the same.
    func poisonDelay(of id: TaskID) -> Duration {
        var random = SeededGenerator(seed: plan.seed, for: "poison \(id)")
        return .microseconds(Int64(random.logarithmic(1...3000)))
    }

    /// A handler that takes its process down.
    func poisoned(_ node: Int) {
        guard !isHealed else { return }
        let fault = Fault(number: -1, kind: .crash, at: 0, length: 0, node: node, other: 0, side: 0, amount: 0)
        let length = Duration.milliseconds(Int64(random.logarithmic(200...3000)))
        chronicle.note(world.now, "poison takes node \(node) down")
        takeDown(node, for: length, fault) { world.nodes[node].crash(.kill) }
    }

    /// Starts again what has ended by itself. Every half a second.
    /// - Returns: a violation if it had no reason to end.
    func supervise() -> Violation? {
        grow()
        if struck[.stranger] == nil, !plan.isBeyond {
            for node in world.running {
                guard let stranger = node.look({ $0.strangersKnown })?.first else { continue }
                return Violation(
                    .falseStranger, "node \(node.index) takes \(stranger) for one of another cluster", at: world.now)
            }
        }
        for node in world.nodes {
            guard case .down(let downfall) = node.life, down[node.index] == 0, !stage.machines[node.index].isAway,
                !stage.machines[node.index].isSucceeded
            else { continue }
            switch downfall {
            case .neverStarted, .crashed:
                break
            case .ended(let reason):
                if reason.contains("was replaced"), stage.passName(of: node.index) { continue }
                if reason != SimulatedNode.toldToLeave, !stage.mayStop(node.index) {
                    return Violation(.stoppedItself, "node \(node.index): \(reason)", at: world.now)
                }
            case .refused(let reason):
                chronicle.note(world.now, "node \(node.index) refuses to start: \(reason)")
                if stage.machines[node.index].isFlipped {
                    repair(node)
                } else if !stage.mayStop(node.index) {
                    return Violation(.refusedToStart, "node \(node.index): \(reason)", at: world.now)
                }
            }
            startIfMay(node.index)
        }
        return nil
    }

    // MARK: Network

    private func disturb(_ fault: Fault, _ victim: Int, for length: Duration) {
        grow()
        if fault.kind == .reset {
            stage.troubleBegins([victim, fault.other])
            stage.troubleEnds([victim, fault.other])
            return world.network.resetConnections(between: victim, and: fault.other)
        }
        let effect = NetworkWeather.Effect(fault, victim: victim, nodes: world.nodes.count)
        stage.troubleBegins(effect.nodes)
        if fault.kind == .refusing { stage.refusedUntil = max(stage.refusedUntil ?? .zero, world.now + length) }
        let number = weather.add(effect)
        if fault.kind == .flapping { flap(number, until: world.now + length) }
        let touched = effect.nodes
        after(length) { [self] in
            weather.remove(number)
            stage.troubleEnds(touched)
        }
    }

    /// Whom it reaches first may know less of what has happened since than he did before.
    private func comeBack(_ fault: Fault, _ victim: Int, after length: Duration) {
        disturb(fault, victim, for: length)
        let last = Duration.milliseconds(Int64(min(fault.length, random.logarithmic(100...2000))))
        for other in world.nodes.indices where other != victim && fault.restarted?.contains(other) ?? true {
            let late = Duration.milliseconds(Int64(random.logarithmic(1...300) - 1))
            after(length - last) { [self] in
                takeDown(other, for: last + late, fault) { world.nodes[other].crash(.kill) }
            }
        }
    }

    private func flap(_ number: Int, until end: Instant) {
        after(.milliseconds(Int64(random.logarithmic(100...3000)))) { [self] in
            guard world.now < end else { return }
            weather.toggle(number)
            flap(number, until: end)
        }
    }

    // MARK: Healing

    /// Every link is whole, every disk works, every process runs, except those that have left for good.
    func heal() {
        grow()
        isHealed = true
        armed = []
        world.afterEvent = nil
        chronicle.note(world.now, "all is healed")
        weather.clear()
        var clean = world.settings.network.path
        clean.loss = 0
        world.network.setAllPaths(clean)
        world.network.healAll()
        if let redis = world.redis {
            if !redis.isUp { startRedis() }
            redis.latency = redisLatency
            redis.condition = .fine
            for node in world.nodes.indices { redis.setReachable(true, from: node) }
        }
        for node in world.nodes {
            let index = node.index
            let machine = stage.machines[index]
            if machine.troubles > 0 { stage.troubleEnds(Array(repeating: index, count: machine.troubles)) }
            if machine.diskTroubles > 0 { stage.machines[index].lastDiskTrouble = world.now }
            stage.machines[index].diskTroubles = 0
            node.disk.settings = diskSettings
            node.disk.failNoMore()
            down[index] = 0
            if node.isPaused { node.resume() }
            // A node that has left and is still needed comes back: its operator would see to that.
            let isCountedOn = stage.view.map { view in
                (view.ledgers.flatMap(\.replicas) + view.voters).contains { $0.name == node.name }
            }
            if machine.isSucceeded { continue }
            if isCountedOn == true || !areAllTypesServed(without: index) { stage.machines[index].isAway = false }
            startIfMay(index)
        }
    }
}
