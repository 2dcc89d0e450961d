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
final class Admission {
    private struct Share {
        var connections = 0
        var bodyBytes = 0
    }

    private let settings: ServerSettings
    /// Without those that linger: they are bounded by time, and must not keep a new client out.
    private var counted: [ObjectIdentifier: ServerConnection] = [:]  // Bound: `ServerSettings.connections`.
    private var shares: [String?: Share] = [:]  // Bound: `counted`.
    /// Large bodies that are being received, and what has come of each.
    private var bodies: [ObjectIdentifier: Int] = [:]  // Bound: `counted`.
    private var bodyBytes = 0
    /// Those that could give way at `lookedAt`, the next one last. To look at all takes long, so it is done when no idle one is left.
    private var idle: [ObjectIdentifier] = []
    private var greedy: [ObjectIdentifier] = []
    private var lookedAt: Instant?

    init(_ settings: ServerSettings) { self.settings = settings }

    // MARK: Connections

    /// Whether it may stay. It has to `leave` in either case.
    func admit(_ connection: ServerConnection, at now: Instant) -> Bool {
        let hasPlace = counted.count < settings.connections || makePlace(for: connection.host, at: now)
        counted[ObjectIdentifier(connection)] = connection
        shares[connection.host, default: Share()].connections += 1
        return hasPlace
    }

    func leave(_ connection: ServerConnection) {
        release(connection)
        guard counted.removeValue(forKey: ObjectIdentifier(connection)) != nil else { return }
        shares[connection.host]?.connections -= 1
        if shares[connection.host]?.connections == 0 { shares[connection.host] = nil }
    }

    private func makePlace(for host: String?, at now: Instant) -> Bool {
        func isIdle(_ other: ServerConnection) -> Bool { other.isIdle && now - other.since >= settings.idlePatience }
        func isGreedy(_ host: String?) -> Bool { shares[host]?.connections ?? 0 > settings.connections / 2 }
        var yielder = next(of: &idle, isIdle)
        if yielder == nil, lookedAt.map({ now - $0 >= settings.crowdInterval }) ?? true {
            lookedAt = now
            idle = counted.values.filter(isIdle).map { (since: $0.since.nanoseconds, id: ObjectIdentifier($0)) }
                .sorted { $0.since > $1.since }.map { $0.id }
            greedy = counted.values.filter { isGreedy($0.host) }.map { ObjectIdentifier($0) }
            yielder = next(of: &idle, isIdle)
        }
        if yielder == nil, !isGreedy(host) { yielder = next(of: &greedy) { isGreedy($0.host) } }
        guard let yielder else { return false }
        leave(yielder)
        yielder.giveWay()
        return true
    }

    private func next(of line: inout [ObjectIdentifier], _ fits: (ServerConnection) -> Bool) -> ServerConnection? {
        while let id = line.popLast() {
            if let connection = counted[id], fits(connection) { return connection }
        }
        return nil
    }

    // MARK: Bodies

    /// Whether there is room for a body of which so many bytes have come. If not, it has none any more.
    func keep(_ bytes: Int, of connection: ServerConnection) -> Bool {
        guard bytes > settings.limits.smallBodyBytes else { return true }
        release(connection)
        let quarter = settings.limits.bodiesBytes / 4
        while bodyBytes + bytes > settings.limits.bodiesBytes {
            guard (shares[connection.host]?.bodyBytes ?? 0) + bytes <= quarter else { return false }
            let others = bodies.compactMap { id, bytes in counted[id].map { (connection: $0, bytes: bytes) } }
                .filter { shares[$0.connection.host]?.bodyBytes ?? 0 > quarter }
            guard let largest = others.max(by: { $0.bytes < $1.bytes })?.connection else { return false }
            release(largest)
            largest.dropBody()
        }
        bodies[ObjectIdentifier(connection)] = bytes
        bodyBytes += bytes
        shares[connection.host]?.bodyBytes += bytes
        return true
    }

    /// Its body is whole, or is not kept.
    func release(_ connection: ServerConnection) {
        guard !bodies.isEmpty, let bytes = bodies.removeValue(forKey: ObjectIdentifier(connection)) else { return }
        bodyBytes -= bytes
        shares[connection.host]?.bodyBytes -= bytes
    }
}
