import ApusNodeCore
import ApusPrimitives

/// Faults that kill, pause, add, remove or replace nodes.
struct ProcessFaults: FaultSource {
    let injector: FaultInjector

    func takeNodeDown(_ node: Int, for length: Duration, fault: Fault, _ action: () -> Void) {
        injector.trackNewNodes()
        // Let the checkers inspect the nodes before this node goes down, because it may be the only node that knows
        // which ledger entries are committed.
        injector.beforeCrash()
        injector.downCounts[node] += 1
        groundTruth.recordFaultStart(onNodes: [node])
        action()
        scheduleUnlessHealed(after: length) { [self] in
            groundTruth.recordFaultEnd(onNodes: [node])
            injector.downCounts[node] -= 1
            injector.supervisor.startNodeIfAllowed(node)
        }
    }

    /// Kills all nodes but one. In one case of four, the survivor was paused before, so that its view is outdated. In
    /// two cases, it is killed or paused just before the others return, so that they cannot ask it what it has decided.
    func killAllNodes(except survivor: Int, for length: Duration, fault: Fault) {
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
    func startForeignNode(replacingNode victim: Int, for length: Duration, fault: Fault) {
        guard injector.foreignNodes[victim] == nil else { return }
        // A node that has never seen a view would mistake the foreign node for a member of its own cluster.
        guard groundTruth.view != nil, groundTruth.allNodesKnowCluster,
            world.nodes.allSatisfy(injector.damage.hasStoredView)
        else {
            return recordWeakened(fault.kind)
        }
        let wasUp = world.nodes[victim].isUp
        takeNodeDown(victim, for: length, fault: fault) { self.world.nodes[victim].crash(.kill) }
        guard wasUp else { return }
        let foreignNode = world.addForeignNode(at: victim, named: world.nodes[fault.other].name)
        injector.foreignNodes[victim] = foreignNode
        scheduleUnlessHealed(after: .milliseconds(Int64(random.drawLogUniform(in: 1...900)))) { [self] in
            if injector.foreignNodes[victim] === foreignNode { foreignNode.start() }
        }
    }

    /// Kills or pauses a node, starts a new machine with the same node name, and later brings the old node back. One of
    /// the two nodes must then exit, and the `stopped-itself` invariant is violated if the wrong one does.
    func replaceMachine(ofNode victim: Int, for length: Duration, fault: Fault) {
        injector.trackNewNodes()
        let node = world.nodes[victim]
        guard injector.disks.isSafeToDestroyDisk(ofNode: victim), groundTruth.isClusterRegistered,
            groundTruth.hasNoActiveFault,
            node.isUp,
            !node.isPaused,
            !groundTruth.machines[victim].isOutOfService, world.nodes.count < 8,
            canRunAllTaskTypes(withoutNode: victim),
            // Do not replace a node that has never been a cluster member. When that node returned, it would count as
            // newer than its replacement, and would keep the node name.
            node.inspect({ $0.view != nil }) == true
        else { return recordWeakened(fault.kind) }
        groundTruth.recordFaultStart(onNodes: [victim])
        let isOff = fault.amount.isMultiple(of: 2)
        isOff ? node.crash(.kill) : node.pause(.stopped)
        groundTruth.recordReplacement(ofNode: victim)
        let others = world.nodes.map(\.index).filter { !groundTruth.machines[$0].isOutOfService }
        let successor = world.addNode(seeds: Array(others.prefix(3)), named: node.name)
        injector.trackNewNodes()
        world.schedule(after: .milliseconds(Int64(random.drawLogUniform(in: 1...900)))) { [self] in
            injector.supervisor.startNodeIfAllowed(successor.index)
        }
        scheduleUnlessHealed(after: length) { [self] in
            groundTruth.recordFaultEnd(onNodes: [victim])
            eventLog.record(world.now, "node \(victim) returns after being replaced")
            isOff ? node.start() : node.resume()
        }
    }

    func pauseNode(_ victim: Int, _ kind: PauseKind, for length: Duration) {
        injector.trackNewNodes()
        injector.pauseCounts[victim] += 1
        groundTruth.recordFaultStart(onNodes: [victim])
        world.nodes[victim].pause(kind)
        scheduleUnlessHealed(after: length) { [self] in
            groundTruth.recordFaultEnd(onNodes: [victim])
            // Clamp the pause count at zero, because the count is reset if the node restarts during the pause.
            injector.pauseCounts[victim] = max(0, injector.pauseCounts[victim] - 1)
            guard injector.pauseCounts[victim] == 0 else { return }
            eventLog.record(world.now, "node \(victim) resumes")
            world.nodes[victim].resume()
        }
    }

    func makeNodeLeave(_ victim: Int, returnsAfter length: Duration?) {
        injector.trackNewNodes()
        guard !groundTruth.machines[victim].isReplaced else { return recordWeakened(.leave) }
        guard length != nil || plan.hasRedis || groundTruth.view != nil || canFormCluster(withoutNode: victim) else {
            recordWeakened(.leave)
            return
        }
        guard length != nil || canRunAllTaskTypes(withoutNode: victim) else {
            recordWeakened(.leave)
            return
        }
        groundTruth.machines[victim].isOutOfService = true
        world.nodes[victim].leave()
        guard let length else { return }
        scheduleUnlessHealed(after: length) { [self] in
            groundTruth.machines[victim].isOutOfService = groundTruth.machines[victim].isReplaced
            injector.supervisor.startNodeIfAllowed(victim)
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
    func canRunAllTaskTypes(withoutNode victim: Int) -> Bool {
        world.settings.nodeWithoutRareType == nil
            || world.nodes.contains { other in
                other.index != victim && other.index != world.settings.nodeWithoutRareType
                    && !groundTruth.machines[other.index].isOutOfService
            }
    }

    func addJoiningNode() {
        // As seed nodes for the new node, prefer nodes that have not left the cluster permanently.
        let others = world.nodes.map(\.index).filter { !groundTruth.machines[$0].isOutOfService }
        guard plan.hasRedis ? groundTruth.isClusterRegistered : !others.isEmpty else { return }
        let away = world.nodes.map(\.index).filter { groundTruth.machines[$0].isOutOfService }
        let node = world.addNode(seeds: Array((others + away).prefix(3)))
        injector.trackNewNodes()
        injector.supervisor.startNode(node.index)
    }

    /// Returns the delay between the start of a poison task and the crash that it causes. The delay is the same for
    /// every attempt of the task, and may be shorter or longer than the time needed to write the start to disk.
    func poisonTaskCrashDelay(of id: TaskID) -> Duration {
        var random = SeededGenerator(seed: plan.seed, for: "poison \(id)")
        return .microseconds(Int64(random.drawLogUniform(in: 1...3000)))
    }

    /// Crashes the node that is running a poison task, and restarts the node after a random delay.
    func crashNodeRunningPoisonTask(_ node: Int) {
        guard !injector.isHealed else { return }
        let fault = Fault(number: -1, kind: .crash, at: 0, length: 0, node: node, other: 0, side: 0, amount: 0)
        let length = Duration.milliseconds(Int64(random.drawLogUniform(in: 200...3000)))
        eventLog.record(world.now, "a poison task crashes node \(node)")
        takeNodeDown(node, for: length, fault: fault) { world.nodes[node].crash(.kill) }
    }
}
