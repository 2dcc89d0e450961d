import Testing

@testable import ApusSimulator

/// The lease of a silent worker, on an owner that is unreachable at times. A single node has no failover, which would
/// restart the lease.
@Suite(.secondTier) struct OwnerOutageTests {
    private let cluster: APICluster
    private let id: String

    init() throws {
        cluster = try APICluster(nodes: 1)
        id = try cluster.submit(#""timeout": 3600"#)
        try cluster.post("/api/leases", #"{"worker": "w", "task_types": ["work"], "lease_seconds": 30}"#)
    }

    private func status(afterFreezeOf freeze: Int, andRunOf run: Int) throws -> String? {
        cluster.world.nodes[0].pause()
        cluster.world.run(for: .seconds(freeze))
        cluster.world.nodes[0].resume()
        cluster.world.run(for: .seconds(run))
        return try cluster.get(id)["status"]
    }

    @Test func outageDoesNotCountAgainstTheLease() throws {
        #expect(try status(afterFreezeOf: 60, andRunOf: 25) == "processing")
    }

    @Test func repeatedOutagesDoNotKeepTheLease() throws {
        let statuses = try (1...3).map { _ in try status(afterFreezeOf: 2, andRunOf: 13) }
        #expect(statuses == ["processing", "processing", "pending"])
    }
}
