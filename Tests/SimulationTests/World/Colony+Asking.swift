import ApusService
import Testing

@testable import ApusSimulator

extension Colony {
    private final class Answer<Value>: @unchecked Sendable { var value: Value? }

    /// Lets the world go on until the node has answered.
    func ask<Value: Sendable>(at node: Int, _ body: @escaping @Sendable (any ClusterService) async -> Value) throws
        -> Value
    {
        let answer = Answer<Value>()
        world.nodes[node].call(body) { answer.value = $0 }
        world.run(until: { answer.value != nil }, atMost: .seconds(20))
        return try #require(answer.value)
    }
}
