import ApusPrimitives

/// Decides which clients get a connection, and memory for a request body, when the server is at capacity.
///
/// A single address may use all capacity while no other address needs it, because all clients behind a proxy share one
/// address. Per-address quotas apply only when the server is full.
///
/// | Exhausted resource | Evicted first | If nothing can be evicted |
/// | --- | --- | --- |
/// | Connections | The connection idle the longest, else one from another address that has more than half of all connections | The new connection is rejected |
/// | Body memory | The largest body from an address that uses more than a quarter, in favor of an address within its quarter | The growing body is dropped |
final class AdmissionControl {
    private struct HostUsage {
        var connections = 0
        var bodyBytes = 0
    }

    private let settings: ServerSettings
    /// The connections that count toward the connection limit. Connections that only wait for the client to close
    /// (lingering) are excluded, because they time out and must not block new clients.
    /// Bound: at most `ServerSettings.connections` entries.
    private var admitted: [ObjectIdentifier: ServerConnection] = [:]
    private var usageByHost: [String?: HostUsage] = [:]  // Bound: one entry per admitted connection.
    /// The bytes received so far for each large request body.
    private var bodies: [ObjectIdentifier: Int] = [:]  // Bound: one entry per admitted connection.
    private var bodyBytes = 0
    /// The idle connections found by the last scan, with the next one to evict at the end. The list is cached because
    /// scanning all connections is slow. A new scan runs only when the list is used up.
    private var idleCandidates: [ObjectIdentifier] = []
    private var overQuotaCandidates: [ObjectIdentifier] = []
    private var lastScanAt: Instant?

    init(_ settings: ServerSettings) { self.settings = settings }

    // MARK: Connections

    /// Registers a new connection, evicting another one if the server is full. Returns false if the new connection must
    /// be rejected. In both cases, the caller must call `remove` later.
    func tryAdmit(_ connection: ServerConnection, at now: Instant) -> Bool {
        let hasCapacity = admitted.count < settings.connections || tryEvictConnection(toAdmit: connection.host, at: now)
        admitted[ObjectIdentifier(connection)] = connection
        usageByHost[connection.host, default: HostUsage()].connections += 1
        return hasCapacity
    }

    func remove(_ connection: ServerConnection) {
        releaseBodyBytes(of: connection)
        guard admitted.removeValue(forKey: ObjectIdentifier(connection)) != nil else { return }
        usageByHost[connection.host]?.connections -= 1
        if usageByHost[connection.host]?.connections == 0 { usageByHost[connection.host] = nil }
    }

    private func tryEvictConnection(toAdmit host: String?, at now: Instant) -> Bool {
        func isIdle(_ connection: ServerConnection) -> Bool {
            connection.isIdle && now - connection.since >= settings.minIdleBeforeEviction
        }
        func isOverQuota(_ host: String?) -> Bool { usageByHost[host]?.connections ?? 0 > settings.connections / 2 }
        var victim = popEvictionCandidate(from: &idleCandidates, isIdle)
        if victim == nil, lastScanAt.map({ now - $0 >= settings.evictionScanInterval }) ?? true {
            lastScanAt = now
            idleCandidates = admitted.values.filter(isIdle).map {
                (since: $0.since.nanoseconds, id: ObjectIdentifier($0))
            }
            .indexSorted { $0.since > $1.since }.map { $0.id }
            overQuotaCandidates = admitted.values.filter { isOverQuota($0.host) }.map { ObjectIdentifier($0) }
            victim = popEvictionCandidate(from: &idleCandidates, isIdle)
        }
        if victim == nil, !isOverQuota(host) {
            victim = popEvictionCandidate(from: &overQuotaCandidates) { isOverQuota($0.host) }
        }
        guard let victim else { return false }
        remove(victim)
        victim.evict()
        return true
    }

    private func popEvictionCandidate(
        from candidates: inout [ObjectIdentifier], _ isEligible: (ServerConnection) -> Bool
    )
        -> ServerConnection?
    {
        while let id = candidates.popLast() {
            if let connection = admitted[id], isEligible(connection) { return connection }
        }
        return nil
    }

    // MARK: Bodies

    /// Reserves memory for a request body of which `bytes` have been received. If there is not enough memory, releases
    /// the body's earlier reservation and returns false.
    func tryReserveBodyBytes(_ bytes: Int, for connection: ServerConnection) -> Bool {
        guard bytes > settings.limits.smallBodyBytes else { return true }
        releaseBodyBytes(of: connection)
        let quarter = settings.limits.totalBodyBytes / 4
        while bodyBytes + bytes > settings.limits.totalBodyBytes {
            guard (usageByHost[connection.host]?.bodyBytes ?? 0) + bytes <= quarter else { return false }
            let others = bodies.compactMap { id, bytes in admitted[id].map { (connection: $0, bytes: bytes) } }
                .filter { usageByHost[$0.connection.host]?.bodyBytes ?? 0 > quarter }
            guard let largest = others.max(by: { $0.bytes < $1.bytes })?.connection else { return false }
            releaseBodyBytes(of: largest)
            largest.discardRequestBody()
        }
        bodies[ObjectIdentifier(connection)] = bytes
        bodyBytes += bytes
        usageByHost[connection.host]?.bodyBytes += bytes
        return true
    }

    func recordBodyReceived(on connection: ServerConnection) {
        if !settings.limits.countsBodiesUntilResponse { releaseBodyBytes(of: connection) }
    }

    /// Releases the reservation of a body that is complete or was dropped.
    func releaseBodyBytes(of connection: ServerConnection) {
        guard !bodies.isEmpty, let bytes = bodies.removeValue(forKey: ObjectIdentifier(connection)) else { return }
        bodyBytes -= bytes
        usageByHost[connection.host]?.bodyBytes -= bytes
    }
}
