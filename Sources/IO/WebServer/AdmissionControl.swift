import ApusPrimitives

/// Who gets a connection, and room for a body, when there is too little for all.
///
/// One address may take everything while nobody else needs it: all clients behind a proxy have the same one. Its share counts only
/// when the server is full.
///
/// | full of | who gives way | if nobody does |
/// | --- | --- | --- |
/// | connections | the one that is idle for the longest time; else one of another address that has more than half of them | the new one is refused |
/// | bodies | the largest of an address that has more than a quarter, to an address that stays within its quarter | the one that grows is dropped |
///
/// Only touched on the loop.
final class AdmissionControl {
    private struct HostUsage {
        var connections = 0
        var bodyBytes = 0
    }

    private let settings: ServerSettings
    /// Without those that linger: they are bounded by time, and must not keep a new client out.
    private var admitted: [ObjectIdentifier: ServerConnection] = [:]  // Bound: `ServerSettings.connections`.
    private var usageByHost: [String?: HostUsage] = [:]  // Bound: `counted`.
    /// Large bodies that are being received, and what has come of each.
    private var bodies: [ObjectIdentifier: Int] = [:]  // Bound: `counted`.
    private var bodyBytes = 0
    /// Those that could give way at `lookedAt`, the next one last. To look at all takes long, so it is done when no idle one is left.
    private var idleCandidates: [ObjectIdentifier] = []
    private var overQuotaCandidates: [ObjectIdentifier] = []
    private var lastScanAt: Instant?

    init(_ settings: ServerSettings) { self.settings = settings }

    // MARK: Connections

    /// Whether it may stay. It has to `leave` in either case.
    func admit(_ connection: ServerConnection, at now: Instant) -> Bool {
        let hasCapacity = admitted.count < settings.connections || evictConnection(for: connection.host, at: now)
        admitted[ObjectIdentifier(connection)] = connection
        usageByHost[connection.host, default: HostUsage()].connections += 1
        return hasCapacity
    }

    func remove(_ connection: ServerConnection) {
        releaseBodyBytes(connection)
        guard admitted.removeValue(forKey: ObjectIdentifier(connection)) != nil else { return }
        usageByHost[connection.host]?.connections -= 1
        if usageByHost[connection.host]?.connections == 0 { usageByHost[connection.host] = nil }
    }

    private func evictConnection(for host: String?, at now: Instant) -> Bool {
        func isIdle(_ other: ServerConnection) -> Bool {
            other.isIdle && now - other.since >= settings.minIdleBeforeEviction
        }
        func isOverQuota(_ host: String?) -> Bool { usageByHost[host]?.connections ?? 0 > settings.connections / 2 }
        var victim = popCandidate(from: &idleCandidates, isIdle)
        if victim == nil, lastScanAt.map({ now - $0 >= settings.evictionScanInterval }) ?? true {
            lastScanAt = now
            idleCandidates = admitted.values.filter(isIdle).map {
                (since: $0.since.nanoseconds, id: ObjectIdentifier($0))
            }
            .sorted { $0.since > $1.since }.map { $0.id }
            overQuotaCandidates = admitted.values.filter { isOverQuota($0.host) }.map { ObjectIdentifier($0) }
            victim = popCandidate(from: &idleCandidates, isIdle)
        }
        if victim == nil, !isOverQuota(host) {
            victim = popCandidate(from: &overQuotaCandidates) { isOverQuota($0.host) }
        }
        guard let victim else { return false }
        remove(victim)
        victim.evict()
        return true
    }

    private func popCandidate(from candidates: inout [ObjectIdentifier], _ isEligible: (ServerConnection) -> Bool)
        -> ServerConnection?
    {
        while let id = candidates.popLast() {
            if let connection = admitted[id], isEligible(connection) { return connection }
        }
        return nil
    }

    // MARK: Bodies

    /// Whether there is room for a body of which so many bytes have come. If not, it has none any more.
    func reserveBodyBytes(_ bytes: Int, for connection: ServerConnection) -> Bool {
        guard bytes > settings.limits.smallBodyBytes else { return true }
        releaseBodyBytes(connection)
        let quarter = settings.limits.totalBodyBytes / 4
        while bodyBytes + bytes > settings.limits.totalBodyBytes {
            guard (usageByHost[connection.host]?.bodyBytes ?? 0) + bytes <= quarter else { return false }
            let others = bodies.compactMap { id, bytes in admitted[id].map { (connection: $0, bytes: bytes) } }
                .filter { usageByHost[$0.connection.host]?.bodyBytes ?? 0 > quarter }
            guard let largest = others.max(by: { $0.bytes < $1.bytes })?.connection else { return false }
            releaseBodyBytes(largest)
            largest.dropBody()
        }
        bodies[ObjectIdentifier(connection)] = bytes
        bodyBytes += bytes
        usageByHost[connection.host]?.bodyBytes += bytes
        return true
    }

    /// Its body is whole, or is not kept.
    func releaseBodyBytes(_ connection: ServerConnection) {
        guard !bodies.isEmpty, let bytes = bodies.removeValue(forKey: ObjectIdentifier(connection)) else { return }
        bodyBytes -= bytes
        usageByHost[connection.host]?.bodyBytes -= bytes
    }
}
