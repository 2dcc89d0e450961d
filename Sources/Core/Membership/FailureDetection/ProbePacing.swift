/// Adapts the probe timeouts to the network's round-trip time and to this node's own health.
struct ProbePacing: Sendable {
    var health: LocalHealth
    /// The timeouts for the median round trip, before they are scaled by `health`.
    private(set) var timing: ProbeTiming
    private var roundTrip = RoundTripEstimator()

    init(_ settings: GossipProtocol.Settings) {
        health = LocalHealth(levels: settings.localHealthLevels)
        timing = ProbeTiming(settings, roundTrip: .zero)
    }

    /// How long this node waits for a direct ack before it contacts helpers.
    var directTimeout: Duration { health.scaledByHealthScore(timing.timeout) }
    /// How long this node waits for any ack before the probe fails.
    var probeDuration: Duration { health.scaledByHealthScore(timing.probe) }

    mutating func recordRoundTrip(_ duration: Duration, _ settings: GossipProtocol.Settings) {
        if roundTrip.addSample(duration) { timing = ProbeTiming(settings, roundTrip: roundTrip.median) }
    }
}
