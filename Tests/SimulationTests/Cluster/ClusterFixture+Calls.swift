import ApusService
import Testing

@testable import ApusSimulator

extension ClusterFixture {
    private final class ResponseBox<Value>: @unchecked Sendable { var value: Value? }

    /// Calls `body` on the node's service and runs the simulation until the call returns.
    func call<Value: Sendable>(at node: Int, _ body: @escaping @Sendable (any ClusterService) async -> Value) throws
        -> Value
    {
        let response = ResponseBox<Value>()
        world.nodes[node].callService(body) { response.value = $0 }
        world.run(until: { response.value != nil }, atMost: .seconds(20))
        return try #require(response.value)
    }
}
