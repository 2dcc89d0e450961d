/// A classic Prometheus histogram of durations: a count per bucket, and the sum of all samples.
///
/// The counts only increase. A `DurationSketch` has finer buckets, and is used for recent samples only.
public struct Histogram: Hashable, Sendable {
    /// The upper bounds of the buckets in seconds, in ascending order.
    public let bounds: [Double]
    /// The number of samples in each bucket (not cumulative). The last element counts the samples above all bounds.
    public private(set) var counts: [UInt64]
    /// The sum of all samples, in seconds.
    public private(set) var sum: Double

    public init(bounds: [Double]) {
        self.init(bounds: bounds, counts: Array(repeating: 0, count: bounds.count + 1), sum: 0)
    }

    /// Creates a histogram from existing counts.
    ///
    /// - Parameter counts: The count of each bucket. Must have one more element than `bounds`.
    public init(bounds: [Double], counts: [UInt64], sum: Double) {
        precondition(
            counts.count == bounds.count + 1, "A histogram needs one count per bound, plus one for larger values.")
        self.bounds = bounds
        self.counts = counts
        self.sum = sum
    }

    public mutating func add(_ duration: Duration) {
        let seconds = duration.secondsValue
        counts[Self.bucketIndex(ofSeconds: seconds, upperBounds: bounds)] += 1
        sum += seconds
    }

    public static func bucketIndex(ofSeconds seconds: Double, upperBounds bounds: [Double]) -> Int {
        // A linear search is fast enough, because there are few bounds and most durations are short.
        bounds.firstIndex { seconds <= $0 } ?? bounds.count
    }
}
