import ApusPrimitives

/// The client's knowledge of the Redis deployment: whether it is a Redis Cluster, and which servers it has.
struct RedisTopology {
    /// The server in the Redis URL.
    let configuredServer: Address
    private(set) var isSharded = false
    /// The servers of a Redis Cluster, as last reported by one of them.
    private var knownServers: [Address] = []

    init(configuredServer: Address) { self.configuredServer = configuredServer }

    /// The servers that connection attempts cycle through.
    private var candidates: [Address] { [configuredServer] + knownServers.filter { $0 != configuredServer } }

    /// Returns the server to try after a number of consecutive failures.
    func serverToTry(afterFailures failureCount: Int) -> Address { candidates[failureCount % candidates.count] }

    /// Returns how many times the client has gone through the whole server list after `failureCount` consecutive failed
    /// connection attempts.
    func completedPassesOverServers(afterFailures failureCount: Int) -> Int { failureCount / candidates.count }

    /// Records whether the connected server is sharded, and returns whether the client may use that server.
    ///
    /// Returns false if the address was discovered as part of a Redis Cluster but the server is not sharded. Such an
    /// address may now belong to an unrelated Redis.
    mutating func tryAcceptServer(isSharded: Bool, afterFailures failureCount: Int) -> Bool {
        self.isSharded = isSharded
        guard !isSharded else { return true }
        guard serverToTry(afterFailures: failureCount) == configuredServer else { return false }
        knownServers = []
        return true
    }

    /// Replaces the known servers, unless `servers` is empty.
    mutating func recordServers(_ servers: [Address]) { if !servers.isEmpty { knownServers = servers } }
}
