import ApusTaskExecution
import Foundation
import Synchronization
import Testing

@testable import ApusTaskHandlers

@Suite(.timeLimit(.minutes(1))) struct OffloadPoolTests {
    /// Blocks one pool thread until the gate is opened or the job is cancelled.
    final class Gate: Sendable {
        private let opened = Atomic(false)
        private let entered = Atomic(false)

        func open() { opened.store(true, ordering: .releasing) }

        func blockUntilOpened(_ flag: CancellationFlag) throws {
            entered.store(true, ordering: .releasing)
            while !opened.load(ordering: .acquiring) {
                try flag.throwIfCancelled()
                sched_yield()
            }
        }

        func waitUntilEntered() async {
            while !entered.load(ordering: .acquiring) { await Task.yield() }
        }
    }

    @Test func runningJobObservesCancellation() async {
        let pool = OffloadPool(width: 1)
        let gate = Gate()
        let task = Task { try await pool.run { try gate.blockUntilOpened($0) } }
        await gate.waitUntilEntered()
        task.cancel()
        await #expect(throws: CancellationError.self) { try await task.value }
    }

    @Test func cancelledQueuedJobDoesNotStart() async throws {
        let pool = OffloadPool(width: 1)
        let gate = Gate()
        async let first: Void = pool.run { try gate.blockUntilOpened($0) }
        await gate.waitUntilEntered()
        let second = Task { try await pool.run { _ in Issue.record("the job started") } }
        second.cancel()
        gate.open()
        await #expect(throws: CancellationError.self) { try await second.value }
        try await first
    }

    @Test func jobOverTheLimitIsRejectedAsRetryable() async throws {
        let pool = OffloadPool(width: 1)
        let gate = Gate()
        let jobs = HandlerLimits.offloadedJobs + 10
        let rejected = await withTaskGroup(of: HandlerError?.self) { group in
            for _ in 0..<jobs {
                group.addTask {
                    do {
                        try await pool.run { try gate.blockUntilOpened($0) }
                        return nil
                    } catch {
                        return error as? HandlerError
                    }
                }
            }
            // The pool is full, so the rejected jobs finish first.
            var rejected: [HandlerError] = []
            for await outcome in group {
                if let outcome { rejected.append(outcome) }
                if rejected.count == 10 { gate.open() }
            }
            return rejected
        }
        #expect(rejected.count == 10)
        #expect(rejected.allSatisfy { $0.type == "busy" && $0.isRetryable })
    }
}
