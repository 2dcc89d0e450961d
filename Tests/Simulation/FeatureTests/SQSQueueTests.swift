import ApusMutator
import ApusPrimitives
import ApusService
import Testing

@testable import ApusSimulator

/// FIFO queues, redrive and the lifecycle of SQS queues.
@Suite(.secondTier) struct SQSQueueTests {
    private static let redrive = [
        "RedrivePolicy": #"{"deadLetterTargetArn": "arn:aws:sqs:r:0:dead", "maxReceiveCount": 1}"#
    ]

    private let cluster: APICluster

    init() throws { cluster = try APICluster(nodes: 3) }

    private func drain(_ queue: String) throws -> [String] {
        var bodies: [String] = []
        while case let messages = try cluster.receive(from: queue, wait: 1), !messages.isEmpty {
            for message in messages { try cluster.delete(message, from: queue) }
            bodies += messages.map(\.body)
        }
        return bodies
    }

    @Test func orderAndDeduplicationSurviveFailover() throws {
        try cluster.createQueue("Q.fifo")
        let ids = try ["1", "2", "3"].map { try cluster.send($0, to: "Q.fifo", group: "a") }
        let head = try cluster.receive(from: "Q.fifo")
        try cluster.killOwner(of: ids[0])
        #expect(try cluster.send("2", to: "Q.fifo", group: "b") == ids[1])
        #expect(try head.map(\.body) == ["1"] && cluster.receive(from: "Q.fifo").isEmpty)
        for message in head { try cluster.delete(message, from: "Q.fifo") }
        #expect(try drain("Q.fifo") == ["2", "3"])
    }

    @Test func expiredFIFOHandleIsRejected() throws {
        try cluster.createQueue("q.fifo")
        try cluster.send("1", to: "q.fifo", group: "a")
        let message = try #require(try cluster.receive(from: "q.fifo", visibility: 1).first)
        cluster.world.run(for: .seconds(2))
        #expect(try cluster.delete(message, from: "q.fifo").sqsError == "InvalidParameterValue")
        #expect(try drain("q.fifo") == ["1"])
    }

    @Test func recreatedQueueHasNoMessagesOrDeduplicationIDs() throws {
        try cluster.createQueue("q.fifo")
        let first = try cluster.send("1", to: "q.fifo", group: "a")
        #expect(try cluster.sqs("DeleteQueue", "q.fifo").status == 200)
        #expect(try cluster.sqs("ReceiveMessage", "q.fifo").sqsError == "QueueDoesNotExist")
        try cluster.createQueue("q.fifo")
        #expect(try cluster.send("1", to: "q.fifo", group: "a") != first && drain("q.fifo") == ["1"])
    }

    @Test func repeatedCreateQueueWritesNoView() throws {
        try cluster.createQueue("q", ["DelaySeconds": "5"])
        let number = cluster.world.nodes[0].inspect { $0.view?.number }
        try cluster.createQueue("q", ["DelaySeconds": "5"])
        #expect(
            try cluster.sqs("CreateQueue", "q", #""Attributes": {"DelaySeconds": "6"}"#).sqsError == "QueueNameExists")
        #expect(cluster.world.nodes[0].inspect { $0.view?.number } == number)
    }

    @Test func backupKeepsQueuesMessagesAndOrder() throws {
        try cluster.createQueue("Q.fifo", ["VisibilityTimeout": "7"])
        for body in ["1", "2", "3"] { try cluster.send(body, to: "Q.fifo", group: "a") }
        #expect(try cluster.receive(from: "Q.fifo").count == 1)
        try cluster.replaceByRestoredBackup(nodes: 3)
        let attributes = try cluster.sqs("GetQueueAttributes", "Q.fifo", #""AttributeNames": ["All"]"#)
        #expect(attributes["Attributes.VisibilityTimeout"] == "7")
        try cluster.send("4", to: "Q.fifo", group: "a")
        #expect(try drain("Q.fifo") == ["1", "2", "3", "4"])
    }

    @Test(arguments: [0, 1]) func sizeLimitsApplyExactly(excess: Int) throws {
        try cluster.createQueue("q", ["MaximumMessageSize": "1024"])
        let body = String(repeating: "x", count: 1024 + excess)
        let entries = (0..<10 + excess).map { #"{"Id": "\#($0)", "MessageBody": "m"}"# }.joined(separator: ",")
        let statuses = [
            try cluster.sqs("SendMessage", "q", #""MessageBody": "\#(body)""#),
            try cluster.sqs("SendMessageBatch", "q", #""Entries": [\#(entries)]"#),
            try cluster.sqs("CreateQueue", String(repeating: "Q", count: 80 + excess)),
        ].map(\.status)
        #expect(statuses == Array(repeating: excess == 0 ? 200 : 400, count: 3))
        #expect(try drain("q").count == (excess == 0 ? 11 : 0))
    }

    /// Kills the node that moves a message at different times, and bisects until a kill falls between the two steps.
    @Test func killDuringARedriveLeavesOneCopy() throws {
        var (tooEarly, tooLate) = (0, 64_000)
        while tooLate - tooEarly > 1 {
            let delay = (tooEarly + tooLate) / 2
            let cluster = try APICluster(nodes: 3)
            try cluster.createQueue("dead")
            try cluster.createQueue("q", Self.redrive)
            let id = try cluster.send("m", to: "q", at: 0)
            #expect(try cluster.receive(from: "q", visibility: 0).count == 1)
            cluster.world.nodes[1].callSQS("ReceiveMessage", #""QueueUrl": "q", "VisibilityTimeout": 10"#) { _ in }
            cluster.world.run(for: .microseconds(delay))
            cluster.world.nodes[1].crash(.kill)
            try cluster.waitUntilReplicated()
            let isOriginalLeft = try cluster.request("GET", "/api/tasks?queue=q")["tasks.0.status"] == "processing"
            let isCopied = try cluster.request("GET", "/api/tasks?queue=dead")["tasks.0"] != nil
            #expect(try cluster.receive(from: "q", wait: 12).isEmpty)
            #expect(try cluster.receive(from: "dead").map(\.id) == [id] && cluster.receive(from: "dead").isEmpty)
            if isCopied, isOriginalLeft { return }
            if isCopied { tooLate = delay } else { tooEarly = delay }
        }
        Issue.record("no kill fell between the steps")
    }

    @Test func redriveAcceptsAnyReceiveCountInAPayload() throws {
        try cluster.createQueue("dead")
        try cluster.createQueue("q", Self.redrive)
        let origin = #"{"id": "\#(try cluster.submit())", "queue": "q", "receives": "4294967294"}"#
        try cluster.post(
            "/api/tasks", #"{"task_type": "sqs.q", "queue": "q", "payload": {"body": "m", "origin": \#(origin)}}"#)
        #expect(
            try cluster.receive(from: "q", visibility: 0).count == 1 && drain("q").isEmpty && drain("dead") == ["m"])
    }

    @Test func fifoQueueCanUseItsWholeMaxLength() throws {
        try cluster.createQueue("q.fifo")
        #expect(try cluster.request("PATCH", "/api/queues/q.fifo", #"{"max_length": 2}"#).status == 200)
        for body in ["1", "2"] { try cluster.send(body, to: "q.fifo", group: "a") }
        let third = #""MessageBody": "3", "MessageGroupId": "a", "MessageDeduplicationId": "3""#
        #expect(try cluster.sqs("SendMessage", "q.fifo", third).status == 503)
    }

    @Test func restoreKeepsTheReceiptHandlesOfAnExistingQueueValid() throws {
        let old = try APICluster { $0.seed = 2 }
        for each in [old, cluster] { try each.createQueue("q") }
        try cluster.send("m", to: "q")
        let (message, lines) = (try #require(try cluster.receive(from: "q").first), try old.exportBackup())
        #expect(try cluster.callService { try? await $0.backups.restoreBackup(lines, RestoreOptions()).settings } == 1)
        #expect(try cluster.delete(message, from: "q").status == 200)
    }

    @Test func messageIsDeliveredIfItsDeadLetterQueueIsFull() throws {
        try cluster.createQueue("dead")
        try cluster.createQueue("q", Self.redrive)
        #expect(try cluster.request("PATCH", "/api/queues/dead", #"{"max_length": 0}"#).status == 200)
        try cluster.send("m", to: "q")
        #expect(try cluster.receive(from: "q", visibility: 0).count == 1 && drain("q") == ["m"])
    }
}
