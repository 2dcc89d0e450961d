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
    func serverToTry(afterFailures failures: Int) -> Address { candidates[failures % candidates.count] }

    /// Returns how often all servers have been tried in a number of consecutive failures.
    func completedCycles(afterFailures failures: Int) -> Int { failures / candidates.count }

    /// Records the mode that a handshake found, and returns whether the server may be used. A remembered address that
    /// no longer belongs to a Redis Cluster may have been reassigned to an unrelated server.
    mutating func recordHandshake(isSharded: Bool, afterFailures failures: Int) -> Bool {
        self.isSharded = isSharded
        guard !isSharded else { return true }
        guard serverToTry(afterFailures: failures) == configuredServer else { return false }
        knownServers = []
        return true
    }

    /// Replaces the known servers, unless `servers` is empty.
    mutating func recordServers(_ servers: [Address]) { if !servers.isEmpty { knownServers = servers } }
}
