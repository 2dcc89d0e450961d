import ApusPrimitives
import ApusService
import ApusTaskLedger
import Synchronization
import Testing

@testable import ApusSimulator

/// The result of a call that is still in progress.
final class PendingResult<Value: Sendable>: Sendable {
    fileprivate let stored = Mutex<Value?>(nil)

    var value: Value? { stored.withLock { $0 } }
}

extension APICluster {
    func startCall<Value: Sendable>(at node: Int, _ body: @escaping @Sendable (any ClusterService) async -> Value)
        -> PendingResult<Value>
    {
        let result = PendingResult<Value>()
        world.nodes[node].callService(body) { value in result.stored.withLock { $0 = value } }
        return result
    }

    func startSQSCall(_ action: String, _ fields: String, at node: Int) -> PendingResult<Response> {
        let result = PendingResult<Response>()
        world.nodes[node].callSQS(action, fields) { value in result.stored.withLock { $0 = value } }
        return result
    }

    func drainNode(_ node: Int) throws {
        try post("/api/nodes/\(world.nodes[node].name)/drain")
        world.run(for: .seconds(2))
    }

    /// In a cluster of three, starts a call at the node that has no replica of the task, and kills the task's owner once
    /// the resulting entries are on their way to the replica. Returns the call's result after the failover.
    func killOwnerBeforeCommit<Value>(of id: String, _ start: (Int) -> PendingResult<Value>) throws -> Value {
        let name = try get(id)["node"]
        let owner = try #require(world.nodes.first { $0.name.rawValue == name })
        let ledger = try #require(owner.inspect { $0.view?.ledgers.first { $0.primary.name == owner.name } } ?? nil)
        let replica = try #require(world.nodes.first { $0.name == ledger.secondaries.first?.name })
        replica.pause()
        let result = start(try #require(world.nodes.firstIndex { $0 !== owner && $0 !== replica }))
        world.run(for: .milliseconds(800))
        owner.crash(.kill)
        replica.resume()
        try wait(for: "the response") { result.value != nil }
        try waitUntilReplicated()
        return try #require(result.value)
    }
}
