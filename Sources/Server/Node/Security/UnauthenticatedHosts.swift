import ApusPrimitives
import ApusWire
import Synchronization

/// The hosts that sent this node a request without an API token in the last hour. Thread-safe.
final class UnauthenticatedHosts: Sendable {
    private let seen = Mutex(
        BoundedTable<String, Instant>(
            "hosts_without_token", limit: Limits.unauthenticatedHosts, age: .seconds(3600), whenFull: .dropOldest))

    func recordRequest(fromHost host: String, at now: Instant) {
        seen.withLock { seen in
            // Update an entry at most every 10 s, because a write costs more than a read.
            if let last = seen.value(of: host, at: now), now - last < .seconds(10) { return }
            seen.set(host, to: now, at: now)
        }
    }

    func hosts(at now: Instant) -> [String] { seen.withLock { $0.unexpiredEntries(at: now).map(\.key) } }
    func tableStats(at now: Instant) -> TableStats { seen.withLock { $0.stats(at: now) } }
}

extension Call {
    static var unauthenticatedHosts: Call<Void, [String]> {
        let hosts = Codec<String>.string(upTo: Limits.unauthenticatedHostBytes, "host").array(
            upTo: Limits.unauthenticatedHosts, "hosts")
        return .init(.unauthenticatedHosts, from: .members, .none, hosts, by: \.permitManager) { permitManager, _, _ in
            permitManager.node.tokenless.hosts(at: permitManager.node.now)
        }
    }
}

extension Limits {
    fileprivate static let unauthenticatedHosts = 1000
    fileprivate static let unauthenticatedHostBytes = 255
}
