import ApusPrimitives

extension RedisClient {
    /// What a person should know of the memory of a Redis that is there.
    ///
    /// - Parameter memory: its answer to `INFO memory`. Some hosts keep it from their customers.
    static func memoryWarning(about memory: RedisValue?, at address: Address) -> String? {
        func number(_ name: String) -> UInt64? {
            field(name, of: memory).flatMap { UInt64(String(decoding: $0, as: UTF8.self)) }
        }
        let maxMemory = number("maxmemory") ?? 0
        // One that makes room by itself drops results, and what two voters decide by.
        if maxMemory > 0, let policy = field("maxmemory_policy", of: memory), policy != Array("noeviction".utf8) {
            return "Redis at \(address) evicts keys when its memory is full (maxmemory-policy "
                + "\(String(decoding: policy, as: UTF8.self))), so results may be lost before their result_ttl "
                + "expires; set maxmemory-policy to noeviction"
        }
        guard let limit = maxMemory > 0 ? maxMemory : number("total_system_memory"), let used = number("used_memory"),
            limit > 0, used / max(limit / 100, 1) >= Limits.redisMemoryWarningPercent
        else { return nil }
        return
            "Redis at \(address) is using \(used >> 20) MiB of its \(limit >> 20) MiB limit; when it is "
            + "full, results stay on the nodes and may be evicted before their result_ttl expires; raise "
            + "maxmemory or lower result_ttl"
    }
}

extension Limits {
    /// Percent of Redis's memory from which on people are warned.
    static let redisMemoryWarningPercent: UInt64 = 80
    /// How often Redis is asked for it.
    static let redisMemoryCheckInterval = Duration.seconds(10)
}
