/// A histogram of durations from one microsecond to about 13 days, with eight buckets per power of two (HdrHistogram's
/// layout with three significant bits).
///
/// The relative error of a quantile is at most 6.3%. Sketches are mergeable: a cluster's sketch is the sum of its
/// nodes' sketches.
public struct DurationSketch: Hashable, Sendable {
    /// The count of each bucket, without trailing zeros.
    public private(set) var counts: [UInt32] = []

    public init() {}

    /// Returns nil if `counts` has more than `bucketCount` elements or ends with a zero.
    public init?(counts: [UInt32]) {
        guard counts.count <= Self.bucketCount, counts.last != 0 else { return nil }
        self.counts = counts
    }

    public static let bucketCount = 8 * 38

    public var total: UInt64 { counts.reduce(0) { $0 + UInt64($1) } }

    public mutating func add(_ duration: Duration) {
        let bucket = Self.bucketIndex(ofMicroseconds: duration.nanoseconds / 1000)
        if bucket >= counts.count { counts += Array(repeating: 0, count: bucket + 1 - counts.count) }
        if counts[bucket] < .max { counts[bucket] += 1 }
    }

    public mutating func add(_ other: DurationSketch) {
        if other.counts.count > counts.count {
            counts += Array(repeating: 0, count: other.counts.count - counts.count)
        }
        for (bucket, count) in other.counts.enumerated() {
            let (sum, overflow) = counts[bucket].addingReportingOverflow(count)
            counts[bucket] = overflow ? .max : sum
        }
    }

    /// Returns the sketch without the samples of `part`.
    public func subtracting(_ part: DurationSketch) -> DurationSketch {
        var rest = self
        for (bucket, count) in zip(counts.indices, part.counts) { rest.counts[bucket] -= min(count, counts[bucket]) }
        while rest.counts.last == 0 { rest.counts.removeLast() }
        return rest
    }

    /// Returns the duration that `fraction` (0...1) of the samples do not exceed, or nil if the sketch is empty.
    public func quantile(_ fraction: Double) -> Duration? {
        let total = total
        guard total > 0 else { return nil }
        let rank = max(1, UInt64((fraction * Double(total)).rounded(.up)))
        var cumulative: UInt64 = 0
        for (bucket, count) in counts.enumerated() {
            cumulative += UInt64(count)
            if cumulative >= rank { return .microseconds(Self.midpoint(ofBucket: bucket)) }
        }
        return nil
    }

    /// The mean duration, accurate to 6.3%. Nil if the sketch is empty.
    public var mean: Duration? {
        let total = total
        guard total > 0 else { return nil }
        let sum = counts.enumerated().reduce(0.0) {
            $0 + Double($1.element) * Double(Self.midpoint(ofBucket: $1.offset))
        }
        return .microseconds(Int64(sum / Double(total)))
    }

    /// Returns the bucket index of a duration. Values below 8 have one bucket each. For larger values, the three bits
    /// after the leading 1 select the bucket within the power of two.
    private static func bucketIndex(ofMicroseconds microseconds: Int64) -> Int {
        guard microseconds >= 8 else { return Int(max(0, microseconds)) }
        let exponent = 63 - microseconds.leadingZeroBitCount
        let fraction = Int(microseconds >> (exponent - 3)) & 7
        return min((exponent - 2) * 8 + fraction, bucketCount - 1)
    }

    private static func midpoint(ofBucket bucket: Int) -> Int64 {
        guard bucket >= 8 else { return Int64(bucket) }
        let exponent = bucket / 8 + 2
        let low = Int64(8 + bucket % 8) << (exponent - 3)
        return low + (Int64(1) << (exponent - 3)) / 2
    }
}
