import Dispatch
import Foundation
import Synchronization

// Swift's global executor has one thread per processor, so code that computes or blocks can occupy all of it. Serial
// dispatch queues get threads regardless, which is why both executors here consist of them.

/// Runs the library's own work, such as lease renewal and timers, which must never wait for user code.
final class LibraryExecutor: SerialExecutor, TaskExecutor {
    static let shared = LibraryExecutor()

    let queue = DispatchQueue(label: "apus.library")

    func checkIsolated() { dispatchPrecondition(condition: .onQueue(queue)) }

    func enqueue(_ job: consuming ExecutorJob) {
        let job = UnownedJob(job)
        queue.async {
            job.runSynchronously(isolatedTo: self.asUnownedSerialExecutor(), taskExecutor: self.asUnownedTaskExecutor())
        }
    }
}

extension Task where Failure == Never {
    /// Starts a Swift task on `LibraryExecutor`.
    @discardableResult
    static func onLibraryThread(_ operation: @escaping @Sendable () async -> Success) -> Task {
        Task(executorPreference: LibraryExecutor.shared, operation: operation)
    }
}

extension Task where Failure == any Error {
    /// Starts a throwing Swift task on `LibraryExecutor`.
    static func onLibraryThread(_ operation: @escaping @Sendable () async throws -> Success) -> Task {
        Task(executorPreference: LibraryExecutor.shared, operation: operation)
    }
}

/// Runs handlers on up to one thread per slot, so that a busy handler delays neither other handlers nor the rest of
/// the program.
package final class HandlerExecutor: TaskExecutor {
    /// Well below the 255 threads that Dispatch allows for all serial queues of a process.
    private static let maxThreads = 64

    private struct State {
        var jobs: ArraySlice<UnownedJob> = []
        var idleQueues: [DispatchQueue]
        /// The number of threads that are about to look for a job, and that no new job counts on yet.
        var finishingCount = 0
    }

    private let state: Mutex<State>

    package init(slots: Int) {
        // A single handler may use all processors through child tasks.
        let count = max(min(slots, Self.maxThreads), ProcessInfo.processInfo.activeProcessorCount)
        state = Mutex(State(idleQueues: (0..<count).map { _ in DispatchQueue(label: "apus.handlers") }))
    }

    package func enqueue(_ job: consuming ExecutorJob) {
        let job = UnownedJob(job)
        let idleQueue = state.withLock { state -> DispatchQueue? in
            state.jobs.append(job)
            guard state.finishingCount > 0 else { return state.idleQueues.popLast() }
            state.finishingCount -= 1
            return nil
        }
        guard let idleQueue else { return }
        idleQueue.async {
            while let job = self.nextJob(for: idleQueue) { job.runSynchronously(on: self.asUnownedTaskExecutor()) }
        }
    }

    /// Runs the last, short part of a Swift task of this executor. A task that it starts runs next on the same thread,
    /// which saves waking another.
    func finishCurrentTask(with body: () -> Void) {
        state.withLock { $0.finishingCount += 1 }
        body()
        state.withLock { $0.finishingCount = max(0, $0.finishingCount - 1) }
    }

    private func nextJob(for queue: DispatchQueue) -> UnownedJob? {
        state.withLock { state in
            if state.jobs.isEmpty { state.idleQueues.append(queue) }
            return state.jobs.popFirst()
        }
    }
}
