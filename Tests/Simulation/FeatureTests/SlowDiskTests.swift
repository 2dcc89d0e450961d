import ApusMutator
import ApusPrimitives
import ApusViews
import Testing

@testable import ApusSimulator

/// A replica is replaced only if its disk is much slower than its owner's.
@Suite(.secondTier) struct SlowDiskTests {
    /// Columns: the sync times of the secondary and of the other nodes, in milliseconds.
    @Test(arguments: [(800, 180, true), (250, 1, true), (300, 300, false), (450, 450, false)])
    func replicaMoves(secondary: Int, others: Int, isExpected: Bool) throws {
        let cluster = try APICluster(nodes: 3)
        func holders() throws -> String? {
            try cluster.request("POST", "/api/tasks", #"{"task_type": "work"}"#, at: 0)["durability.holders"]
        }
        let before = try #require(try holders())
        for node in cluster.world.nodes {
            let isSecondary = node.index > 0 && before.contains(node.name.rawValue)
            node.disk.settings.syncLatency = .milliseconds(isSecondary ? secondary : others)
            node.disk.settings.jitter = .milliseconds(others) / 8
        }
        let after = try (0..<30).map { _ in try holders() }
        #expect(after.contains { $0 != before } == isExpected)
    }
}
