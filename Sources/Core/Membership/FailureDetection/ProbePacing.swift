import ApusPrimitives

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

/// An estimate of how likely it is that missed responses are this node's own fault (the local health multiplier of the
/// Lifeguard paper).
///
/// A higher score is worse. The score increases when a probe fails, when members that should have relayed a ping do not
/// respond, when a peer suspects this node, or when the process was paused. The score decreases with every acknowledged
/// probe. Probe periods and timeouts are multiplied by `score + 1`.
struct LocalHealth: Hashable, Sendable {
    /// The health score, from 0 (healthy) to `levels - 1` (worst).
    private(set) var score = 0
    let levels: Int

    init(levels: Int) {
        precondition(levels > 0, "Local health needs at least one level.")
        self.levels = levels
    }

    mutating func worsenScore(by points: Int = 1) { score = min(score + points, levels - 1) }
    mutating func improveScore() { score = max(score - 1, 0) }

    func scaledByHealthScore(_ duration: Duration) -> Duration { score == 0 ? duration : duration * (score + 1) }
}

/// Estimates the network round-trip time as the median of the most recent acknowledged pings to any member, in whole
/// milliseconds.
///
/// Using the median prevents one slow member from lengthening the timeouts for all members. The estimate is zero before
/// the first sample.
struct RoundTripEstimator: Hashable, Sendable {
    static let sampleCount = 15

    /// The samples in arrival order, used as a ring buffer once full.
    private var recent: [Int64] = []
    private var oldest = 0
    /// The same samples as `recent`, in ascending order.
    private var ordered: [Int64] = []

    var median: Duration { .milliseconds(ordered.isEmpty ? 0 : ordered[ordered.count / 2]) }

    /// Adds a round-trip time, and returns whether the median changed.
    mutating func addSampleAndCheckMedianChanged(_ roundTrip: Duration) -> Bool {
        let before = ordered.isEmpty ? 0 : ordered[ordered.count / 2]
        let sample = roundTrip.milliseconds
        if recent.count < Self.sampleCount {
            recent.append(sample)
        } else if recent[oldest] == sample {
            oldest = (oldest + 1) % Self.sampleCount
            return false
        } else {
            if let index = ordered.firstIndex(of: recent[oldest]) { ordered.remove(at: index) }
            recent[oldest] = sample
            oldest = (oldest + 1) % Self.sampleCount
        }
        ordered.insert(sample, at: ordered.firstIndex { $0 > sample } ?? ordered.endIndex)
        return ordered[ordered.count / 2] != before
    }
}
