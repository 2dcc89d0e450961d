import ApusNodeCore
import ApusPrimitives

/// Starts the nodes that no fault keeps down, as a process supervisor would.
struct Supervisor: FaultSource {
    let injector: FaultInjector

    func startNodeIfAllowed(_ node: Int) {
        injector.trackNewNodes()
        guard injector.downCounts[node] == 0, !groundTruth.machines[node].isOutOfService,
            case .down = world.nodes[node].state
        else { return }
        startNode(node)
    }

    /// Returns whether the node would create a second cluster if it started now, in which case its start is postponed.
    /// This happens if the node's disk is empty, Redis has lost its data, and no member is reachable.
    ///
    /// Also returns true if the node has no view while a node of another cluster runs at a member's address, and
    /// Redis is unreachable, is a replica or may time out. The node then cannot determine which cluster to join.
    private func wouldCreateSecondCluster(ifStarting node: Int) -> Bool {
        let canReadRegistry = world.redis.map {
            $0.isUp && $0.isReachable(from: node) && $0.latency == injector.redisLatency && $0.condition != .replica
        }
        if canReadRegistry != true, !injector.damage.hasStoredView(world.nodes[node]),
            injector.foreignNodes.keys.contains(where: { $0 != node })
        {
            return true
        }
        guard plan.hasRedis, world.nodes[node].disk.files.isEmpty, groundTruth.view != nil,
            injector.injectedCounts[.redisFlush] != nil || injector.injectedCounts[.redisEmpty] != nil
                || injector.injectedCounts[.redisFlushWithNewNode] != nil
        else { return false }
        return !world.nodes.contains { other in
            other.index != node && other.isUp && !other.isPaused && other.inspect { $0.view != nil } == true
                && !world.network.isCut(from: node, to: other.index)
                && !world.network.isCut(from: other.index, to: node)
        }
    }

    func startNode(_ node: Int) {
        guard !wouldCreateSecondCluster(ifStarting: node) else {
            world.schedule(after: .seconds(1)) { [self] in startNodeIfAllowed(node) }
            return
        }
        injector.pauseCounts[node] = 0
        injector.foreignNodes.removeValue(forKey: node)?.crash(.kill)
        if !injector.damage.hasStoredView(world.nodes[node]) { correctClock(of: world.nodes[node]) }
        world.nodes[node].start()
        eventLog.record(world.now, "node \(node) starts")
        injector.injectFault(waitingFor: .started, onNode: node)
    }

    /// Moves the node's wall clock forward to the true time if the clock is behind.
    ///
    /// A node without a view derives its generation number from its wall clock. If the clock is behind, the number
    /// may be lower than before the restart, and peers reject the node until its clock catches up.
    private func correctClock(of node: SimulatedNode) {
        let wall = Int64(clamping: node.clock.microsecondsSince1970)
        let correct = VirtualClock.epoch + world.now.nanoseconds / 1000
        guard wall < correct else { return }
        groundTruth.lastClockJump = world.now
        node.clock.jumpWallClock(by: .microseconds(correct - wall))
    }

    /// Restarts nodes that exited by themselves, as a process supervisor would. Called every 500 ms.
    /// - Returns: A violation if a node exited or failed to start without a cause, or mistook a member for a foreign
    ///   node.
    func restartStoppedNodes() -> Violation? {
        injector.trackNewNodes()
        if injector.injectedCounts[.foreignNode] == nil, !plan.allowsDataLoss {
            for node in world.runningNodes {
                guard let foreignNode = node.inspect({ $0.foreignNodeNames })?.first else { continue }
                return Violation(
                    .falseForeignNode, "node \(node.index) treats \(foreignNode) as a node of another cluster",
                    at: world.now)
            }
        }
        for node in world.nodes {
            guard case .down(let downReason) = node.state, injector.downCounts[node.index] == 0,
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
                guard
                    reason == SimulatedNode.requestedLeaveReason || isOutdated
                        || groundTruth.applies(.diskError, if: injector.disks.hasSeenDiskError(node))
                else {
                    return Violation(.stoppedItself, "node \(node.index): \(reason)", at: world.now)
                }
            case .refused(let reason):
                eventLog.record(world.now, "node \(node.index) fails to start: \(reason)")
                if groundTruth.applies(.diskError, if: injector.disks.hasSeenDiskError(node)) { break }
                guard injector.damage.mayNeedOperator(node) else {
                    return Violation(.refusedToStart, "node \(node.index): \(reason)", at: world.now)
                }
                injector.damage.repairDataDirectory(of: node)
            }
            startNodeIfAllowed(node.index)
        }
        return nil
    }
}
