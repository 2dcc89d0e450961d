import ApusPrimitives
import Synchronization
import Testing

@testable import ApusSimulator

@Suite struct IntruderTests {
    @Test func who_is_no_member_cannot_tell_a_node_to_leave() {
        let lines = Mutex<[String]>([])
        var settings = WorldSettings(seed: 5, nodes: 3)
        settings.logLevel = .warning
        settings.logSink = { _, _, line in lines.withLock { $0.append(line) } }
        let colony = Colony(settings)
        #expect(colony.untilWhole())
        for _ in 0..<3 {
            colony.world.nodes[0].sendUnauthorizedLeave(to: colony.world.nodes[1])
            colony.world.run(for: .seconds(2))
        }
        #expect(colony.world.nodes.allSatisfy { $0.state == .up })
        #expect(colony.isWhole)
        let refusals = lines.withLock { $0.filter { $0.contains("rejected a members-only message") } }
        #expect(refusals.count == 1)
        #expect(refusals.allSatisfy { $0.contains("intruder@") && $0.contains("tag=order") })
    }
}
