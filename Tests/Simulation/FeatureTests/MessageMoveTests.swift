import ApusMutator
import ApusPrimitives
import Testing

@testable import ApusSimulator

/// Message move tasks, which take messages out of an SQS dead-letter queue.
@Suite(.secondTier) struct MessageMoveTests {
    private let cluster: APICluster

    init() throws {
        cluster = try APICluster(nodes: 3)
        for name in ["dead", "other", "dead.fifo"] { try cluster.createQueue(name) }
        for name in ["Mail", "bills"] { try cluster.createQueue(name, deadLetters: "dead") }
    }

    private func fail(_ bodies: [String], in queue: String) throws {
        for body in bodies { try cluster.send(body, to: queue, group: "g") }
        try cluster.failAllMessages(of: queue)
    }

    @discardableResult
    private func start(_ source: String = "dead", to destination: String? = nil, rate: Int? = nil) throws
        -> APICluster.Response
    {
        let fields =
            #""SourceArn": "arn:aws:sqs:r:0:\#(source)""#
            + (destination.map { #", "DestinationArn": "arn:aws:sqs:r:0:\#($0)""# } ?? "")
            + (rate.map { #", "MaxNumberOfMessagesPerSecond": \#($0)"# } ?? "")
        return try cluster.sqs("StartMessageMoveTask", source, fields)
    }

    private func list(_ source: String = "dead", count: Int = 1) throws -> APICluster.Response {
        try cluster.sqs(
            "ListMessageMoveTasks", source, #""SourceArn": "arn:aws:sqs:r:0:\#(source)", "MaxResults": \#(count)"#)
    }

    @discardableResult private func waitForMove(of source: String = "dead", toBe status: String) throws
        -> APICluster.Response
    {
        try cluster.wait(for: "a move that is \(status)", upTo: .seconds(60)) {
            try list(source)["Results.0.Status"] == status
        }
        return try list(source)
    }

    @Test func messagesReturnToTheirSourcesAsNewMessages() throws {
        try fail(["a", "b"], in: "Mail")
        try fail(["c"], in: "bills")
        try start()
        let move = try waitForMove(toBe: "COMPLETED")
        #expect(
            move["Results.0.ApproximateNumberOfMessagesMoved"] == "3"
                && move["Results.0.ApproximateNumberOfMessagesToMove"] == "3")
        #expect(move["Results.0.TaskHandle"] == nil)
        #expect(
            try cluster.takeAllMessages(of: "Mail").map { "\($0.body) \($0.receiveCount)" }.sorted() == ["a 1", "b 1"])
        #expect(try cluster.takeAllMessages(of: "bills").map(\.body) == ["c"])
        #expect(try cluster.takeAllMessages(of: "dead").isEmpty)
    }

    @Test func httpRouteStartsTheSameMove() throws {
        try fail(["a", "b"], in: "Mail")
        let source = try cluster.request("GET", "/api/queues/bills")
        #expect(source["sqs.dead_letter_queue"] == "dead" && source["sqs.max_receive_count"] == "1")
        for name in ["other", "missing"] {
            #expect(try cluster.request("POST", "/api/queues/\(name)/redrive").status == 409)
        }
        _ = try cluster.request("PATCH", "/api/queues/message-moves", #"{"paused": true}"#)
        let id = try cluster.post("/api/queues/dead/redrive")
        #expect(try list()["Results.0.TaskHandle"] == id)
        #expect(try cluster.request("POST", "/api/queues/dead/redrive").status == 409 && start().status == 400)
        _ = try cluster.request("PATCH", "/api/queues/message-moves", #"{"paused": false}"#)
        try cluster.wait(for: id, toBe: "completed")
        #expect(try cluster.takeAllMessages(of: "Mail").map(\.body).sorted() == ["a", "b"])
    }

    @Test func fifoGroupKeepsItsOrder() throws {
        try cluster.createQueue("q.fifo", deadLetters: "dead.fifo")
        let bodies = (0..<12).map(String.init)
        try fail(bodies, in: "q.fifo")
        try start("dead.fifo")
        try waitForMove(of: "dead.fifo", toBe: "COMPLETED")
        #expect(try cluster.takeAllMessages(of: "q.fifo").map(\.body) == bodies)
    }

    @Test(
        arguments: [
            ("other", nil, nil, "InvalidParameterValue"), ("missing", nil, nil, "ResourceNotFoundException"),
            ("dead", "missing", nil, "ResourceNotFoundException"), ("dead", "dead", nil, "InvalidParameterValue"),
            ("dead", "dead.fifo", nil, "InvalidParameterValue"), ("dead", nil, 501, "InvalidParameterValue"),
            ("dead", nil, 500, nil),
        ] as [(String, String?, Int?, String?)])
    func requestIsValidated(source: String, destination: String?, rate: Int?, error: String?) throws {
        #expect(try start(source, to: destination, rate: rate).sqsError == error)
    }

    @Test func moveObeysItsRateAndSurvivesAFailoverAndACancellation() throws {
        let bodies = (0..<60).map(String.init)
        try fail(bodies, in: "Mail")
        let began = cluster.world.now
        let handle = try #require(try start(to: "other", rate: 2)["TaskHandle"])
        #expect(try start().sqsError == "InvalidParameterValue")
        cluster.world.run(for: .seconds(3))
        try cluster.killOwner(of: handle)
        cluster.world.run(for: .seconds(8))
        #expect(try list()["Results.0.TaskHandle"] == handle)
        #expect(try cluster.sqs("CancelMessageMoveTask", "dead", #""TaskHandle": "\#(handle)""#).status == 200)
        try waitForMove(toBe: "CANCELLED")
        let elapsed = cluster.world.now - began
        let early = try cluster.takeAllMessages(of: "other").map(\.body)
        #expect(early.count > 10 && .seconds(early.count - 2) / 2 <= elapsed)
        try start(to: "other")
        try waitForMove(toBe: "COMPLETED")
        #expect(try (early + cluster.takeAllMessages(of: "other").map(\.body)).sorted() == bodies.sorted())
        #expect(try list(count: 10)["Results.1.Status"] == "CANCELLED")
    }

    @Test func newerMessagesStay() throws {
        try fail(["a", "b", "c"], in: "Mail")
        try start(to: "other", rate: 1)
        cluster.world.run(for: .milliseconds(100))
        try cluster.send("new", to: "dead", group: "h")
        try waitForMove(toBe: "COMPLETED")
        #expect(try cluster.takeAllMessages(of: "dead").map { "\($0.body) \($0.receiveCount)" } == ["new 1"])
    }

    @Test func missingDestinationFailsTheMoveAndKeepsTheMessage() throws {
        try fail(["a"], in: "Mail")
        try cluster.sqs("DeleteQueue", "Mail")
        try start()
        #expect(try waitForMove(toBe: "FAILED")["Results.0.FailureReason"]?.contains("Mail does not exist") == true)
        #expect(try cluster.takeAllMessages(of: "dead").map(\.body) == ["a"])
    }

    @Test func forgedOriginDoesNotReachAnUnrelatedQueue() throws {
        let origin = #"{"id": "\#(try cluster.submit())", "queue": "other", "receives": "1"}"#
        let task = #"{"task_type": "sqs.dead", "queue": "dead", "payload": {"body": "a", "origin": \#(origin)}}"#
        try #require(
            try cluster.request("POST", "/api/tasks", task, headers: ["Apus-Declared": #""sqs.dead""#]).status < 300)
        cluster.world.run(for: .milliseconds(100))
        try start()
        #expect(try waitForMove(toBe: "FAILED")["Results.0.FailureReason"]?.contains("DestinationArn") == true)
        #expect(try cluster.takeAllMessages(of: "other").isEmpty)
    }

    @Test func nodesThatServeOnlyOtherQueuesRunTheMove() throws {
        let cluster = try APICluster(nodes: 2) { $0.queues = [0: ["a"], 1: ["b"]] }
        try cluster.createQueue("dead")
        try cluster.createQueue("mail", deadLetters: "dead")
        try cluster.send("a", to: "mail")
        try cluster.failAllMessages(of: "mail")
        try cluster.wait(for: try cluster.post("/api/queues/dead/redrive"), toBe: "completed")
        #expect(try cluster.takeAllMessages(of: "mail").map(\.body) == ["a"])
    }

    @Test func fullDestinationDelaysTheMove() throws {
        try fail((0..<9).map(String.init), in: "Mail")
        #expect(try cluster.request("PATCH", "/api/queues/other", #"{"max_length": 3}"#).status == 200)
        try start(to: "other")
        var moved: [String] = []
        try cluster.wait(for: "all messages", upTo: .seconds(60)) {
            moved += try cluster.takeAllMessages(of: "other").map(\.body)
            return try list()["Results.0.Status"] == "COMPLETED"
        }
        #expect(try (moved + cluster.takeAllMessages(of: "other").map(\.body)).count == 9)
    }
}
