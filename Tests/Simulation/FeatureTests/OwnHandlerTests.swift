import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// An application's handler for a type that the nodes have built in.
@Suite(.secondTier) struct OwnHandlerTests {
    private let cluster: APICluster

    init() throws { cluster = try APICluster(nodes: 3) }

    private func submitToEachNode() throws -> [String] {
        try (0..<3).map { try cluster.post("/api/tasks", #"{"task_type": "noop"}"#, at: $0) }
    }

    @Test(arguments: ["worker", "header", "declaration"]) func handlerWinsWhileItsWorkerIsDown(claimant: String) throws
    {
        for id in try submitToEachNode() { try cluster.wait(for: id, toBe: "completed") }
        switch claimant {
        case "worker": try cluster.post("/api/leases", #"{"worker": "w", "task_types": ["noop"], "wait": 0}"#)
        case "header":
            _ = try cluster.request(
                "POST", "/api/tasks", #"{"task_type": "noop"}"#, headers: ["Apus-Declared": #""noop";handler"#])
        default:
            let response = try cluster.request("PUT", "/api/apps/shop", #"{"types": {"noop": {}}}"#)
            try #require(response.status < 300, "\(response.text)")
        }
        try cluster.restartNode(1)
        let ids = try submitToEachNode()
        cluster.world.run(for: .seconds(5))
        #expect(try ids.map { try cluster.get($0)["status"] } == ["pending", "pending", "pending"])
    }

    @Test func deletingTheTypeRestoresTheBuiltInHandler() throws {
        try cluster.post("/api/leases", #"{"worker": "w", "task_types": ["noop"], "wait": 0}"#)
        cluster.world.run(for: .seconds(120))
        let response = try cluster.request("DELETE", "/api/task-types/noop")
        try #require(response.status < 300, "\(response.text)")
        for id in try submitToEachNode() { try cluster.wait(for: id, toBe: "completed") }
    }
}
