import ApusNodeCore
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Testing

@testable import ApusSimulator

/// Tests a task whose payload is only on the disks of its two replicas.
struct DiskPayloadTests {
    private let cluster: APICluster
    private let id: TaskID
    private let owner: SimulatedNode
    private let secondary: SimulatedNode
    private let payload = HandlerScript(milliseconds: 5).payload(markedWith: "large", paddingBytes: 5000)

    init() throws {
        var settings = WorldSettings(seed: 1, nodes: 3)
        settings.diskPayloads = (thresholdBytes: 4096, cacheBytes: 0)
        cluster = try APICluster(settings)
        // Let the replicas of the new cluster find their places.
        cluster.world.run(for: .seconds(20))
        let spec = TaskSpec(type: APICluster.workType, payload: payload)
        let task = try #require(cluster.callService(onNodeAt: 0) { await $0.submission.submit([spec]) }.accepted.first)
        id = task.id
        owner = cluster.world.nodes[0]
        secondary = try #require(cluster.world.nodes.dropFirst().first { task.holders.contains($0.name) })
        let memory = MemoryChecker(cluster.world)
        try cluster.wait(for: "the payload to leave memory") { memory.checkPayloadsLeftMemory() == nil }
        try #require(memory.diskPayloadCount == 2)
    }

    private func damagePayload(on node: SimulatedNode) throws {
        let counts = node.disk.files.map {
            node.disk.flipBits(inEachOccurrenceOf: HandlerScript.markEnd, inFileNamed: $0.name)
        }
        try #require(counts.contains { $0 > 0 })
    }

    private func leasePayloads() throws -> [[UInt8]] {
        var tasks: [LeasedTask] = []
        try cluster.wait(for: "a lease") {
            tasks = try cluster.leaseReadyTasks()
            return !tasks.isEmpty
        }
        return tasks.map(\.spec.payload)
    }

    @Test func damagedPayloadIsFetchedFromTheSecondary() throws {
        try damagePayload(on: owner)
        #expect(try leasePayloads() == [payload])
    }

    @Test func repairedPayloadSurvivesTheLossOfTheSecondary() throws {
        try damagePayload(on: owner)
        #expect(try cluster.request("GET", "/api/tasks/\(id)")["payload"] == String(decoding: payload, as: UTF8.self))
        cluster.world.run(for: .seconds(15))
        secondary.loseDisk()
        #expect(try leasePayloads() == [payload])
    }

    @Test func taskWaitsForTheOnlyIntactPayload() throws {
        try damagePayload(on: owner)
        secondary.crash(.kill)
        for _ in 0..<10 {
            cluster.world.run(for: .seconds(2))
            #expect(try cluster.leaseReadyTasks().isEmpty)
        }
        secondary.start()
        #expect(try leasePayloads() == [payload])
    }

    @Test func taskFailsWithoutRunningIfEveryCopyIsDamaged() throws {
        for node in [owner, secondary] { try damagePayload(on: node) }
        try cluster.wait(for: "the task to fail", upTo: .seconds(60)) {
            #expect(try cluster.leaseReadyTasks().isEmpty)
            return try cluster.request("GET", "/api/tasks/\(id)")["error.type"] == "payload_lost"
        }
    }
}
