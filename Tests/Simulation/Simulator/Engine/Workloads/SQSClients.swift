import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Producers and consumers that use the SQS endpoints of random nodes. Until the faults end, consumers also abandon
/// messages and change their visibility.
///
/// `@unchecked`: used only on the simulation thread.
final class SQSClients: @unchecked Sendable {
    enum Queue: String, CaseIterable {
        case deadLetters = "dead"
        /// A standard queue that moves messages to `deadLetters`.
        case plain
        case fifo = "ordered.fifo"
        /// A standard queue with `keyLimits`.
        case limited
        /// The destination of the moves from `deadLetters`.
        case recovered

        var attributes: String {
            switch self {
            case .plain: #"{"RedrivePolicy": "{\"deadLetterTargetArn\": \"dead\", \"maxReceiveCount\": 2}"}"#
            case .fifo: #"{"FifoQueue": "true"}"#
            case .deadLetters, .limited, .recovered: "{}"
            }
        }

        var consumers: Int { self == .limited ? 4 : hasProducers ? 2 : 1 }
        var hasProducers: Bool { self != .deadLetters && self != .recovered }
    }

    static let keyLimits = (concurrency: 2, startsPerSecond: 2)
    private static let groups = ["a", "b", "c"]

    private let plan: SimulationPlan
    private let world: World
    private let checker: MessageChecker
    private let eventLog: EventLog
    private var random: SeededGenerator
    private var isHealed = false
    private var lastSendAt = Instant.zero
    private var sentCount = 0

    /// Returns nil if the plan has no SQS clients. Their deduplication keys would use up a small key limit.
    init?(_ plan: SimulationPlan, world: World, checker: MessageChecker, eventLog: EventLog) {
        guard plan.options["sqs"] > 0, plan.options["key-bytes"] == 0 else { return nil }
        self.plan = plan
        self.world = world
        self.checker = checker
        self.eventLog = eventLog
        random = SeededGenerator(seed: plan.seed, for: "SQS clients")
    }

    func start() {
        lastSendAt = world.now + .milliseconds(Int64(plan.faultMilliseconds))
        setKeyLimits { [self] in createQueues(Queue.allCases[...]) }
    }

    func stopFaults() { isHealed = true }

    private func after(milliseconds range: ClosedRange<Int>, _ action: @escaping @Sendable () -> Void) {
        world.schedule(after: .milliseconds(Int64(random.drawLogUniform(in: range))), action)
    }

    private var randomNode: SimulatedNode {
        world.nodes.filter { $0.state == .up }.randomElement(using: &random) ?? world.nodes[0]
    }

    private func call(
        _ action: String, _ queue: Queue, _ fields: String,
        _ completion: @escaping @Sendable (APICluster.Response?) -> Void
    ) {
        let node = randomNode
        let name = action == "CreateQueue" ? "QueueName" : "QueueUrl"
        node.callSQS(action, #""\#(name)": "\#(queue.rawValue)", \#(fields)"#) { [self] response in
            eventLog.record(
                world.now, "node \(node.index): \(action) \(queue) \(fields): \(response?.text ?? "no response")")
            guard response?.sqsError == "QueueDoesNotExist" else { return completion(response) }
            // Only a forced recovery may lose a queue. Its messages must then still be consumed.
            checker.reportMissingSetting("queue \(queue.rawValue)")
            call("CreateQueue", queue, #""Attributes": \#(queue.attributes)"#) { _ in completion(response) }
        }
    }

    // MARK: Settings

    private func setKeyLimits(then next: @escaping @Sendable () -> Void) {
        let (concurrency, rate) = Self.keyLimits
        randomNode.callService {
            await $0.settings.changeSettings(
                .queue(Queue.limited.rawValue, [.keyConcurrency(UInt32(concurrency)), .keyRate(UInt32(rate) * 1000)]))
        } _: { [self] outcome in
            if case .applied? = outcome {
                next()
            } else {
                after(milliseconds: 200...2000) { [self] in setKeyLimits(then: next) }
            }
        }
    }

    private func createQueues(_ queues: ArraySlice<Queue>) {
        guard let queue = queues.first else { return startClients() }
        call("CreateQueue", queue, #""Attributes": \#(queue.attributes)"#) { [self] response in
            after(milliseconds: 1...1000) { [self] in
                createQueues(response?.status == 200 ? queues.dropFirst() : queues)
            }
        }
    }

    /// Adds a tag through one node, and reads it through another.
    private func addTag(number: Int) {
        guard number < 20, world.now < lastSendAt else { return }
        call("TagQueue", .plain, #""Tags": {"t\#(number)": "x"}"#) { [self] response in
            after(milliseconds: 2000...30_000) { [self] in addTag(number: number + 1) }
            guard response?.status == 200 else { return }
            randomNode.callService {
                await $0.settings.currentSettings()
            } _: { [self] settings in
                guard let settings = settings ?? nil else { return }
                if settings.queueSettings(named: Queue.plain.rawValue).sqs?.tags["t\(number)"] == nil {
                    checker.reportMissingSetting("tag t\(number)")
                }
            }
        }
    }

    private func startClients() {
        addTag(number: 0)
        moveDeadLetters()
        for queue in Queue.allCases {
            for _ in 0..<queue.consumers { receive(from: queue) }
            for group in Self.groups where queue.hasProducers { sendNextMessage(to: queue, group: group) }
        }
    }

    /// Starts a move now and then, and sometimes cancels it.
    private func moveDeadLetters() {
        guard world.now < lastSendAt else { return }
        let arn = "arn:aws:sqs:us-east-1:000000000000:"
        let fields =
            #""SourceArn": "\#(arn)dead", "DestinationArn": "\#(arn)recovered", "MaxNumberOfMessagesPerSecond": \#(random.drawLogUniform(in: 1...20))"#
        call("StartMessageMoveTask", .deadLetters, fields) { [self] response in
            after(milliseconds: 1000...10_000) { [self] in moveDeadLetters() }
            guard let handle = response?["TaskHandle"], random.drawBool(percent: 30) else { return }
            after(milliseconds: 1...2000) { [self] in
                // Dropped: the response, because the move may have finished.
                call("CancelMessageMoveTask", .deadLetters, #""TaskHandle": "\#(handle)""#) { _ in }
            }
        }
    }

    // MARK: Producers

    /// Sends the messages of one group, each after the previous one was acknowledged.
    private func sendNextMessage(to queue: Queue, group: String) {
        let meanInterval = 9 * 60_000 / plan.options["sqs"]
        let delay = random.drawBool(percent: 75) ? 0 : Int.random(in: 0...8 * meanInterval, using: &random)
        world.schedule(after: .milliseconds(Int64(delay))) { [self] in
            guard world.now < lastSendAt else { return }
            sentCount += 1
            let body = "m\(sentCount)"
            checker.recordFirstSend(of: body, to: queue, group: group)
            send(body, to: queue, group: group) { [self] in
                // A deduplication ID applies to the whole queue, so the same ID in another group is a repetition.
                guard queue == .fifo, random.drawBool(percent: 20) else {
                    return sendNextMessage(to: queue, group: group)
                }
                send(body, to: queue, group: group + "-other") { [self] in sendNextMessage(to: queue, group: group) }
            }
        }
    }

    private func send(_ body: String, to queue: Queue, group: String, then next: @escaping @Sendable () -> Void) {
        checker.recordSendRequest(for: body)
        let deduplication = queue == .fifo ? #", "MessageDeduplicationId": "\#(body)""# : ""
        call("SendMessage", queue, #""MessageBody": "\#(body)", "MessageGroupId": "\#(group)"\#(deduplication)"#) {
            [self] response in
            if let id = response?["MessageId"] {
                checker.recordAcknowledgement(of: body, id: id)
                return next()
            }
            guard world.now < lastSendAt else { return }
            after(milliseconds: 50...2000) { [self] in send(body, to: queue, group: group, then: next) }
        }
    }

    // MARK: Consumers

    private func receive(from queue: Queue) {
        let visibility = isHealed ? 10 : random.drawLogUniform(in: 1...15)
        let (wait, limit) = (random.drawBool(percent: 20) ? 0 : 20, Int.random(in: 1...4, using: &random))
        let sentAt = world.now
        let fields =
            #""VisibilityTimeout": \#(visibility), "WaitTimeSeconds": \#(wait), "MaxNumberOfMessages": \#(limit), "AttributeNames": ["All"]"#
        call("ReceiveMessage", queue, fields) { [self] response in
            for message in response?.messages ?? [] {
                checker.recordReceive(of: message, from: queue, requestedAt: sentAt, visibility: .seconds(visibility))
                after(milliseconds: 1...(isHealed ? 100 : 3000)) { [self] in process(message, from: queue) }
            }
            // The consumer of dead letters is slow, so that moves find some.
            let pause =
                queue == .deadLetters && !isHealed ? 2000...15_000 : response?.status == 200 ? 1...100 : 200...2000
            after(milliseconds: pause) { [self] in receive(from: queue) }
        }
    }

    private func process(_ message: ReceivedMessage, from queue: Queue) {
        let handle = #""ReceiptHandle": "\#(message.handle)""#
        if !isHealed, random.drawBool(percent: 20) { return }
        guard !isHealed, random.drawBool(percent: 30) else {
            checker.recordDeleteRequest(for: message)
            // Dropped: the response, because a message whose deletion failed is received again.
            return call("DeleteMessage", queue, handle) { _ in }
        }
        let seconds = Int.random(in: 0...20, using: &random)
        let deadline = checker.recordVisibilityRequest(for: message, visibility: .seconds(seconds))
        call("ChangeMessageVisibility", queue, #"\#(handle), "VisibilityTimeout": \#(seconds)"#) { [self] response in
            guard response?.status == 200 else { return }
            checker.recordConfirmedDeadline(deadline, of: message)
            after(milliseconds: 1...20_000) { [self] in process(message, from: queue) }
        }
    }
}

extension SQSClients {
    /// Returns whether an SQS request created the task, which is then a message or a move.
    static func isMessage(_ spec: TaskSpec) -> Bool {
        spec.type.hasPrefix(SQSQueueSettings.typePrefix) || spec.type == TaskSpec.messageMoveType
    }
}
