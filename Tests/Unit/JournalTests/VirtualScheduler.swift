import ApusEventLoop
import ApusPrimitives

/// A scheduler with a virtual clock, which runs jobs on the test's thread when the test requests it.
///
/// `@unchecked`: only used by one test, on one thread.
final class VirtualScheduler: Scheduler, @unchecked Sendable {
    private final class Action: ScheduledAction, @unchecked Sendable {
        var run: (() -> Void)?
        init(_ run: @escaping () -> Void) { self.run = run }
        func cancel() { run = nil }
    }

    /// Satisfies `Scheduler`. The code under test never enqueues a job on this executor.
    private final class UnusedExecutor: SerialExecutor, TaskExecutor {
        func enqueue(_ job: consuming ExecutorJob) {
            preconditionFailure("This scheduler does not support asynchronous work.")
        }
    }

    private let executor = UnusedExecutor()
    private var jobs: [() -> Void] = []
    private var timers: [(due: Instant, action: Action)] = []
    private(set) var now = Instant(nanoseconds: 1_000_000_000)

    var serialExecutor: UnownedSerialExecutor { executor.asUnownedSerialExecutor() }
    var isCurrent: Bool { true }
    var taskExecutor: any TaskExecutor { executor }
    /// The offset of the wall clock, in microseconds.
    var wallClockOffset: Int64 = 0
    var microsecondsSince1970: UInt64 { UInt64(1_700_000_000_000_000 + wallClockOffset + now.nanoseconds / 1000) }

    func execute(_ job: @escaping @Sendable () -> Void) { jobs.append(job) }
    func execute(in _: TurnPhase, _ job: @escaping () -> Void) { jobs.append(job) }

    func schedule(after delay: Duration, _ action: @escaping () -> Void) -> any ScheduledAction {
        let action = Action(action)
        timers.append((now + delay, action))
        return action
    }

    /// Runs jobs until the queue is empty.
    func runUntilIdle() {
        while !jobs.isEmpty {
            let batch = jobs
            jobs = []
            for job in batch { job() }
        }
    }

    /// Advances the clock, and runs all jobs and timers that become due.
    func advance(_ duration: Duration) {
        let end = now + duration
        runUntilIdle()
        while let index = timers.indices.min(by: { timers[$0].due < timers[$1].due }), timers[index].due <= end {
            let timer = timers.remove(at: index)
            now = max(now, timer.due)
            timer.action.run?()
            runUntilIdle()
        }
        now = end
    }
}
