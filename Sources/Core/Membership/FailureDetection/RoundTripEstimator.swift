import ApusPrimitives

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
