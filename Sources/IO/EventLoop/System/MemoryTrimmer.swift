import ApusCLibuv
public import Dispatch

/// Returns freed memory that the allocator has retained to the operating system. After a node has run a million tasks,
/// this retained memory makes up most of the process's memory usage.
///
/// Trimming can block concurrent allocations for tens of milliseconds, so it runs only once after each busy period,
/// when the process has become idle.
public final class MemoryTrimmer: Sendable {
    private let queue: DispatchQueue

    /// Starts monitoring CPU usage, until this object is deallocated.
    ///
    /// - Parameter queue: The queue on which memory is trimmed. Must not run latency-sensitive work.
    public init(on queue: DispatchQueue) {
        self.queue = queue
        scheduleIdleCheck(IdleDetector())
    }

    /// Trims at once, on the calling thread.
    public static func trimNow() { malloc_trim(0) }

    private func scheduleIdleCheck(_ detector: IdleDetector) {
        queue.asyncAfter(deadline: .now() + IdleDetector.interval) { [weak self] in
            guard let self else { return }
            var detector = detector
            if detector.becameIdle(cpuMicroseconds: clock()) { malloc_trim(0) }
            scheduleIdleCheck(detector)
        }
    }

    /// Detects the end of a busy period from the CPU time that the process has used.
    struct IdleDetector: Sendable {
        static let interval = DispatchTimeInterval.seconds(10)
        /// The CPU usage at or above which the process counts as busy, in thousandths of one CPU.
        private static let busyThresholdPermille = 200
        private static let idleThresholdPermille = 50

        private var lastCPUMicroseconds = 0
        private var wasBusy = false

        /// Returns whether a busy period has just ended. Must be called once per `interval`.
        ///
        /// - Parameter time: The process's total CPU time, in microseconds.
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
