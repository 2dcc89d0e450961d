import ApusEventLoop
import DequeModule

/// Runs long jobs, such as searches, in short steps, and yields to the event loop between steps.
///
/// `@unchecked`: accessed only on the event loop.
final class StepRunner: @unchecked Sendable {
    private let scheduler: any Scheduler
    /// The unfinished jobs, in the order of their next steps.
    private var jobs: Deque<() -> Bool> = []

    init(on scheduler: any Scheduler) { self.scheduler = scheduler }

    /// Calls `step` repeatedly until it returns true. Concurrent jobs run round-robin, so other work waits for only
    /// one step, however many jobs are active.
    func runUntilTrue(_ step: @escaping () -> Bool) {
        // If no other job is queued, run the first step immediately, because most jobs (such as searches) finish in one
        // step. Otherwise, only queue the job. If every request ran its first step immediately, a burst of requests
        // could block the event loop.
        if jobs.isEmpty, step() { return }
        jobs.append(step)
        if jobs.count == 1 { scheduleNextStep() }
    }

    private func scheduleNextStep() { scheduler.execute { [self] in runNextStep() } }

    private func runNextStep() {
        guard let step = jobs.first else { return }
        let isOver = step()
        jobs.removeFirst()
        if !isOver { jobs.append(step) }
        if !jobs.isEmpty { scheduleNextStep() }
    }
}
