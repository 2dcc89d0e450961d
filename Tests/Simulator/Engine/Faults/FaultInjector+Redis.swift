import ApusPrimitives

/// Faults that affect Redis.
extension FaultInjector {
    func injectRedisFault(_ fault: Fault, targetNode victim: Int, for duration: Duration) {
        guard let redis = world.redis else { return }
        switch fault.kind {
        case .redisFlush:
            guard groundTruth.allNodesKnowCluster else { return weakenedCounts[fault.kind, default: 0] += 1 }
            redis.flushAll()
        case .redisDown, .redisEmpty:
            redisOutages += 1
            if fault.kind == .redisEmpty { isRedisEmptied = true }
            redis.stop()
            scheduleUnlessHealed(after: duration) { [self] in
                redisOutages -= 1
                if redisOutages == 0 { startRedis() }
            }
        case .redisReplica, .redisFull:
            let condition: VirtualRedis.Condition = fault.kind == .redisReplica ? .replica : .full
            redis.condition = condition
            scheduleUnlessHealed(after: duration) { if redis.condition == condition { redis.condition = .healthy } }
        case .redisEvicting: redis.evictRandomResults()
        case .redisSlow:
            redis.latency = .milliseconds(Int64(fault.amount))
            scheduleUnlessHealed(after: duration) { [self] in redis.latency = redisLatency }
        default:
            redis.setReachable(false, from: victim)
            scheduleUnlessHealed(after: duration) { redis.setReachable(true, from: victim) }
        }
    }

    func startRedis() {
        let isEmpty = isRedisEmptied && groundTruth.allNodesKnowCluster
        if isRedisEmptied, !isEmpty { weakenedCounts[.redisEmpty, default: 0] += 1 }
        world.redis?.start(empty: isEmpty)
        isRedisEmptied = false
    }

    /// Flushes Redis and starts a new node at the same moment. Skipped unless the cluster is free of faults, because
    /// the running nodes must notice the flush before the new node can create a second cluster.
    func flushRedisAndAddNode() {
        trackNewNodes()
        guard let redis = world.redis, redis.isUp, redis.condition == .healthy, redis.latency == redisLatency,
            redisOutages == 0,
            groundTruth.view != nil, groundTruth.isClusterRegistered, groundTruth.hasNoActiveFault,
            groundTruth.allNodesKnowCluster,
            world.nodes.count < 8, !world.runningNodes.isEmpty,
            world.runningNodes.allSatisfy({ redis.isReachable(from: $0.index) })
        else { return weakenedCounts[.redisFlushWithNewNode, default: 0] += 1 }
        quietUntil = world.now + .seconds(4)
        redis.flushAll()
        let node = world.addNode(seeds: [])
        trackNewNodes()
        node.start()
        eventLog.record(world.now, "node \(node.index) starts")
    }
}
