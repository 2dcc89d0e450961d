import ApusMutator
import ApusPrimitives
import ApusViews
import Testing

@testable import ApusSimulator

/// The fixed leases behind SQS visibility timeouts, alone and together with other features.
@Suite(.secondTier) struct VisibilityTimeoutTests {
    private let cluster: APICluster
    private let id: String

    init() throws {
        cluster = try APICluster(nodes: 3)
        try cluster.createQueue("q")
        id = try cluster.send("m", to: "q")
    }

    private func receive(visibility: Int) throws -> ReceivedMessage {
        try #require(try cluster.receive(from: "q", visibility: visibility).first)
    }

    /// Checks that the message returns within a second after `deadline`, and not before it.
    private func expectReturn(at deadline: Instant) throws {
        cluster.world.run(for: deadline - cluster.world.now - .milliseconds(300))
        #expect(try cluster.receive(from: "q").isEmpty)
        #expect(try cluster.receive(from: "q", wait: 20).map(\.id) == [id])
        #expect(cluster.world.now >= deadline && cluster.world.now < deadline + .seconds(1))
    }

    @Test(arguments: [false, true]) func deadlineIsKept(ownerIsKilled: Bool) throws {
        let start = cluster.world.now
        _ = try receive(visibility: 20)
        cluster.world.run(for: .seconds(8))
        if ownerIsKilled { try cluster.killOwner(of: id) }
        try expectReturn(at: start + .seconds(20))
    }

    @Test(arguments: [false, true]) func timeoutCountsFromTheDelivery(ownerIsKilled: Bool) throws {
        for node in cluster.world.nodes { node.disk.stall.begin(.writes) }
        cluster.world.schedule(after: .milliseconds(900)) { [world = cluster.world] in
            for node in world.nodes { node.disk.stall.endAll() }
        }
        let delivery = cluster.world.now + .milliseconds(900)
        _ = try receive(visibility: 10)
        cluster.world.run(for: .milliseconds(100))
        if ownerIsKilled { try cluster.killOwner(of: id) }
        try expectReturn(at: delivery + .seconds(10))
    }

    @Test func timeoutDoesNotRunWhileTheResponseWaitsForAnotherOwner() throws {
        let ledger = try #require(
            try cluster.newestView.ledgers.first { TaskID.tag(of: $0.id) == TaskID(id)?.ledgerTag })
        let contact = try #require(cluster.world.nodes.first { $0.name == ledger.primary.name }).index
        let slow = try #require(cluster.world.nodes.first { !ledger.hasReplica(on: $0.name) })
        try cluster.send("other", to: "q", at: slow.index)
        slow.disk.stall.begin(.writes)
        cluster.world.schedule(after: .milliseconds(900)) { slow.disk.stall.endAll() }
        let delivery = cluster.world.now + .milliseconds(900)
        let messages = try cluster.receive(from: "q", visibility: 10, at: contact)
        try cluster.delete(try #require(messages.first { $0.id != id }), from: "q")
        try expectReturn(at: delivery + .seconds(10))
    }

    @Test(arguments: [(5, 60), (43_200, 15)]) func changedDeadlineSurvivesFailover(first: Int, changed: Int) throws {
        let message = try receive(visibility: first)
        let start = cluster.world.now
        #expect(try cluster.changeVisibility(of: message, in: "q", to: changed).status == 200)
        try cluster.killOwner(of: id)
        try expectReturn(at: start + .seconds(changed))
    }

    @Test func deadlineSurvivesARestartOfAllNodes() throws {
        let start = cluster.world.now
        _ = try receive(visibility: 40)
        for node in cluster.world.nodes { node.crash(.kill) }
        cluster.world.run(for: .seconds(5))
        for node in cluster.world.nodes { node.start() }
        try cluster.waitUntilReplicated()
        try expectReturn(at: start + .seconds(40))
    }

    @Test(arguments: [0, 1]) func messageReturnsAnyNumberOfTimes(visibility: Int) throws {
        for count in 1...20 {
            #expect(
                try cluster.receive(from: "q", visibility: visibility, wait: 2 * visibility).map(\.receiveCount) == [
                    count
                ])
        }
    }

    @Test(arguments: ["-1", "43201", "\"soon\""]) func visibilityOutOfRangeLeasesNothing(value: String) throws {
        let response = try cluster.sqs("ReceiveMessage", "q", #""VisibilityTimeout": \#(value)"#)
        #expect(response.sqsError == "InvalidParameterValue" && response.text.contains("between 0 and 43200"))
        #expect(try receive(visibility: 1).receiveCount == 1)
    }

    @Test func shortPollFindsAMessageThatAnotherNodeJustAccepted() throws {
        try cluster.delete(receive(visibility: 5), from: "q")
        for round in 0..<60 {
            let id = try cluster.send("m", to: "q", at: round % 3)
            #expect(try cluster.receive(from: "q", at: (round + 1 + round / 30) % 3).map(\.id) == [id])
        }
    }

    @Test func expiredHandleDeletesButCannotChangeVisibility() throws {
        let message = try receive(visibility: 1)
        cluster.world.run(for: .seconds(2))
        #expect(try cluster.changeVisibility(of: message, in: "q", to: 60).sqsError == "InvalidParameterValue")
        #expect(try cluster.delete(message, from: "q").status == 200 && cluster.receive(from: "q").isEmpty)
    }

    @Test func handleWorksOnlyForItsQueue() throws {
        try cluster.createQueue("other")
        #expect(try cluster.delete(receive(visibility: 60), from: "other").sqsError == "ReceiptHandleIsInvalid")
        #expect(try cluster.get(id)["status"] == "processing")
    }

    @Test func deletedMessageIsGoneWithinSeconds() throws {
        let message = try receive(visibility: 60)
        try cluster.delete(message, from: "q")
        try cluster.wait(for: "the task to be evicted", upTo: .seconds(5)) { try cluster.get(id).status == 410 }
        #expect(try cluster.delete(message, from: "q").status == 200)
    }

    @Test(arguments: [false, true]) func cancellationEndsAMessageInFlight(byPurge: Bool) throws {
        let message = try receive(visibility: 2)
        let response = try byPurge ? cluster.sqs("PurgeQueue", "q") : cluster.request("DELETE", "/api/tasks/\(id)")
        #expect(try response.status == 200 && cluster.get(id)["status"] == "cancelled")
        #expect(try cluster.receive(from: "q", wait: 5).isEmpty && cluster.delete(message, from: "q").status == 200)
    }

    @Test func retriedMessageIsDeliveredAgain() throws {
        _ = try receive(visibility: 600)
        _ = try cluster.request("DELETE", "/api/tasks/\(id)")
        try cluster.post("/api/tasks/\(id)/retry")
        #expect(try receive(visibility: 600).body == "m")
    }

    @Test func messageInFlightExpiresInsteadOfReturning() throws {
        try cluster.createQueue("short", ["MessageRetentionPeriod": "60"])
        for body in ["a", "b"] { try cluster.send(body, to: "short") }
        #expect(try cluster.sqs("ReceiveMessage", "short", #""VisibilityTimeout": 70"#).messages.count == 1)
        cluster.world.run(for: .seconds(65))
        #expect(try cluster.receive(from: "short", wait: 10).isEmpty)
    }

    @Test func consumersAreNotListedAsWorkers() throws {
        _ = try receive(visibility: 1)
        #expect(try !cluster.request("GET", "/api/workers").text.contains("sqs"))
    }
}
