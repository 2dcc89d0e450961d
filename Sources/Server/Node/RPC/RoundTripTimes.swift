import ApusPrimitives
import Synchronization

/// The recent round-trip time to each peer, as measured by gossip.
///
/// A request's timeout is the peer's processing time plus the network `requestLatencyAllowance`, so the same timeouts work within a
/// data center and between continents.
final class RoundTripTimes: Sendable {
    /// Round trips allowed for one request and its response. Large messages need more than one because of TCP slow
    /// start.
    private static let tripsPerRequest = 4

    private let roundTrips = Mutex<[NodeName: Duration]>([:])  // Bound: at most `Limits.members` entries.

    /// Records a measurement. An increase applies immediately, and a decrease is smoothed.
    func recordRoundTrip(_ duration: Duration, to name: NodeName) {
        roundTrips.withLock { trips in
            // Clear the table when it is full. Nodes may use a new name on each start, so it could otherwise grow
            // forever.
            if trips.count >= Limits.members, trips[name] == nil { trips = [:] }
            trips[name] = max(duration, ((trips[name] ?? .zero) * 7 + duration) / 8)
        }
    }

    func roundTripTime(to name: NodeName) -> Duration { roundTrips.withLock { $0[name] ?? .zero } }
    func requestLatencyAllowance(to name: NodeName) -> Duration { roundTripTime(to: name) * Self.tripsPerRequest }
    /// The longest round-trip time, for requests whose recipient is not yet known.
    var longest: Duration { roundTrips.withLock { $0.values.max() ?? .zero } }
    var longestAllowance: Duration { longest * Self.tripsPerRequest }
}
