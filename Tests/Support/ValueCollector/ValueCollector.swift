import Dispatch
import Synchronization

/// Collects values from callbacks, and lets a test wait for them with a timeout.
package final class ValueCollector<Value: Sendable>: Sendable {
    package struct TimeoutError: Error, CustomStringConvertible {
        package let description: String
    }

    private struct Waiter {
        let condition: @Sendable ([Value]) -> Bool
        let continuation: CheckedContinuation<[Value]?, Never>
    }

    private struct State {
        var values: [Value] = []
        var waiters: [Int: Waiter] = [:]
        var lastWaiterID = 0
    }

    private let state = Mutex(State())

    package init() {}

    package var values: [Value] { state.withLock { $0.values } }

    package func append(_ value: Value) {
        let satisfied = state.withLock { state in
            state.values.append(value)
            let satisfied = state.waiters.filter { $0.value.condition(state.values) }
            for id in satisfied.keys { state.waiters[id] = nil }
            return satisfied.values.map { ($0.continuation, state.values) }
        }
        for (continuation, values) in satisfied { continuation.resume(returning: values) }
    }

    /// Waits until the collected values satisfy the condition, and returns them. Throws on timeout.
    @discardableResult
    package func wait(
        within timeout: Duration = .seconds(20), until condition: @escaping @Sendable ([Value]) -> Bool
    ) async throws -> [Value] {
        let found: [Value]? = await withCheckedContinuation { continuation in
            let (id, currentValues): (Int, [Value]?) = state.withLock { state in
                if condition(state.values) { return (0, state.values) }
                state.lastWaiterID += 1
                state.waiters[state.lastWaiterID] = Waiter(condition: condition, continuation: continuation)
                return (state.lastWaiterID, nil)
            }
            if let currentValues { return continuation.resume(returning: currentValues) }
            let (seconds, attoseconds) = timeout.components
            let time = DispatchTime.now() + Double(seconds) + Double(attoseconds) / 1e18
            DispatchQueue.global().asyncAfter(deadline: time) { [self] in
                let waiter = state.withLock { $0.waiters.removeValue(forKey: id) }
                waiter?.continuation.resume(returning: nil)
            }
        }
        guard let found else {
            throw TimeoutError(
                description: "after \(timeout) there were \(values.count), the last \(values.suffix(10))")
        }
        return found
    }

    @discardableResult
    package func wait(count: Int, within timeout: Duration = .seconds(20)) async throws -> [Value] {
        try await wait(within: timeout) { $0.count >= count }
    }
}
