import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import Testing

@testable import ApusSimulator

/// What SQS clients observe around failovers, restarts and restores.
@Suite(.secondTier) struct SQSFailureTests {
    private let cluster: APICluster

    init() throws { cluster = try APICluster(nodes: 3) }

    private func counts(of queue: String, at node: Int? = nil) throws -> [String?] {
        let response = try cluster.sqs("GetQueueAttributes", queue, #""AttributeNames": ["All"]"#, at: node)
        return ["", "NotVisible", "Delayed"].map { response["Attributes.ApproximateNumberOfMessages" + $0] }
    }

    @Test(arguments: [1, 3600]) func leaseThatReachedNoConsumerIsNoReceive(visibility: Int) throws {
        try cluster.createQueue("dead")
        try cluster.createQueue("q", deadLetters: "dead")
        let id = try cluster.send("m", to: "q")
        let response = try cluster.killOwnerBeforeCommit(of: id) { node in
            cluster.startSQSCall(
                "ReceiveMessage",
                #""QueueUrl": "q", "VisibilityTimeout": \#(visibility), "WaitTimeSeconds": 1, "AttributeNames": ["All"]"#,
                at: node)
        }
        // The failover may be complete in time for the same request.
        let messages = response.messages.isEmpty ? try cluster.receive(from: "q", wait: 10) : response.messages
        #expect(messages.map(\.receiveCount) == [1])
        #expect(try cluster.receive(from: "dead").isEmpty)
    }

    @Test func visibilityChangeWaitsForTheFailover() throws {
        try cluster.createQueue("q")
        let id = try cluster.send("m", to: "q")
        let message = try #require(try cluster.receive(from: "q", visibility: 20).first)
        let owner = try cluster.get(id)["node"]
        cluster.world.nodes.first { $0.name.rawValue == owner }?.leave()
        let other = cluster.world.nodes.firstIndex { $0.name.rawValue != owner }
        for _ in 0..<100 {
            let fields = #""ReceiptHandle": "\#(message.handle)", "VisibilityTimeout": 3600"#
            try #require(try cluster.sqs("ChangeMessageVisibility", "q", fields, at: other).status == 200)
        }
        cluster.world.run(for: .seconds(60))
        #expect(try cluster.receive(from: "q").isEmpty)
    }

    /// Receives a new message, kills its owner, and returns its receipt handle and a surviving node.
    private func killOwnerOfMessageInFlight(visibility: Int) throws -> (handle: String, node: Int) {
        try cluster.createQueue("q")
        let id = try cluster.send("m", to: "q")
        let message = try #require(try cluster.receive(from: "q", visibility: visibility).first)
        let owner = try cluster.get(id)["node"]
        cluster.world.nodes.first { $0.name.rawValue == owner }?.crash(.kill)
        return (message.handle, try #require(cluster.world.nodes.firstIndex { $0.name.rawValue != owner }))
    }

    @Test func visibilityChangeThatMissesADeadOwnerIsNoSuccess() throws {
        let (handle, node) = try killOwnerOfMessageInFlight(visibility: 40)
        let fields = #""ReceiptHandle": "\#(handle)", "VisibilityTimeout": 3600"#
        try cluster.wait(for: "a success") {
            try cluster.sqs("ChangeMessageVisibility", "q", fields, at: node).status == 200
        }
        cluster.world.run(for: .seconds(60))
        #expect(try cluster.receive(from: "q", at: node).isEmpty)
    }

    @Test func messageStaysHiddenForFourSecondsAfterAFailover() throws {
        let (_, node) = try killOwnerOfMessageInFlight(visibility: 1)
        try cluster.wait(for: "the failover") { try counts(of: "q", at: node) != [nil, nil, nil] }
        cluster.world.run(for: .seconds(2))
        #expect(try cluster.receive(from: "q", at: node).isEmpty)
        cluster.world.run(for: .seconds(3))
        #expect(try cluster.receive(from: "q", at: node).count == 1)
    }

    @Test func drainingAndStartingNodesServeReceives() throws {
        try cluster.createQueue("q")
        try cluster.send("m", to: "q")
        try cluster.drainNode(0)
        #expect(try cluster.receive(from: "q", at: 0).count == 1)
        cluster.world.nodes[1].crash(.kill)
        cluster.world.run(for: .seconds(5))
        cluster.world.nodes[1].start()
        #expect(try cluster.sqs("ReceiveMessage", "q", at: 1).status == 200)
    }

    @Test func countsAreCompleteOrUnavailable() throws {
        try cluster.createQueue("q")
        try cluster.send("m", to: "q", at: 0)
        cluster.world.nodes[0].pause()
        for _ in 0..<5 {
            let found = try counts(of: "q", at: 1)
            #expect(found == ["1", "0", "0"] || found == [nil, nil, nil])
        }
        #expect(try counts(of: "q", at: 1) == ["1", "0", "0"])
    }

    @Test func countsIncludeOnlyMessagesAndTheirDelays() throws {
        try cluster.createQueue("q.fifo", ["DelaySeconds": "10"])
        try cluster.submit(#""queue": "q.fifo""#)
        for body in ["a", "b", "c"] { try cluster.send(body, to: "q.fifo", group: "g") }
        #expect(try counts(of: "q.fifo") == ["0", "0", "3"])
        cluster.world.run(for: .seconds(11))
        #expect(try cluster.receive(from: "q.fifo").count == 1)
        #expect(try counts(of: "q.fifo") == ["2", "1", "0"])
    }

    @Test func deduplicationLastsFiveMinutesWhateverTheDelay() throws {
        try cluster.createQueue("q.fifo", ["DelaySeconds": "900"])
        let first = try cluster.send("a", to: "q.fifo", group: "g")
        cluster.world.run(for: .seconds(290))
        #expect(try cluster.send("a", to: "q.fifo", group: "g") == first)
        cluster.world.run(for: .seconds(20))
        #expect(try cluster.send("a", to: "q.fifo", group: "g") != first)
    }

    @Test func deadLetterHasItsMessageIDAsDeduplicationID() throws {
        try cluster.createQueue("dead.fifo")
        try cluster.createQueue("q.fifo", deadLetters: "dead.fifo")
        let id = try cluster.send("a", to: "q.fifo", group: "g")
        try cluster.failAllMessages(of: "q.fifo")
        let response = try cluster.sqs("ReceiveMessage", "dead.fifo", #""AttributeNames": ["All"]"#)
        #expect(response["Messages.0.Attributes.MessageDeduplicationId"] == id)
        let policy = try cluster.sqs("GetQueueAttributes", "q.fifo", #""AttributeNames": ["RedrivePolicy"]"#)[
            "Attributes.RedrivePolicy"]
        #expect(policy?.contains(" ") == false)
    }

    @Test func restoreDoesNotReviveTheDeduplicationIDsOfADeletedQueue() throws {
        try cluster.createQueue("q.fifo")
        try cluster.send("a", to: "q.fifo", group: "g")
        try #require(try cluster.sqs("DeleteQueue", "q.fifo").status == 200)
        try cluster.createQueue("q.fifo")
        try cluster.replaceByRestoredBackup()
        try cluster.send("a", to: "q.fifo", group: "g")
        #expect(try cluster.takeAllMessages(of: "q.fifo").map(\.body) == ["a"])
    }

    @Test(arguments: [false, true]) func repeatedSendAfterARestoreIsDeliveredOnce(isNewCluster: Bool) throws {
        try cluster.createQueue("q.fifo")
        try cluster.send("a", to: "q.fifo", group: "g")
        let backup = try cluster.exportBackup()
        if isNewCluster {
            try cluster.replace(byRestoring: backup, nodes: 1) { try cluster.createQueue("q.fifo") }
        } else {
            try cluster.sqs("DeleteQueue", "q.fifo")
            cluster.world.run(for: .seconds(4))
            try cluster.restore(backup)
        }
        try cluster.send("a", to: "q.fifo", group: "g")
        #expect(try counts(of: "q.fifo") == ["1", "0", "0"])
    }

    @Test func prefixPatternDoesNotMatchTheHash() throws {
        for name in ["Shop", "Shop-Mail"] { try cluster.createQueue(name) }
        let settings = try #require(try cluster.callService { $0.settings.lastSeen })
        let stored = { (name: String) in settings.queues.first { $0.sqs?.name == name }?.name ?? "" }
        for (pattern, allowed) in [
            ("shop-*", ["Shop-Mail"]), ("shop*", ["Shop", "Shop-Mail"]), (stored("Shop"), ["Shop"]),
        ] {
            var token = APITokenSettings(name: "t", digest: [], scopes: .work, createdAt: Timestamp(milliseconds: 0))
            (token.queues, token.types) = ([pattern], ["sqs." + pattern])
            let access = TokenAccess(token, in: settings)
            #expect(["Shop", "Shop-Mail"].filter { access.allowsAccess(toQueue: stored($0)) } == allowed)
            #expect(["Shop", "Shop-Mail"].filter { access.allowsAccess(toTaskType: "sqs." + stored($0)) } == allowed)
            #expect(
                ["Shop", "Shop-Mail"].filter { access.allowsAccess(toSQSQueue: $0, storedAs: stored($0)) } == allowed)
        }
    }
}
