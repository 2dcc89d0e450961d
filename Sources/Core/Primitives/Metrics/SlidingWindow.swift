/// What was measured in the last minute, in parts: the oldest one goes as a new one begins.
public struct SlidingWindow<Bucket: Sendable>: Sendable {
    private static var bucketCount: Int64 { 6 }
    private static var bucketDuration: Duration { .nanoseconds(Limits.statsWindow.nanoseconds / bucketCount) }

    /// When it was begun to measure.
    private let start: Instant
    private let empty: Bucket
    private var buckets: [Bucket]
    /// The number of the last one, counted from the beginning.
    private var currentNumber: Int64 = 0

    public init(start: Instant, empty: Bucket) {
        self.start = start
        self.empty = empty
        buckets = [empty]
    }

    /// To be called before anything is noted of that moment.
    public mutating func advance(to now: Instant) {
        let number = bucketNumber(at: now)
        guard number > currentNumber else { return }
        buckets += Array(repeating: empty, count: Int(min(number - currentNumber, Self.bucketCount)))
        buckets.removeFirst(max(0, buckets.count - Int(Self.bucketCount)))
        currentNumber = number
    }

    public mutating func record(at now: Instant, _ change: (inout Bucket) -> Void) {
        advance(to: now)
        record(change)
    }

    /// Changes the part to which it was advanced.
    public mutating func record(_ change: (inout Bucket) -> Void) { change(&buckets[buckets.count - 1]) }

    /// Whether nothing is left of what was noted.
    public func isExpired(at now: Instant) -> Bool { bucketNumber(at: now) - currentNumber >= Self.bucketCount }

    /// - Returns: the oldest part first, and how long was measured.
    public func snapshot(at now: Instant) -> (parts: [Bucket], span: Duration) {
        var current = self
        current.advance(to: now)
        let elapsedInBucket = Duration.nanoseconds((now - start).nanoseconds % Self.bucketDuration.nanoseconds)
        return (current.buckets, min(now - start, Self.bucketDuration * Int(Self.bucketCount - 1) + elapsedInBucket))
    }

    private func bucketNumber(at now: Instant) -> Int64 { (now - start).nanoseconds / Self.bucketDuration.nanoseconds }
}

extension Limits {
    /// What is told of queues and types of tasks is about this time.
    public static let statsWindow = Duration.seconds(60)
}
