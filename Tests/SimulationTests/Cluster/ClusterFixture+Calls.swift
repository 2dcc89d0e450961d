import ApusService
import Synchronization
import Testing

@testable import ApusSimulator

extension ClusterFixture {
    /// Calls `body` on the node's service and runs the simulation until the call returns.
    func call<Value: Sendable>(at node: Int, _ body: @escaping @Sendable (any ClusterService) async -> Value) throws
        -> Value
    {
        let response = ResponseBox<Value>()
        world.nodes[node].callService(body) { response.value = $0 }
        world.run(until: { response.value != nil }, atMost: .seconds(20))
        return try #require(response.value)
    }

    /// Calls `body` on the node's service, and returns nil if the node does not respond within 15 seconds.
    func response<Value: Sendable>(from node: Int, _ body: @escaping @Sendable (any ClusterService) async -> Value)
        -> Value?
    {
        let response = ResponseBox<Value>()
        world.nodes[node].callService(body) { response.value = $0 }
        _ = waitUntil(timeout: .seconds(15)) { response.value != nil }
        return response.value
    }
}

/// Passes a response from a callback to the test that waits for it.
final class ResponseBox<Value: Sendable>: Sendable {
    private let lockedValue = Mutex<Value?>(nil)

    var value: Value? {
        get { lockedValue.withLock { $0 } }
        set { lockedValue.withLock { $0 = newValue } }
    }
}
