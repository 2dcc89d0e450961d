import ApusPrimitives

/// A model-based test of SQS queues and limits per key: applies a seeded sequence of actions to a simulated cluster and to
/// `QueueModel`, and compares every response and the message counts.
final class QueueModelRun {
    private enum Action {
        case send, receive, delete, changeVisibility, advanceTime
        case purge, recreate, toggleRedrive, changeKeyLimit, failover, restore
    }

    private static let weights: [(Action, Int)] = [
        (.send, 28), (.receive, 28), (.delete, 8), (.changeVisibility, 14), (.advanceTime, 6), (.purge, 1),
        (.recreate, 1),
        (.toggleRedrive, 2), (.changeKeyLimit, 3), (.failover, 3), (.restore, 1),
    ]
    private static let actionsPerRun = 60

    private let cluster: APICluster
    private var model = QueueModel()
    private var random: SeededGenerator
    private var reportedView: UInt64?
    private var log: [String] = []
    /// When the oldest running short visibility timeout began.
    private var timersSince: Instant?

    static func verdict(forSeed seed: UInt64) -> ModelVerdict {
        var run: QueueModelRun?
        do {
            run = try QueueModelRun(seed: seed)
            for _ in 0..<actionsPerRun { try run?.performRandomAction() }
            return .passed
        } catch {
            return .failed(
                (["seed \(seed), SQS queues: \(error), after:"] + (run?.log ?? [])).joined(separator: "\n  "))
        }
    }

    private init(seed: UInt64) throws {
        var settings = WorldSettings(seed: seed, nodes: seed % 4 == 1 ? 3 : 1)
        (settings.drift, settings.hasRedis) = (0, seed % 3 != 0)
        settings.drawDiskPayloads()
        cluster = try APICluster(settings)
        random = SeededGenerator(seed: seed, for: "queue model")
        for queue in QueueModel.Queue.allCases { try create(queue) }
        try setKeyConcurrency(1)
        try setRedrivePolicy(true)
    }

    @discardableResult
    private func call(_ action: String, _ queue: QueueModel.Queue, _ fields: String = "", succeeds: Bool = true) throws
        -> APICluster.Response
    {
        log.append("\(action) \(queue) \(fields)")
        let response = try cluster.sqs(action, queue.rawValue, fields)
        guard response.status == (succeeds ? 200 : 400) else {
            throw APICluster.Failure("expected \(succeeds ? "success" : "an error"), got \(response.text)")
        }
        return response
    }

    private func create(_ queue: QueueModel.Queue) throws {
        try call("CreateQueue", queue, #""Attributes": {"FifoQueue": "\#(queue == .fifo)"}"#)
        awaitKeyReports()
    }

    private func setKeyConcurrency(_ limit: Int) throws {
        log.append("set the concurrency per key to \(limit)")
        let response = try cluster.request("PATCH", "/api/queues/limited", #"{"per_key": {"concurrency": \#(limit)}}"#)
        guard response.status == 200 else { throw APICluster.Failure(response.text) }
        model.keyConcurrency = limit
        awaitKeyReports()
    }

    /// After any change of settings, no task of a limited key starts until every node has reported its running tasks.
    private func awaitKeyReports() {
        reportedView = newestViewNumber
        cluster.world.run(for: .milliseconds(30))
    }

    private var newestViewNumber: UInt64? {
        cluster.world.nodes.compactMap { $0.inspect { $0.view?.number } ?? nil }.max()
    }

    private func setRedrivePolicy(_ isOn: Bool) throws {
        defer { awaitKeyReports() }
        let policy = #"{\"deadLetterTargetArn\": \"dead\", \"maxReceiveCount\": \#(QueueModel.maxReceiveCount)}"#
        try call("SetQueueAttributes", .plain, #""Attributes": {"RedrivePolicy": "\#(isOn ? policy : "")"}"#)
        model.hasRedrivePolicy = isOn
    }

    private func performRandomAction() throws {
        let began = cluster.world.now
        var action = random.pickWeighted(Self.weights)
        // Short timeouts must not end in the middle of another action.
        if let timersSince, began - timersSince > .seconds(2) || action == .failover || action == .restore {
            action = .advanceTime
        }
        try perform(action, on: random.pickWeighted([(.plain, 3), (.fifo, 3), (.limited, 3), (.deadLetters, 1)]))
        timersSince = model.hasShortTimers ? timersSince ?? began : nil
        try verifyCounts(of: QueueModel.Queue.allCases[log.count % QueueModel.Queue.allCases.count])
    }

    private func perform(_ action: Action, on queue: QueueModel.Queue) throws {
        switch action {
        case .send:
            let message = QueueModel.Message(
                body: "m\(log.count)", group: random.drawBool(percent: 65) ? "a" : "b", queue: queue)
            let id = "d\(Int.random(in: 0..<12, using: &random))"
            let deduplication = queue == .fifo ? #", "MessageDeduplicationId": "\#(id)""# : ""
            try call(
                "SendMessage", queue,
                #""MessageBody": "\#(message.body)", "MessageGroupId": "\#(message.group)"\#(deduplication)"#)
            model.send(message, deduplicationID: id)
            // The model orders these messages by age, which each page of a backup rounds to its own millisecond.
            if queue == .limited { cluster.world.run(for: .milliseconds(5)) }
        case .receive: try receiveAll(from: queue)
        case .delete, .changeVisibility: try useRandomHandle(toDelete: action == .delete)
        case .advanceTime:
            log.append("advance time")
            cluster.world.run(for: .seconds(ModelTask.shortSeconds) + .milliseconds(100))
            model.fireShortTimers()
        case .purge:
            try call("PurgeQueue", queue)
            model.purge(queue)
        case .recreate:
            try call("DeleteQueue", .fifo)
            try create(.fifo)
            model.recreateFIFOQueue()
        case .toggleRedrive: try setRedrivePolicy(!model.hasRedrivePolicy)
        case .changeKeyLimit: try setKeyConcurrency(Int.random(in: 1...3, using: &random))
        case .failover:
            log.append("kill and restart a node")
            try cluster.restartNode(Int.random(in: cluster.world.nodes.indices, using: &random))
            cluster.world.run(for: .seconds(3))
        case .restore:
            log.append("back up, and restore into a new cluster")
            try cluster.replaceByRestoredBackup(nodes: 1)
            model.dropAllLeases()
        }
    }

    private func drawVisibility() -> (timer: ModelTimer, seconds: Int) {
        random.drawBool(percent: 60) ? (.short(0), ModelTask.shortSeconds) : (.long, 43_200)
    }

    private func receiveAll(from queue: QueueModel.Queue) throws {
        let (timer, seconds) = drawVisibility()
        var received: [ReceivedMessage] = []
        while true {
            let fields = #""MaxNumberOfMessages": 10, "VisibilityTimeout": \#(seconds), "AttributeNames": ["All"]"#
            let messages = try call("ReceiveMessage", queue, fields).messages
            received += messages
            guard messages.isEmpty else { continue }
            // A new cluster changes its settings by itself, when it raises its feature level.
            guard queue == .limited, reportedView != newestViewNumber else { break }
            awaitKeyReports()
        }
        let indices = model.receiveAll(from: queue, visibility: timer)
        let expected = indices.map { "\(model.messages[$0].body) x\(model.messages[$0].receiveCount)" }.sorted()
        let actual = received.map { "\($0.body) x\($0.receiveCount)" }.sorted()
        guard actual == expected else { throw APICluster.Failure("received \(actual), expected \(expected)") }
        for index in indices {
            model.messages[index].handles += received.filter { $0.body == model.messages[index].body }.map(\.handle)
        }
    }

    /// Deletes a message or changes its visibility, with its current receipt handle or an earlier one.
    private func useRandomHandle(toDelete: Bool) throws {
        guard
            let index = model.messages.indices.filter({ !model.messages[$0].handles.isEmpty }).randomElement(
                using: &random),
            let handle = model.messages[index].handles.suffix(2).randomElement(using: &random)
        else { return }
        let (queue, field) = (model.messages[index].queue, #""ReceiptHandle": "\#(handle)""#)
        if toDelete {
            try call("DeleteMessage", queue, field, succeeds: model.delete(messageAt: index, handle: handle))
            return
        }
        let (timer, seconds) = random.drawBool(percent: 40) ? (.none, 0) : drawVisibility()
        let isCurrent = model.isCurrent(handle, ofMessageAt: index)
        try call("ChangeMessageVisibility", queue, #"\#(field), "VisibilityTimeout": \#(seconds)"#, succeeds: isCurrent)
        if isCurrent { model.messages[index].visibility = timer }
    }

    private func verifyCounts(of queue: QueueModel.Queue) throws {
        let response = try cluster.sqs("GetQueueAttributes", queue.rawValue, #""AttributeNames": ["All"]"#)
        let actual = ["", "NotVisible"].map { response["Attributes.ApproximateNumberOfMessages" + $0] ?? response.text }
        let expected = [false, true].map { isInFlight in
            "\(model.messages.count { $0.queue == queue && $0.isInFlight == isInFlight })"
        }
        guard actual == expected else {
            throw APICluster.Failure("\(queue) has \(actual) visible and invisible messages, expected \(expected)")
        }
    }
}
