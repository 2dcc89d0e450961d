import ApusEventLoop
import ApusTaskExecution
import Foundation
import Synchronization

/// A thread pool for blocking or CPU-intensive work, such as decoding images, reading tables and writing files. It
/// keeps Swift's cooperative pool free for asynchronous work. The pool has dedicated threads, because on Linux,
/// Dispatch queues share their threads with the cooperative pool and would starve it.
///
/// One job runs per core, and the others wait in FIFO order. Beyond `HandlerLimits.offloadedJobs` queued and running
/// jobs, a job fails with the retryable error `busy`.
///
/// Cancelling a job's Swift task sets the job's flag. A running job throws when it next checks the flag, and a queued
/// job does not start. `run` returns only after the job has ended, so no work outlives its attempt.
final class OffloadPool: Sendable {
    static let shared = OffloadPool(width: Processors.available)

    private let queue: OffloadQueue
    private let width: Int
    /// The number of queued and running jobs.
    private let jobs = Atomic(0)

    init(width: Int) {
        let queue = OffloadQueue()
        self.queue = queue
        self.width = width
        for number in 1...width {
            let thread = Thread { while let job = queue.waitForNextJob() { job() } }
            thread.name = "handlers-\(number)"
            thread.start()
        }
    }

    /// Stops the threads. No job is queued at this point, because every caller of `run` retains the pool.
    deinit { queue.close(wakingThreadCount: width) }

    func run<Value: Sendable>(
        _ job: @escaping @Sendable (CancellationFlag) throws -> Value
    ) async throws -> Value {
        defer { jobs.subtract(1, ordering: .relaxed) }
        guard jobs.add(1, ordering: .relaxed).newValue <= HandlerLimits.offloadedJobs else {
            throw HandlerError(
                type: "busy",
                message: "this node's thread pool is full (\(HandlerLimits.offloadedJobs) jobs running or queued)",
                isRetryable: true)
        }
        let flag = CancellationFlag()
        return try await withTaskCancellationHandler {
            try await withCheckedThrowingContinuation { continuation in
                queue.add {
                    continuation.resume(
                        with: Result {
                            try flag.throwIfCancelled()
                            return try job(flag)
                        })
                }
            }
        } onCancel: {
            flag.cancel()
        }
    }
}

/// Signals that a job should stop. Any thread can set the flag, and the job polls it.
final class CancellationFlag: Sendable {
    private let flag = Atomic(false)

    var isCancelled: Bool { flag.load(ordering: .relaxed) }

    func cancel() { flag.store(true, ordering: .relaxed) }

    func throwIfCancelled() throws(CancellationError) {
        if isCancelled { throw CancellationError() }
    }
}

/// A thread-safe FIFO queue of jobs. The caller bounds its length.
private final class OffloadQueue: Sendable {
    typealias Job = @Sendable () -> Void

    private let waiting = Mutex<[Job]>([])
    /// A semaphore that counts the queued jobs. Closing the queue signals it once more per thread, so that every thread
    /// wakes up and exits.
    private let available = DispatchSemaphore(value: 0)

    func add(_ job: @escaping Job) {
        waiting.withLock { $0.append(job) }
        available.signal()
    }

    /// Blocks until a job is available. Returns nil if the queue is closed and the thread should exit.
    func waitForNextJob() -> Job? {
        available.wait()
        return waiting.withLock { $0.isEmpty ? nil : $0.removeFirst() }
    }

    func close(wakingThreadCount: Int) {
        for _ in 0..<wakingThreadCount { available.signal() }
    }
}
