import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Synchronization
import Testing

@testable import ApusSimulator

@Suite(.secondTier) struct LeaseAndReadinessTests {
    @Test func anExtendedLeaseSurvivesAFailover() throws {
        let cluster = try APICluster(nodes: 3)
        try cluster.submit(at: 0)
        let lease = try #require(try cluster.leaseReadyTasks(for: .seconds(5), at: 1).first).lease
        #expect(
            try cluster.callService(onNodeAt: 1) { await $0.workers.extendLeases([lease], by: .seconds(600)) } == [])
        cluster.world.nodes[0].crash(.kill)
        cluster.world.run(for: .seconds(20))
        #expect(try cluster.leaseReadyTasks().isEmpty)
        try cluster.reportOutcome(lease, .completed(Array("1".utf8)))
    }

    @Test func anOwnerThatHasNotLoadedItsLedgerConfirmsNoExtension() throws {
        let cluster = try APICluster(nodes: 3)
        try cluster.submit(at: 0)
        let lease = try #require(try cluster.leaseReadyTasks(at: 0).first).lease
        try cluster.reportOutcome(lease, .released)
        for node in cluster.world.nodes { node.crash(.kill) }
        for node in cluster.world.nodes { node.start() }

        var stopped: [StoppedLease]?
        for _ in 0..<10_000 where stopped == nil {
            cluster.world.run(for: .milliseconds(1))
            guard cluster.world.nodes[0].state == .up else { continue }
            stopped = try cluster.callService(onNodeAt: 0) { await $0.workers.extendLeases([lease], by: .seconds(600)) }
        }
        #expect(stopped?.map(\.lease) == [lease])
    }

    @Test(arguments: [1, 2]) func aStoppingNodeConfirmsItsSubmissionsBeforeItHandsOver(slowNode: Int) throws {
        let cluster = try APICluster(nodes: 3)
        let response = Mutex<[SubmissionOutcome]?>(nil)
        cluster.world.nodes[slowNode].pause()
        cluster.world.nodes[0].callService {
            await $0.submission.submit([TaskSpec(type: "run_number")])
        } _: { outcomes in
            response.withLock { $0 = outcomes }
        }
        cluster.world.run(for: .milliseconds(5))
        cluster.world.nodes[0].leave()
        cluster.world.run(for: .milliseconds(400))
        cluster.world.nodes[slowNode].resume()

        try cluster.wait(for: "the response") { response.withLock { $0 != nil } }
        let outcome = response.withLock { $0?.first }
        if case .accepted = outcome { return }
        Issue.record("the task was not accepted: \(String(describing: outcome))")
    }

    @Test func aPollSeesEveryTaskThatWasAcceptedOrReleasedBeforeIt() throws {
        let cluster = try APICluster(nodes: 3)
        for round in 0..<10 {
            #expect(try cluster.leaseReadyTasks(at: 1).isEmpty)
            try cluster.submit(at: round % 3)
            try cluster.reportOutcome(try #require(try cluster.leaseReadyTasks(at: 1).first).lease, .released)
            try cluster.reportOutcome(
                try #require(try cluster.leaseReadyTasks(at: 1).first).lease, .completed(Array("1".utf8)))
        }
    }

    @Test(arguments: [false, true]) func aNewClusterReplicatesItsFirstTasks(hasRedis: Bool) throws {
        var settings = WorldSettings(seed: 1, nodes: 3)
        settings.hasRedis = hasRedis
        let cluster = try APICluster(settings, waitsForReplicas: false)
        var waiting = Set(0..<3)
        try cluster.wait(for: "each node to have been ready once") {
            waiting = try waiting.filter { try cluster.request("GET", "/readyz", at: $0).status != 200 }
            return waiting.isEmpty
        }
        for node in 0..<3 {
            #expect(
                try cluster.request("POST", "/api/tasks", #"{"task_type": "run_number"}"#, at: node)["durability.level"]
                    == "replicated")
        }
    }

    @Test func aRestartedNodeHoldsRequestsUntilItHasRejoined() throws {
        let cluster = try APICluster(nodes: 3)
        cluster.world.nodes[0].leave()
        try cluster.wait(for: "the node to leave") { cluster.world.runningNodes.count == 2 }
        cluster.world.nodes[0].start()
        for _ in 0..<10_000 where cluster.world.nodes[0].state != .up { cluster.world.run(for: .milliseconds(1)) }
        #expect(try cluster.request("GET", "/readyz", at: 0).status == 503)
        let response = try cluster.request("POST", "/api/tasks", #"{"task_type": "run_number"}"#, at: 0)
        #expect(response["durability.level"] == "replicated", "\(response.text)")
    }

    @Test func submissionsAreRejectedBelowMinReplicas() throws {
        let cluster = try APICluster(nodes: 2) { $0.minCopies = 2 }
        try cluster.submit(at: 0)
        cluster.world.nodes[1].leave()
        try cluster.wait(for: "the node to leave") { cluster.world.runningNodes.count == 1 }
        try cluster.wait(for: "the node to be unready") {
            try cluster.request("GET", "/readyz").text.contains("--min-replicas")
        }
        for (path, body) in [
            ("/api/tasks", #"{"task_type": "work"}"#), ("/api/tasks", #"{"task_type": "work", "ordering_key": "k"}"#),
            ("/api/workflows", #"{"chain": [{"task_type": "work"}]}"#),
        ] {
            #expect(try cluster.request("POST", path, body).status == 503, "\(body)")
        }
        cluster.world.nodes[1].start()
        try cluster.waitUntilReplicated()
        try cluster.submit(at: 0)
    }

    @Test func aTaskOfALedgerThatWasJustLostIsNotReportedAsUnknown() throws {
        let cluster = try APICluster(nodes: 3) { $0.copies = 1 }
        let id = try cluster.submit(at: 2)
        cluster.world.nodes[2].crash(.kill)
        cluster.world.addNode(named: cluster.world.nodes[2].name).start()
        try cluster.wait(for: "the loss of the node to be detected") {
            cluster.world.nodes[0].inspect { $0.view?.losses.isEmpty } == false
        }
        cluster.world.run(for: .seconds(3))
        #expect(try cluster.request("GET", "/api/tasks/\(id)", at: 0).status == 503)
        try cluster.wait(for: "the final response") {
            try cluster.request("GET", "/api/tasks/\(id)", at: 0).status == 404
        }
    }
}
