import ApusCLibuv
public import Dispatch

/// Gives memory back to the system that was freed, and that the allocator keeps for later: after a million tasks most of it.
///
/// An allocation meanwhile may wait for tens of milliseconds. So it is done once after each time of work, when the process has
/// become quiet.
public final class SpareMemory: Sendable {
    private let queue: DispatchQueue

    /// Watches as long as it lives.
    ///
    /// - Parameter queue: where it is done; nothing urgent may come after it there.
    public init(on queue: DispatchQueue) {
        self.queue = queue
        look(Watch())
    }

    private func look(_ watch: Watch) {
        queue.asyncAfter(deadline: .now() + Watch.interval) { [weak self] in
            guard let self else { return }
            var watch = watch
            if watch.isQuietAgain(after: clock()) { malloc_trim(0) }
            look(watch)
        }
    }

    /// Tells the end of a time of work by the processor time that the process has used.
    struct Watch: Sendable {
        static let interval = DispatchTimeInterval.seconds(10)
        /// Of one processor, in thousandths: more is work, and less than the second is quiet.
        private static let work = 200
        private static let rest = 50

        private var last = 0
        private var hasWorked = false

        /// - Parameter time: in microseconds; to be called after each interval.
        mutating func isQuietAgain(after time: Int) -> Bool {
            let share = (time &- last) / 10_000
            last = time
            if share >= Self.work { hasWorked = true }
            guard hasWorked, share < Self.rest else { return false }
            hasWorked = false
            return true
        }
    }
}
