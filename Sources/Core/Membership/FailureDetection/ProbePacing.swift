/// Adapts the probe timeouts to the network's round-trip time and to this node's own health.
struct ProbePacing: Sendable {
    var health: LocalHealth
    /// The probe timeouts for the median round-trip time, before they are lengthened for poor local `health`.
    private(set) var timing: ProbeTiming
    private var roundTrip = RoundTripEstimator()

    init(_ settings: GossipProtocol.Settings) {
        health = LocalHealth(levels: settings.localHealthLevels)
        timing = ProbeTiming(settings, roundTrip: .zero)
    }

    /// How long this node waits for a direct ack before it requests other members to ping the target.
    var directTimeout: Duration { health.scaledByHealthScore(timing.timeout) }
    /// How long this node waits for any ack before the probe fails.
    var probeDuration: Duration { health.scaledByHealthScore(timing.probe) }

    mutating func recordRoundTrip(_ duration: Duration, settings: GossipProtocol.Settings) {
        if roundTrip.addSampleAndCheckMedianChanged(duration) {
            timing = ProbeTiming(settings, roundTrip: roundTrip.median)
        }
    }
}
