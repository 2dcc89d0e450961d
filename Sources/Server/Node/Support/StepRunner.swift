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
        // Most searches finish in their first step, so run that step now if no other job is queued. Otherwise, queue
        // the job, so that a burst of requests cannot block the event loop with one step each.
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
