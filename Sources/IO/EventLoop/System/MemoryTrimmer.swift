import ApusCLibuv
public import Dispatch

/// Gives memory back to the system that was freed, and that the allocator keeps for later: after a million tasks most of it.
///
/// An allocation meanwhile may wait for tens of milliseconds. So it is done once after each time of work, when the process has
/// become quiet.
public final class MemoryTrimmer: Sendable {
    private let queue: DispatchQueue

    /// Watches as long as it lives.
    ///
    /// - Parameter queue: where it is done; nothing urgent may come after it there.
    public init(on queue: DispatchQueue) {
        self.queue = queue
        scheduleIdleCheck(IdleDetector())
    }

    private func scheduleIdleCheck(_ detector: IdleDetector) {
        queue.asyncAfter(deadline: .now() + IdleDetector.interval) { [weak self] in
            guard let self else { return }
            var detector = detector
            if detector.becameIdle(cpuMicroseconds: clock()) { malloc_trim(0) }
            scheduleIdleCheck(detector)
        }
    }

    /// Tells the end of a time of work by the processor time that the process has used.
    struct IdleDetector: Sendable {
        static let interval = DispatchTimeInterval.seconds(10)
        /// Of one processor, in thousandths: more is work, and less than the second is quiet.
        private static let busyThresholdPermille = 200
        private static let idleThresholdPermille = 50

        private var lastCPUMicroseconds = 0
        private var wasBusy = false

        /// - Parameter time: in microseconds; to be called after each interval.
        mutating func becameIdle(cpuMicroseconds time: Int) -> Bool {
            let share = (time &- lastCPUMicroseconds) / 10_000
            lastCPUMicroseconds = time
            if share >= Self.busyThresholdPermille { wasBusy = true }
            guard wasBusy, share < Self.idleThresholdPermille else { return false }
            wasBusy = false
            return true
        }
    }
}
