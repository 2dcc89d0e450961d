import ApusPrimitives
import Synchronization

/// How long a message takes to each other node and back, as gossip has measured it lately.
///
/// Whoever waits for an answer gives the other side its time, and the way its own: `allowance`. So the limits of questions hold
/// between neighbours and between continents.
final class RoundTripTimes: Sendable {
    /// Round trips that a question and its answer take. Large ones take more than one, since TCP begins slowly.
    private static let tripsPerRequest = 4

    private let roundTrips = Mutex<[NodeName: Duration]>([:])  // Bound: members.

    /// A longer way counts at once, a shorter one gradually.
    func record(_ duration: Duration, to name: NodeName) {
        roundTrips.withLock { trips in
            // Nodes may have a new name each time that they start.
            if trips.count >= Limits.members, trips[name] == nil { trips = [:] }
            trips[name] = max(duration, ((trips[name] ?? .zero) * 7 + duration) / 8)
        }
    }

    func roundTrip(to name: NodeName) -> Duration { roundTrips.withLock { $0[name] ?? .zero } }
    func allowance(to name: NodeName) -> Duration { roundTrip(to: name) * Self.tripsPerRequest }
    /// For whom it is not known yet.
    var longest: Duration { roundTrips.withLock { $0.values.max() ?? .zero } }
    var longestAllowance: Duration { longest * Self.tripsPerRequest }
}
