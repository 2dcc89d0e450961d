import ApusNodeCore
package import ApusPrimitives
import ApusRegistry

/// The simulated Redis server of a world, with its data and availability. Each process connects to the server through a
/// `VirtualRegistry`.
///
/// The server implements each command of `RedisRegistry` as one atomic step, without the wire protocol.
///
/// `@unchecked`: used only on the simulation thread.
package final class VirtualRedis: @unchecked Sendable {
    let timeline: Timeline
    var random: SeededGenerator

    /// The minimum one-way latency of a command or a reply. A random delay of up to the same amount is added. Clients
    /// time out if the round trip exceeds 2 s.
    package var latency = Duration.microseconds(150)
    package private(set) var isUp = true
    /// The server's ability to write. A `full` server rejects writes for lack of memory. A `replica` rejects writes,
    /// and its clients disconnect.
    package enum Condition { case healthy, replica, full }
    package var condition = Condition.healthy
    package private(set) var counters = RedisCounters()
    /// The indexes of the nodes that cannot reach the server. Never iterated, because set order is not deterministic.
    private var unreachableNodes: Set<Int> = []
    private var clients: [VirtualRegistry] = []

    private(set) var runID: UInt64
    private var sentinel: UInt64?
    private var confirmedCluster: ClusterID?
    /// The node that holds the claim to bootstrap the cluster. An operator deletes the claim by setting this to nil.
    package var founder: NodeName?
    /// The registered members and the expiry time of each registration. Like `views` and `stored`, this table is
    /// iterated only in sorted order, so that runs are deterministic.
    private var members: [NodeName: (entry: RegisteredMember, until: Instant)] = [:]
    private var views: [UInt64: (node: NodeName, until: Instant)] = [:]
    private var stored: [TaskID: (token: FencingToken, document: [UInt8], until: Instant)] = [:]

    init(timeline: Timeline, seed: UInt64) {
        self.timeline = timeline
        random = SeededGenerator(seed: seed)
        runID = random.next()
    }

    // MARK: Faults

    /// Stops the server, which resets existing connections and refuses new connections.
    package func stop() {
        guard isUp else { return }
        isUp = false
        counters.stops += 1
        for client in clients { client.handleConnectionLoss() }
    }

    /// Restarts the server under a new run ID, either with its previous data or empty.
    package func start(empty: Bool) {
        guard !isUp else { return }
        isUp = true
        runID = random.next()
        if empty { clear() }
    }

    /// Simulates FLUSHALL. Connected clients notice the flush when they next read the sentinel key, which exists to
    /// reveal data loss.
    package func flushAll() {
        counters.flushes += 1
        clear()
        for client in clients { client.handleServerFlush() }
    }

    /// Evicts about half of the results, as a cache eviction policy would.
    package func evictRandomResults() {
        counters.flushes += 1
        for id in stored.keys.sorted() where random.next() & 1 == 0 {
            stored[id] = nil
            evicted.insert(id)
        }
    }

    /// The IDs of all evicted results, for the checkers.
    package private(set) var evicted: Set<TaskID> = []

    private func clear() {
        sentinel = nil
        confirmedCluster = nil
        founder = nil
        members = [:]
        views = [:]
        stored = [:]
    }

    /// Sets whether a node can reach the server. Commands from an unreachable node are silently dropped.
    package func setReachable(_ isReachable: Bool, from node: Int) {
        if isReachable { unreachableNodes.remove(node) } else { unreachableNodes.insert(node) }
        for client in clients where client.node == node { client.handleReachabilityChange() }
    }

    package func isReachable(from node: Int) -> Bool { !unreachableNodes.contains(node) }

    // MARK: Inspection

    /// The token and JSON document of each unexpired outcome, for the checkers. This decodes all of them.
    package var results: [TaskID: (token: FencingToken, document: [UInt8])] {
        stored.filter { $0.value.until > timeline.now }.mapValues {
            ($0.token, CompactOutcome.jsonDocument(fromStored: $0.document))
        }
    }

    func hasResult(of id: TaskID) -> Bool { stored[id].map { $0.until > timeline.now } ?? false }

    func resultDocument(of id: TaskID) -> [UInt8]? {
        hasResult(of: id) ? stored[id].map { CompactOutcome.jsonDocument(fromStored: $0.document) } : nil
    }

    /// Every result write, including results that were later removed or overwritten, for the checkers.
    package private(set) var writes: [(id: TaskID, token: FencingToken)] = []

    package var cluster: ClusterID? { confirmedCluster }

    // MARK: Clients

    func add(_ client: VirtualRegistry) { clients.append(client) }
    func remove(_ client: VirtualRegistry) { clients.removeAll { $0 === client } }
    func drawLatency() -> Duration { latency + latency * random.uniformFraction() }

    // MARK: Commands

    /// Simulates `SET sentinel NX` followed by `GET sentinel`. Returns whether the key was just created, and its value.
    func readOrCreateSentinel() -> (isNew: Bool, value: UInt64) {
        if let sentinel { return (false, sentinel) }
        let new = random.next()
        sentinel = new
        return (true, new)
    }

    func register(_ member: RegisteredMember, ttl: Duration) {
        members[member.name] = (member, timeline.now + clampedTTL(ttl))
    }

    func unregister(_ member: RegisteredMember) {
        if members[member.name]?.entry == member { members[member.name] = nil }
    }

    func memberListing(for cluster: ClusterID?) -> MemberListing {
        var listing = MemberListing(members: [])
        for name in members.keys.sorted() {
            guard let (entry, until) = members[name], until > timeline.now else { continue }
            if let cluster, let theirs = entry.cluster, theirs != cluster {
                listing.foreign += 1
            } else {
                listing.members.append(entry)
            }
        }
        return listing
    }

    func claimBootstrap(by node: NodeName) -> BootstrapClaim {
        let holder = founder ?? node
        founder = holder
        return confirmedCluster.map(BootstrapClaim.clusterExists) ?? .held(by: holder)
    }

    func confirmClusterID(_ id: ClusterID) -> ClusterID {
        founder = nil
        if let confirmedCluster { return confirmedCluster }
        confirmedCluster = id
        return id
    }

    func claimView(number: UInt64, by node: NodeName, ttl: Duration) -> NodeName {
        if let claim = views[number], claim.until > timeline.now { return claim.node }
        views[number] = (node, timeline.now + clampedTTL(ttl))
        counters.viewClaims += 1
        return node
    }

    func write(_ result: StoredResult) -> WriteOutcome {
        if let held = stored[result.id], held.until > timeline.now {
            if held.token > result.token { return .superseded }
            if held.token == result.token { return .present }
        }
        stored[result.id] = (result.token, result.document, timeline.now + clampedTTL(result.ttl))
        writes.append((result.id, result.token))
        counters.results += 1
        return .written
    }

    func keepResult(_ id: TaskID, forAtLeast ttl: Duration) {
        guard let held = stored[id], held.until > timeline.now else { return }
        stored[id]?.until = max(held.until, timeline.now + clampedTTL(ttl))
    }

    func readResult(_ id: TaskID) -> [UInt8]? {
        guard let held = stored[id], held.until > timeline.now else { return nil }
        return held.document
    }

    private func clampedTTL(_ ttl: Duration) -> Duration { max(.milliseconds(1), ttl) }
}

/// Counts of the simulated Redis server's writes and faults, for reports.
package struct RedisCounters: Hashable, Sendable {
    package internal(set) var stops = 0
    package internal(set) var flushes = 0
    package internal(set) var viewClaims = 0
    package internal(set) var results = 0
}
