import ApusPrimitives

/// Faults of the registry.
extension FaultInjector {
    func troubleRedis(_ fault: Fault, _ victim: Int, for length: Duration) {
        guard let redis = world.redis else { return }
        switch fault.kind {
        case .redisFlush:
            guard stage.everybodyKnowsOfTheCluster else { return spared[fault.kind, default: 0] += 1 }
            redis.flush()
        case .redisDown, .redisEmpty:
            redisHolds += 1
            if fault.kind == .redisEmpty { isRedisEmptied = true }
            redis.stop()
            after(length) { [self] in
                redisHolds -= 1
                if redisHolds == 0 { startRedis() }
            }
        case .redisReplica, .redisFull:
            let condition: VirtualRedis.Condition = fault.kind == .redisReplica ? .replica : .full
            redis.condition = condition
            after(length) { if redis.condition == condition { redis.condition = .fine } }
        case .redisEvicting: redis.evict()
        case .redisSlow:
            redis.latency = .milliseconds(Int64(fault.amount))
            after(length) { [self] in redis.latency = redisLatency }
        default:
            redis.setReachable(false, from: victim)
            after(length) { redis.setReachable(true, from: victim) }
        }
    }

    func startRedis() {
        let isEmpty = isRedisEmptied && stage.everybodyKnowsOfTheCluster
        if isRedisEmptied, !isEmpty { spared[.redisEmpty, default: 0] += 1 }
        world.redis?.start(empty: isEmpty)
        isRedisEmptied = false
    }

    /// All that run are well, and notice it before the new one may begin a cluster.
    func forget() {
        grow()
        guard let redis = world.redis, redis.isUp, redis.condition == .fine, redis.latency == redisLatency,
            redisHolds == 0,
            stage.view != nil, stage.isClusterRegistered, stage.isCalm, stage.everybodyKnowsOfTheCluster,
            world.nodes.count < 8, !world.running.isEmpty
        else { return spared[.redisForgets, default: 0] += 1 }
        quietUntil = world.now + .seconds(4)
        redis.flush()
        let node = world.addNode(seeds: [])
        grow()
        node.start()
        chronicle.note(world.now, "node \(node.index) starts")
    }
}
