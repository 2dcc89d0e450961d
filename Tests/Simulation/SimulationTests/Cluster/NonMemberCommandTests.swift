import ApusMutator
import ApusPrimitives
import Synchronization
import Testing

@testable import ApusSimulator

@Suite(.secondTier) struct NonMemberCommandTests {
    @Test func nonMemberCannotMakeANodeLeave() {
        let lines = Mutex<[String]>([])
        var settings = WorldSettings(seed: 5, nodes: 3)
        settings.logLevel = .warning
        settings.logSink = { _, _, line in lines.withLock { $0.append(line) } }
        let cluster = ClusterFixture(settings)
        #expect(cluster.waitUntilConverged())
        for _ in 0..<3 {
            cluster.world.nodes[0].sendUnauthorizedLeave(to: cluster.world.nodes[1])
            cluster.world.run(for: .seconds(2))
        }
        #expect(cluster.world.nodes.allSatisfy { $0.state == .up })
        #expect(cluster.isConverged)
        let rejections = lines.withLock { $0.filter { $0.contains("rejected a members-only message") } }
        #expect(rejections.count == 1)
        #expect(rejections.allSatisfy { $0.contains("intruder@") && $0.contains("tag=adminRequest") })
    }
}
