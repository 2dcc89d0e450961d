/// The executor that runs actor jobs on the event loop of a simulated process.
///
/// The process outlives its executors, because the timeline retains dead processes. `@unchecked`: `process` is set
/// once, before the first job.
final class VirtualSerialExecutor: SerialExecutor, @unchecked Sendable {
    unowned(unsafe) var process: VirtualProcess?

    func enqueue(_ job: consuming ExecutorJob) { process?.enqueue(UnownedJob(job), on: .actor) }
    func isIsolatingCurrentContext() -> Bool? { process?.isCurrent }

    func checkIsolated() {
        precondition(
            process?.isCurrent == true, "This actor must run on the event loop of its simulated node.")
    }
}

/// The executor for Swift tasks that prefer the event loop. `@unchecked`: `process` is set once, before the first job.
final class VirtualLoopTaskExecutor: TaskExecutor, @unchecked Sendable {
    unowned(unsafe) var process: VirtualProcess?

    func enqueue(_ job: consuming ExecutorJob) { process?.enqueue(UnownedJob(job), on: .loopTask) }
}

/// The executor that replaces Swift's global thread pool. `@unchecked`: `process` is set once, before the first job.
final class VirtualPoolExecutor: TaskExecutor, @unchecked Sendable {
    unowned(unsafe) var process: VirtualProcess?

    func enqueue(_ job: consuming ExecutorJob) { process?.enqueue(UnownedJob(job), on: .pool) }
}
