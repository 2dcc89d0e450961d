/// The estimated run time of each task type: an exponential moving average in which each sample has a weight of 1/8.
///
/// Clients choose the type names, so the table is cleared when it would exceed `Limits.measuredTypes`.
public struct MeanDurations: Sendable {
    private var means: [String: Duration] = [:]  // Bound: at most `Limits.measuredTypes` entries.

    public init() {}

    /// Returns the estimated run time of a type, or `Limits.assumedDuration` if the type has no samples.
    public func meanDuration(ofTaskType type: String) -> Duration { means[type] ?? Limits.assumedDuration }

    public func hasSamples(forTaskType type: String) -> Bool { means[type] != nil }

    public mutating func record(_ duration: Duration, forTaskType type: String) {
        if means.count >= Limits.measuredTypes, means[type] == nil { means.removeAll() }
        let sample = max(duration, Limits.shortestDuration)
        means[type] = means[type].map { $0 + (sample - $0) / 8 } ?? sample
    }
}

extension Limits {
    public static let measuredTypes = 1000
    /// The run time assumed for a task type that has no samples yet.
    public static let assumedDuration = Duration.milliseconds(50)
    /// The shortest run time that is recorded for a task. Batches of stolen tasks are sized by estimated run time, so
    /// an estimate near zero could make a batch arbitrarily large.
    public static let shortestDuration = Duration.microseconds(50)
    /// The approximate time for which one batch of stolen tasks should keep all slots of the stealing node busy.
    public static let batchTime = Duration.milliseconds(25)
}
