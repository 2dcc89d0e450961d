import ApusPrimitives

/// Faults that affect Redis.
struct RedisFaults: FaultSource {
    let injector: FaultInjector

    func injectRedisFault(_ fault: Fault, targetNode victim: Int, for duration: Duration) {
        guard let redis = world.redis else { return }
        switch fault.kind {
        case .redisFlush:
            guard groundTruth.allNodesKnowCluster else { return recordWeakened(fault.kind) }
            redis.flushAll()
        case .redisDown, .redisEmpty:
            injector.redisOutages += 1
            if fault.kind == .redisEmpty { injector.isRedisEmptied = true }
            redis.stop()
            scheduleUnlessHealed(after: duration) { [self] in
                injector.redisOutages -= 1
                if injector.redisOutages == 0 { startRedis() }
            }
        case .redisReplica, .redisFull:
            let condition: VirtualRedis.Condition = fault.kind == .redisReplica ? .replica : .full
            redis.condition = condition
            scheduleUnlessHealed(after: duration) { if redis.condition == condition { redis.condition = .healthy } }
        case .redisEvicting: redis.evictRandomResults()
        case .redisSlow:
            redis.latency = .milliseconds(Int64(fault.amount))
            scheduleUnlessHealed(after: duration) { [self] in redis.latency = injector.redisLatency }
        default:
            redis.setReachable(false, from: victim)
            scheduleUnlessHealed(after: duration) { redis.setReachable(true, from: victim) }
        }
    }

    func startRedis() {
        let isEmpty = injector.isRedisEmptied && groundTruth.allNodesKnowCluster
        if injector.isRedisEmptied, !isEmpty { recordWeakened(.redisEmpty) }
        world.redis?.start(empty: isEmpty)
        injector.isRedisEmptied = false
    }

    /// Flushes Redis and starts a new node at the same moment. Skipped unless the cluster is free of faults, because
    /// the running nodes must notice the flush before the new node can create a second cluster.
    func flushRedisAndAddNode() {
        injector.trackNewNodes()
        guard let redis = world.redis, redis.isUp, redis.condition == .healthy, redis.latency == injector.redisLatency,
            injector.redisOutages == 0,
            groundTruth.view != nil, groundTruth.isClusterRegistered, groundTruth.hasNoActiveFault,
            groundTruth.allNodesKnowCluster,
            world.nodes.count < 8, !world.runningNodes.isEmpty,
            world.runningNodes.allSatisfy({ redis.isReachable(from: $0.index) })
        else { return recordWeakened(.redisFlushWithNewNode) }
        injector.quietUntil = world.now + .seconds(4)
        redis.flushAll()
        let node = world.addNode(seeds: [])
        injector.trackNewNodes()
        node.start()
        eventLog.record(world.now, "node \(node.index) starts")
    }
}
