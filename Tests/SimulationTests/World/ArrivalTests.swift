import ApusPrimitives
import ApusService
import Testing

@testable import ApusSimulator

/// What a node that has just started tells probes while large results lack copies.
@Suite struct ArrivalTests {
    /// Three nodes with 600 large results, of which the second is replaced by one with an empty disk.
    private static func replacing(isProbed: Bool) throws -> Colony {
        var settings = WorldSettings(seed: 71, nodes: 3)
        settings.hasRedis = false
        settings.inlineResultBytes = 100
        let colony = Colony(settings)
        #expect(colony.untilWhole())
        if isProbed { #expect(try colony.ask(at: 0) { [await $0.rollingRestartBlocker()] } == [nil]) }
        colony.submit(600, to: 0, HandlerScript(milliseconds: 5, resultBytes: 200))
        colony.world.run(for: .seconds(3))
        colony.world.nodes[1].crash(.kill)
        colony.world.addNode().start()
        #expect(colony.untilWhole())
        return colony
    }

    @Test func a_new_node_is_ready_once_large_results_have_their_copies() throws {
        let colony = try Self.replacing(isProbed: true)
        func reason() throws -> String? { try colony.ask(at: 3) { [await $0.rollingRestartBlocker()] }[0] }
        #expect(try reason()?.contains("the cluster is re-replicating") == true)
        #expect(try colony.ask(at: 3) { [await $0.notReadyReason()] } == [nil], "it takes tasks meanwhile")
        for _ in 0..<60 where try reason() != nil { colony.world.run(for: .seconds(1)) }
        #expect(try reason() == nil)

        // The next one may go now.
        colony.world.nodes[2].crash(.kill)
        #expect(colony.untilWhole())
        #expect(try reason() == nil, "who was ready stays so")
        let warnings = try colony.ask(at: 0) { await $0.clusterReport().warnings }
        #expect(!warnings.contains { $0.contains("considered lost") }, "\(warnings)")
    }

    @Test func nobody_waits_while_no_other_node_is_ready() throws {
        let colony = try Self.replacing(isProbed: false)
        #expect(try colony.ask(at: 3) { [await $0.rollingRestartBlocker()] } == [nil])
        #expect(try colony.ask(at: 2) { [await $0.rollingRestartBlocker()] } != [nil], "now there is one")
    }
}
