import ApusMutator
import ApusPeers
import ApusPrimitives
import ApusTaskLedger
import ApusWire
import Synchronization
import Testing

@testable import ApusNodeCore
@testable import ApusSimulator

/// Tests inter-node RPCs made through `RPCClient.call`.
@Suite(.secondTier) struct RPCTests {
    /// Runs `request` on the first node and returns its result.
    private static func call<Value: Sendable>(
        _ cluster: ClusterFixture, _ request: @escaping @Sendable (NodeContext) async -> Value
    ) throws -> Value {
        let received = ResponseBox<Value>()
        cluster.world.nodes[0].callService({ service in
            guard let service = service as? NodeService else {
                preconditionFailure("expected a call that the node serves")
            }
            return await request(service.node)
        }) { received.value = $0 }
        cluster.world.run(until: { received.value != nil }, atMost: .seconds(15))
        return try #require(received.value)
    }

    @Test func localCallBehavesLikeARemoteCall() throws {
        let cluster = ClusterFixture(WorldSettings(seed: 3, nodes: 2))
        #expect(cluster.waitUntilConverged())
        cluster.submit(1, to: 0)
        cluster.submit(1, to: 1)
        cluster.world.run(for: .seconds(1))
        let names = cluster.world.nodes.map(\.name)
        for task in cluster.accepted {
            let statuses = try Self.call(cluster) { node in
                var statuses: [TaskStatus?] = []
                for name in names {
                    let response = await node.rpc.call(.inspect, task.id, at: name, within: .seconds(2))
                    statuses.append((try? response.get())?.record.status)
                }
                return statuses
            }
            #expect(statuses == names.map { $0 == task.owner ? .completed : nil })
        }
    }

    /// The peer may have executed the request, so the error must report it as sent.
    @Test func undecodableResponseIsLoggedAndTreatedAsTimeout() throws {
        let lines = Mutex<[String]>([])
        var settings = WorldSettings(seed: 3, nodes: 2)
        settings.logLevel = .warning
        settings.logSink = { _, _, line in lines.withLock { $0.append(line) } }
        let cluster = ClusterFixture(settings)
        #expect(cluster.waitUntilConverged())
        let other = cluster.world.nodes[1].name
        let response = try Self.call(cluster) { node in
            let status = Call<Void, Bool>(.status, from: .members, .none, .bool, by: \.queue) { _, _, _ in true }
            return await node.rpc.call(status, (), at: other, within: .seconds(2))
        }
        #expect(response == .failure(.timedOut(sent: true)))
        let errorLines = lines.withLock { $0.filter { $0.hasPrefix("cannot decode a response") } }
        #expect(errorLines.count == 1)
        #expect(errorLines.allSatisfy { $0.contains("from=\(other)@") && $0.contains("to=status") })
    }
}
