import ApusEventLoop
import DequeModule

/// Runs long jobs, such as searches, in short slices, and yields to the event loop between slices.
final class SliceRunner {
    private let scheduler: any Scheduler
    /// The unfinished jobs, in the order of their next slices.
    private var jobs: Deque<() -> Bool> = []

    init(on scheduler: any Scheduler) { self.scheduler = scheduler }

    /// Calls `slice` repeatedly until it returns true. Concurrent jobs run round-robin, so other work waits for only
    /// one slice, however many jobs are active.
    func runUntilTrue(_ slice: @escaping () -> Bool) {
        // If no other job is queued, run the first slice immediately, because most jobs (such as searches) finish in
        // one slice. Otherwise, only queue the job. If every request ran its first slice immediately, a burst of
        // requests could block the event loop.
        if jobs.isEmpty, slice() { return }
        jobs.append(slice)
        if jobs.count == 1 { scheduleNextSlice() }
    }

    private func scheduleNextSlice() { scheduler.executeLater { [self] in runNextSlice() } }

    private func runNextSlice() {
        guard let slice = jobs.first else { return }
        let isOver = slice()
        jobs.removeFirst()
        if !isOver { jobs.append(slice) }
        if !jobs.isEmpty { scheduleNextSlice() }
    }
}
