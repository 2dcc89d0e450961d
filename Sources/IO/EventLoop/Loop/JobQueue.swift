import ApusCLibuv
import Dispatch
import Glibc
import Synchronization

/// A unit of work for the loop. The executors are unowned because the loop holds them and outlives every job that it
/// runs.
enum LoopJob: Sendable {
    case actor(UnownedJob, UnownedSerialExecutor)
    case task(UnownedJob, UnownedTaskExecutor)
    case action(@Sendable () -> Void)

    func run() {
        switch self {
        case .actor(let job, let executor): job.runSynchronously(on: executor)
        case .task(let job, let executor): job.runSynchronously(on: executor)
        case .action(let action): action()
        }
    }
}

/// The FIFO queue of a loop's jobs.
///
/// Jobs from the loop's own thread are appended without a lock. Jobs from other threads go to an inbox, and only a
/// thread that finds the inbox empty wakes the loop. One drain runs at most `batchSize` jobs, so that a chain of jobs
/// cannot starve I/O.
///
/// The queue has two states:
/// - open: Jobs run on the loop's thread.
/// - closed: The loop's thread is about to exit, and jobs run on a serial fallback queue. An actor may outlive its
///   loop, and dropping a job would leak its task.
///
/// `@unchecked`: `local` and `head` are accessed only by the loop's thread, and only while the queue is open. All other
/// state is atomic or protected by `shared`.
final class JobQueue: @unchecked Sendable {
    /// The maximum number of jobs per drain.
    static let batchSize = 512
    /// The maximum number of jobs that run on the loop's thread while it closes. Any others move to the fallback queue.
    static let finalJobs = 1 << 20

    private struct Shared {
        var inbox: [LoopJob] = []
        /// The handle that wakes the loop. `uv_async_send` is libuv's only thread-safe function. It is called under the
        /// same lock under which the handle is detached before being closed.
        var wake: UnsafeMutablePointer<uv_async_t>?
        var isClosed = false
    }

    private let shared = Lock(Shared())
    /// The pthread ID of the loop's thread. Zero before the loop starts and after it closes.
    private let thread = Atomic<UInt>(0)
    private let fallbackQueue = DispatchQueue(label: "apus.loop.late")
    private let fallbackQueueKey = DispatchSpecificKey<Bool>()
    private let usesFallbackQueue = Atomic<Bool>(false)

    private var local: [LoopJob] = []
    private var head = 0

    init() { fallbackQueue.setSpecific(key: fallbackQueueKey, value: true) }

    /// Whether the caller is the loop's thread and the queue is still open.
    var isOnThread: Bool { thread.load(ordering: .relaxed) == UInt(pthread_self()) }

    /// Whether the caller runs in the context that executes jobs: the loop's thread or, after closing, the fallback
    /// queue.
    var isCurrent: Bool {
        if isOnThread { return true }
        return usesFallbackQueue.load(ordering: .acquiring) && DispatchQueue.getSpecific(key: fallbackQueueKey) == true
    }

    /// Makes the calling thread the one that drains the queue. `wake` must stay valid until `detachWakeHandle()`.
    func bindToCurrentThread(wake: UnsafeMutablePointer<uv_async_t>) {
        thread.store(UInt(pthread_self()), ordering: .relaxed)
        shared.withLock { shared in
            shared.wake = wake
            if !shared.inbox.isEmpty { uv_async_send(wake) }
        }
    }

    /// Adds a job to the queue. Can be called from any thread.
    ///
    /// - Parameter executorOwner: An object that keeps the job's executor alive after the loop has closed.
    func enqueue(_ job: LoopJob, executorOwner: some AnyObject & Sendable) {
        if isOnThread {
            local.append(job)
            return
        }
        shared.withLock { shared in
            if shared.isClosed {
                fallbackQueue.async { withExtendedLifetime(executorOwner) { job.run() } }
                return
            }
            shared.inbox.append(job)
            if shared.inbox.count == 1, let wake = shared.wake { uv_async_send(wake) }
        }
    }

    /// Runs up to `batchSize` jobs while `shouldContinue` returns true, and returns whether jobs remain.
    /// `shouldContinue` is called before each job, but the first job always runs. Must be called on the loop.
    func runBatchAndReturnIfMoreRemain(while shouldContinue: () -> Bool = { true }) -> Bool {
        moveInboxToLocalQueue()
        var budget = Self.batchSize
        while budget > 0, head < local.count, shouldContinue() || budget == Self.batchSize {
            let job = local[head]
            head += 1
            budget -= 1
            job.run()
        }
        if head == local.count {
            local.removeAll(keepingCapacity: local.capacity <= 4 * Self.batchSize)
            head = 0
        } else if head >= 2 * Self.batchSize {
            // Remove the jobs that have already run. A job that keeps re-enqueuing itself never lets the queue become
            // empty, so the array would otherwise grow forever.
            local.removeSubrange(..<head)
            head = 0
        }
        return head < local.count
    }

    private func moveInboxToLocalQueue() {
        shared.withLock { shared in
            guard !shared.inbox.isEmpty else { return }
            if local.isEmpty {
                swap(&local, &shared.inbox)
            } else {
                local.append(contentsOf: shared.inbox)
                shared.inbox.removeAll(keepingCapacity: true)
            }
        }
    }

    /// Detaches the wake handle. No thread uses the handle after this method returns.
    func detachWakeHandle() { shared.withLock { $0.wake = nil } }

    /// Closes the queue. First runs up to about `maxFinalJobs` of the remaining jobs, then sends all other jobs,
    /// including future ones, to the fallback dispatch queue.
    ///
    /// Must be called on the loop's thread. If the loop never started, its deinitializer calls this method instead,
    /// with `maxFinalJobs` set to 0.
    func close(executorOwner: some AnyObject & Sendable, maxFinalJobs: Int) {
        var budget = maxFinalJobs
        while true {
            while budget > 0, runBatchAndReturnIfMoreRemain() { budget -= Self.batchSize }
            budget -= 1
            let isClosed = shared.withLock { shared in
                guard budget <= 0 || (shared.inbox.isEmpty && head == local.count) else { return false }
                shared.isClosed = true
                // Only one thread may run jobs at a time. Unregister the loop's thread before the fallback queue starts
                // running jobs.
                thread.store(0, ordering: .relaxed)
                usesFallbackQueue.store(true, ordering: .releasing)
                for job in local[head...] + shared.inbox {
                    fallbackQueue.async { withExtendedLifetime(executorOwner) { job.run() } }
                }
                shared.inbox = []
                local = []
                head = 0
                return true
            }
            if isClosed { return }
        }
    }
}
