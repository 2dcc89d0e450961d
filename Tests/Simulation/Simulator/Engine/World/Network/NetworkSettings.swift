import ApusPrimitives
import Glibc

/// The behavior of the network between two nodes, in one direction.
package struct PathSettings: Hashable, Sendable {
    /// The minimum delay of a packet.
    package var latency: Duration
    /// The mean of the exponentially distributed delay that is added to `latency`.
    package var jitter: Duration
    /// The probability that a packet is lost. A lost datagram is dropped. A lost TCP segment is retransmitted after 200
    /// ms, and the wait doubles with each loss.
    package var loss = 0.0
    /// The probability that a datagram arrives twice.
    package var duplication = 0.0
    /// The probability that a datagram is delayed by up to 10 ms, so that later datagrams overtake it. TCP connections
    /// keep their order.
    package var reordering = 0.0
    /// A firewall rule that applies only to datagrams: true passes them even if the path is cut, and false drops them.
    /// Nil treats datagrams like TCP packets.
    package var passesDatagrams: Bool?

    package init(latency: Duration = .microseconds(100), jitter: Duration = .microseconds(50)) {
        self.latency = latency
        self.jitter = jitter
    }
}

package struct NetworkSettings: Hashable, Sendable {
    /// The initial settings of every path.
    package var path = PathSettings()
    package var topology = Topology.flat
    package init() {}
}

/// Counts of a network's traffic and faults, which show how often each fault really took effect.
package struct NetworkCounters: Hashable, Sendable {
    package internal(set) var datagrams = 0
    package internal(set) var datagramBytes = 0
    /// The number of datagrams that were lost, blocked by a partition or firewall, or dropped by a full buffer.
    package internal(set) var datagramsDropped = 0
    package internal(set) var datagramsDuplicated = 0
    package internal(set) var datagramsReordered = 0
    package internal(set) var segments = 0
    package internal(set) var segmentBytes = 0
    /// The number of retransmissions of lost TCP segments.
    package internal(set) var segmentsDelayed = 0
    /// The number of TCP segments that waited for a partition to heal.
    package internal(set) var segmentsHeld = 0
    package internal(set) var connections = 0
    package internal(set) var connectionsRefused = 0
    /// The number of connection attempts that were closed before they got a response.
    package internal(set) var connectionsGivenUp = 0
    package internal(set) var connectionsReset = 0
    package internal(set) var unreachables = 0
}

/// The state of the network in one direction between two machines.
struct Path {
    var settings: PathSettings
    /// The time since which the path has dropped all packets. Nil if the path is not cut.
    var cutSince: Instant?
    /// Whether a firewall rejects all packets, as if no process were listening.
    var isRefusing = false
    /// The time since which the path has dropped large packets, as with a wrong MTU. Nil if it carries them.
    var dropsLargePacketsSince: Instant?
}

extension SeededGenerator {
    /// Returns an exponentially distributed duration, capped at 20 times the mean.
    mutating func drawExponential(mean: Duration) -> Duration {
        guard mean > .zero else { return .zero }
        return .nanoseconds(Int64(Double(mean.nanoseconds) * min(20, -log(uniformFraction()))))
    }

    /// Returns a uniformly distributed number in (0, 1].
    mutating func uniformFraction() -> Double { Double((next() >> 11) + 1) * 0x1p-53 }

    /// Returns true with the given probability. Consumes no random number if the probability is zero.
    mutating func drawBool(probability: Double) -> Bool { probability > 0 && uniformFraction() <= probability }
}
