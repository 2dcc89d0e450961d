/// The measurements of the last minute, in time buckets. The oldest bucket is dropped when a new bucket starts.
public struct SlidingWindow<Bucket: Sendable>: Sendable {
    private static var bucketCount: Int64 { 6 }
    private static var bucketDuration: Duration { .nanoseconds(Limits.statsWindow.nanoseconds / bucketCount) }

    /// The time at which measuring started.
    private let start: Instant
    private let empty: Bucket
    private var buckets: [Bucket]
    /// The number of the newest bucket, counted from `start`.
    private var currentNumber: Int64 = 0

    public init(start: Instant, empty: Bucket) {
        self.start = start
        self.empty = empty
        buckets = [empty]
    }

    /// Moves the window forward to `now`. Call this before recording a measurement for that time.
    public mutating func advance(to now: Instant) {
        let number = bucketNumber(at: now)
        guard number > currentNumber else { return }
        buckets += Array(repeating: empty, count: Int(min(number - currentNumber, Self.bucketCount)))
        buckets.removeFirst(max(0, buckets.count - Int(Self.bucketCount)))
        currentNumber = number
    }

    public mutating func updateCurrentBucket(at now: Instant, _ change: (inout Bucket) -> Void) {
        advance(to: now)
        updateNewestBucket(change)
    }

    /// Updates the newest bucket, as of the last call to `advance(to:)`.
    public mutating func updateNewestBucket(_ change: (inout Bucket) -> Void) { change(&buckets[buckets.count - 1]) }

    /// Returns whether all recorded measurements have left the window.
    public func isExpired(at now: Instant) -> Bool { bucketNumber(at: now) - currentNumber >= Self.bucketCount }

    /// Returns the buckets in the window, oldest first, and the time that they cover.
    public func snapshot(at now: Instant) -> (parts: [Bucket], span: Duration) {
        var current = self
        current.advance(to: now)
        let elapsedInBucket = Duration.nanoseconds((now - start).nanoseconds % Self.bucketDuration.nanoseconds)
        return (current.buckets, min(now - start, Self.bucketDuration * Int(Self.bucketCount - 1) + elapsedInBucket))
    }

    private func bucketNumber(at now: Instant) -> Int64 { (now - start).nanoseconds / Self.bucketDuration.nanoseconds }
}

extension Limits {
    /// The period that queue and task type statistics cover.
    public static let statsWindow = Duration.seconds(60)
}
