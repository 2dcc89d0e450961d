import ApusEventLoop
import Foundation
import Synchronization

/// Makes the jobs of built-in handlers wait until their estimated memory fits a budget.
///
/// Jobs start in order of arrival. A job that exceeds the whole budget runs alone. Waiting blocks the thread, so this is
/// only for jobs in `OffloadPool`.
final class HandlerMemory: Sendable {
    private struct State {
        var reservedBytes = 0
        var waiting: [UInt64] = []  // Bound: one entry per thread of the pool.
        var lastTicket: UInt64 = 0
    }

    private let budget: Int?
    private let state = Mutex(State())

    /// - Parameter budget: The bytes that all jobs together may use, or nil if there is no limit.
    init(budget: Int? = nil) { self.budget = budget }

    func withReservation<Value>(ofBytes bytes: Int, _ flag: CancellationFlag, _ job: () throws -> Value) throws -> Value
    {
        guard let budget else { return try job() }
        try reserve(bytes, within: budget, flag)
        defer {
            // The next job may run on another thread, which cannot reuse the memory that this one has freed.
            if bytes >= HandlerLimits.trimmedJobBytes { MemoryTrimmer.trimNow() }
            state.withLock { $0.reservedBytes -= bytes }
        }
        return try job()
    }

    private func reserve(_ bytes: Int, within budget: Int, _ flag: CancellationFlag) throws(CancellationError) {
        let ticket = state.withLock { state in
            state.lastTicket += 1
            state.waiting.append(state.lastTicket)
            return state.lastTicket
        }
        defer { state.withLock { $0.waiting.removeAll { $0 == ticket } } }
        func tryReserve(in state: inout State) -> Bool {
            guard state.waiting.first == ticket, state.reservedBytes == 0 || state.reservedBytes + bytes <= budget
            else { return false }
            state.reservedBytes += bytes
            return true
        }
        while !state.withLock({ tryReserve(in: &$0) }) {
            try flag.throwIfCancelled()
            Thread.sleep(forTimeInterval: HandlerLimits.memoryPollSeconds)
        }
    }
}
