import ApusPrimitives
import ApusTaskLedger

/// The last minute's activity of each queue, for queue reports and autoscaling. `TaskMeter` feeds it.
struct RecentQueueActivity: Sendable {
    /// Bound: at most `Limits.meteredQueues` entries.
    private(set) var windows: [String: SlidingWindow<QueueStatistics>] = [:]
    private var lastSweep = Instant.zero
    /// The time at which the first queue statistic was recorded, or nil if none has been.
    private var firstMeasurementAt: Instant?

    /// Returns the queue's recent statistics, or nil if none were recorded.
    func statistics(ofQueue queue: String, at now: Instant) -> QueueStatistics? {
        windows[queue].map { QueueStatistics($0.snapshot(at: now)) }
    }

    /// Applies `change` to a queue's statistics. If `Limits.meteredQueues` other queues are already measured, first
    /// removes the idle ones. If none can be removed, the change is discarded.
    mutating func update(queue: String, at now: Instant, _ change: (inout QueueStatistics) -> Void) {
        if windows.count >= Limits.meteredQueues, windows[queue] == nil {
            guard now - lastSweep > Limits.statsWindow else { return }
            lastSweep = now
            windows = windows.filter { !$0.value.isExpired(at: now) }
            guard windows.count < Limits.meteredQueues else { return }
        }
        windows[queue, default: SlidingWindow(start: firstMeasurementAt ?? now, empty: QueueStatistics())]
            .updateCurrentBucket(at: now, change)
        if firstMeasurementAt == nil { firstMeasurementAt = now }
    }
}
