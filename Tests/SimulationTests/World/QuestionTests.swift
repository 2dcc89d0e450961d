import ApusPeers
import ApusPrimitives
import ApusTaskLedger
import ApusWire
import Synchronization
import Testing

@testable import ApusNodeCore
@testable import ApusSimulator

/// Questions between nodes, as `RPCClient.call` asks them.
@Suite struct QuestionTests {
    private final class Told<Value>: @unchecked Sendable { var value: Value? }

    /// Of the first of two nodes.
    private static func ask<Value: Sendable>(
        _ colony: Colony, _ question: @escaping @Sendable (NodeContext) async -> Value
    ) throws -> Value {
        let told = Told<Value>()
        colony.world.nodes[0].call({ service in
            guard let service = service as? NodeService else { preconditionFailure("what a node serves") }
            return await question(service.node)
        }) { told.value = $0 }
        colony.world.run(until: { told.value != nil }, atMost: .seconds(15))
        return try #require(told.value)
    }

    @Test func a_node_answers_itself_as_it_answers_others() throws {
        let colony = Colony(WorldSettings(seed: 3, nodes: 2))
        #expect(colony.untilWhole())
        colony.submit(1, to: 0)
        colony.submit(1, to: 1)
        colony.world.run(for: .seconds(1))
        let names = colony.world.nodes.map(\.name)
        for task in colony.accepted {
            let answers = try Self.ask(colony) { node in
                var answers: [TaskStatus?] = []
                for name in names {
                    let answer = await node.rpc.call(.inspect, task.id, at: name, within: .seconds(2))
                    answers.append((try? answer.get())?.record.status)
                }
                return answers
            }
            #expect(answers == names.map { $0 == task.owner ? .completed : nil })
        }
    }

    /// Whoever was asked may have done what was wanted.
    @Test func an_answer_that_makes_no_sense_is_logged_and_counts_as_none() throws {
        let lines = Mutex<[String]>([])
        var settings = WorldSettings(seed: 3, nodes: 2)
        settings.logLevel = .warning
        settings.logSink = { _, _, line in lines.withLock { $0.append(line) } }
        let colony = Colony(settings)
        #expect(colony.untilWhole())
        let other = colony.world.nodes[1].name
        let answer = try Self.ask(colony) { node in
            let status = Call<Void, Bool>(.status, from: .members, .none, .bool, by: \.queue) { _, _, _ in true }
            return await node.rpc.call(status, (), at: other, within: .seconds(2))
        }
        #expect(answer == .failure(.timedOut(sent: true)))
        let refusals = lines.withLock { $0.filter { $0.hasPrefix("cannot decode a response") } }
        #expect(refusals.count == 1)
        #expect(refusals.allSatisfy { $0.contains("from=\(other)@") && $0.contains("to=status") })
    }
}
