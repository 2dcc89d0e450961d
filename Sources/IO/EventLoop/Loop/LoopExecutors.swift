/// Runs actor jobs on the loop.
///
/// This class is separate from `LoopTaskExecutor` because the two kinds of job are started by different calls, and a
/// single class that conformed to both protocols could not distinguish them.
final class LoopSerialExecutor: SerialExecutor {
    private let queue: JobQueue

    init(queue: JobQueue) { self.queue = queue }

    func enqueue(_ job: consuming ExecutorJob) {
        queue.enqueue(.actor(UnownedJob(job), asUnownedSerialExecutor()), executorOwner: self)
    }

    /// Makes `assumeIsolated` work in C callbacks, which run on the loop's thread outside any job.
    func isIsolatingCurrentContext() -> Bool? { queue.isCurrent }

    func checkIsolated() {
        precondition(queue.isCurrent, "This actor must be called on its node's event loop.")
    }
}

/// Runs Swift tasks that prefer the loop as their executor. Such a task avoids a hop through the global thread pool
/// when it calls from one of the loop's actors to another.
final class LoopTaskExecutor: TaskExecutor {
    private let queue: JobQueue

    init(queue: JobQueue) { self.queue = queue }

    func enqueue(_ job: consuming ExecutorJob) {
        queue.enqueue(.task(UnownedJob(job), asUnownedTaskExecutor()), executorOwner: self)
    }
}
