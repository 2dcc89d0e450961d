/// How many durations came up to each of some bounds, and their sum: a classic histogram of Prometheus.
///
/// A `DurationSketch` is finer, and forgets; this one only grows.
public struct Histogram: Hashable, Sendable {
    /// In seconds, ascending.
    public let bounds: [Double]
    /// Of each bound those that are above the one before; the last place has what is above all of them.
    public private(set) var counts: [UInt64]
    /// In seconds.
    public private(set) var sum: Double

    public init(bounds: [Double]) {
        self.init(bounds: bounds, counts: Array(repeating: 0, count: bounds.count + 1), sum: 0)
    }

    /// - Parameter counts: one more than bounds.
    public init(bounds: [Double], counts: [UInt64], sum: Double) {
        precondition(
            counts.count == bounds.count + 1, "A histogram needs one count per bound, plus one for larger values.")
        self.bounds = bounds
        self.counts = counts
        self.sum = sum
    }

    public mutating func add(_ duration: Duration) {
        let seconds = duration.secondsValue
        counts[Self.bucketIndex(of: seconds, in: bounds)] += 1
        sum += seconds
    }

    public static func bucketIndex(of seconds: Double, in bounds: [Double]) -> Int {
        // They are few, and most durations are short.
        bounds.firstIndex { seconds <= $0 } ?? bounds.count
    }
}
