import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusNodeCore
@testable import ApusSimulator

/// Tests how a node forwards submissions when disks are full.
@Suite(.secondTier) struct FullDiskForwardingTests {
    @Test func nodeRemembersAPeerWithAFullDiskUntilTheEntryExpires() throws {
        var settings = WorldSettings(seed: 81, nodes: 2)
        // With one replica, each disk fills independently and no replica is replaced.
        settings.copies = 1
        settings.journalSegmentBytes = 256 << 10
        let cluster = ClusterFixture(settings)
        let world = cluster.world
        world.run(for: .seconds(10))
        let large = TaskSpec(
            type: SimulatedHandler.taskType, payload: Array(repeating: 49, count: 150_000), delay: 3_600_000)
        for node in world.nodes {
            node.disk.settings.capacity = node.disk.usedBytes
            node.callService({ await $0.submission.submit([large]) }) { _ in }
        }
        func isFull(_ node: Int) -> Bool {
            world.nodes[node].inspect { $0.context.ledgerWriter.onLoop { $0.isFull } } == true
        }
        let areFull = cluster.waitUntil(timeout: .seconds(10)) { isFull(0) && isFull(1) }
        try #require(areFull)
        func isAccepted() throws -> Bool {
            let small = TaskSpec(type: SimulatedHandler.taskType, payload: [49], delay: 3_600_000)
            let outcomes = try cluster.call(at: 0) { await $0.submission.submit([small]) }
            if case .accepted? = outcomes.first { return true }
            return false
        }
        #expect(try !isAccepted())

        // A separate call must see the entry, because the cache belongs to the node and not to one request.
        let metrics = try cluster.call(at: 0) { await $0.monitoring.metrics() }
        let entries = metrics.first { $0.name == "apus_table_entries" }?.series.first {
            $0.labels == [Metric.Label("table", "full_disks")]
        }
        #expect(entries?.value == Metric.Value.number(1))

        world.nodes[1].disk.settings.capacity = .max
        world.run(for: .seconds(5))
        #expect(try isAccepted())
    }
}
