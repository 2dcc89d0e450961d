import ApusPrimitives

extension RedisClient {
    /// Returns a warning if Redis evicts keys or is nearly out of memory, and nil otherwise.
    ///
    /// - Parameter memoryInfoReply: The reply to `INFO memory`. Some hosting providers deny this command.
    static func memoryWarning(from memoryInfoReply: RedisValue?, server address: Address) -> String? {
        func numericField(named name: String) -> UInt64? {
            infoField(named: name, in: memoryInfoReply).flatMap { UInt64(String(decoding: $0, as: UTF8.self)) }
        }
        let maxMemory = numericField(named: "maxmemory") ?? 0
        // Eviction can drop results and the tiebreaker keys of a two-voter cluster.
        if maxMemory > 0, let policy = infoField(named: "maxmemory_policy", in: memoryInfoReply),
            policy != Array("noeviction".utf8)
        {
            return "Redis at \(address) evicts keys when its memory is full (maxmemory-policy "
                + "\(String(decoding: policy, as: UTF8.self))), so results may be lost before their result_ttl "
                + "expires; set maxmemory-policy to noeviction"
        }
        guard let limit = maxMemory > 0 ? maxMemory : numericField(named: "total_system_memory"),
            let used = numericField(named: "used_memory"),
            limit > 0, used / max(limit / 100, 1) >= Limits.redisMemoryWarningPercent
        else { return nil }
        return
            "Redis at \(address) is using \(used >> 20) MiB of its \(limit >> 20) MiB limit; when it is "
            + "full, results stay on the nodes and may be evicted before their result_ttl expires; raise "
            + "maxmemory or lower result_ttl"
    }
}

extension Limits {
    /// The percentage of Redis's memory limit at which a warning is raised.
    static let redisMemoryWarningPercent: UInt64 = 80
    /// The interval at which Redis's memory usage is checked.
    static let redisMemoryCheckInterval = Duration.seconds(10)
}
