import ApusPrimitives
import ApusTaskLedger

/// Checks the promises of SQS queues and of limits per key, using only what `SQSClients` observe.
///
/// - A message is not received again before its visibility timeout ends, including a confirmed change of the timeout.
/// - A FIFO message is received only after its predecessor was deleted, and has a greater sequence number. A repeated
///   deduplication ID returns the original message.
/// - No key has more messages in flight than its limit, or starts them faster than its rate under one owner.
/// - The receive count includes every delivery.
/// - A dead-letter queue, and the destination of its moves, get each message once, and no acknowledged message or setting is lost.
///
/// All checks end when a fault destroys committed data.
///
/// `@unchecked`: used only on the simulation thread.
final class MessageChecker: @unchecked Sendable {
    private struct Sent {
        let firstSentAt: Instant
        let queue: SQSClients.Queue
        /// The previous message of the same queue and group.
        let predecessor: String?
        var id: String?
        var sequenceNumber: String?
        /// The number of send requests, each of which may have stored a message.
        var requests = 0
        var movedCopies: Set<TaskID> = []
        var isDeleteRequested = false
    }

    /// The latest delivery of one stored message.
    private struct Delivery {
        let attempt: AttemptID
        let limitedKey: String?
        /// The time before which the lease cannot have expired.
        var deadline: Instant
        let count: Int
        var isDeleteRequested = false
    }

    /// AWS deduplicates for 300 s. The rest is a margin for clock errors. A node whose clock jumps while it is down
    /// takes the jump for elapsed time.
    private let deduplicationPeriod: Duration
    private let allowsDataLoss: Bool
    private let groundTruth: GroundTruth
    // These dictionaries are only counted or searched for a minimum, because their order is not deterministic.
    private var sent: [String: Sent] = [:]
    private var lastBodyOfGroup: [String: String] = [:]
    private var deliveries: [TaskID: Delivery] = [:]
    private var deadLetters: [String: TaskID] = [:]
    /// The owner's times of the first leases of each limited key, by key, ledger and term.
    private var starts: [String: [Int64]] = [:]
    private var violation: Violation?
    private(set) var receiveCount = 0

    init(_ plan: SimulationPlan, _ groundTruth: GroundTruth) {
        let jumps = plan.faults.filter { $0.kind == .clockJump }.map { abs(Int64($0.amount) - 10_000) }
        deduplicationPeriod = .seconds(250 - jumps.reduce(0, +))
        allowsDataLoss = plan.allowsDataLoss
        self.groundTruth = groundTruth
    }

    var deadLetterCount: Int { deadLetters.count }

    var firstViolation: Violation? {
        allowsDataLoss || !groundTruth.exemptLedgers.isEmpty ? nil : violation
    }

    private var now: Instant { groundTruth.world.now }

    /// The error of a deadline that a restarted node has converted through its wall clock.
    private var clockMargin: Duration { groundTruth.clockError * 2 + .milliseconds(20) }

    private func report(_ invariant: Invariant, _ detail: String) {
        violation = violation ?? Violation(invariant, detail, at: now)
    }

    func reportMissingSetting(_ name: String) {
        report(.changeLost, "\(name) was confirmed, but a node does not have it")
    }

    // MARK: Producers

    func recordFirstSend(of body: String, to queue: SQSClients.Queue, group: String) {
        sent[body] = Sent(
            firstSentAt: now, queue: queue, predecessor: lastBodyOfGroup.updateValue(body, forKey: "\(queue) \(group)"))
    }

    func recordSendRequest(for body: String) { sent[body]?.requests += 1 }

    func recordAcknowledgement(of body: String, id: String) {
        checkIsNoDuplicate(body, id: id)
        sent[body]?.id = id
    }

    private func checkIsNoDuplicate(_ body: String, id: String) {
        guard let message = sent[body], message.queue == .fifo, let known = message.id, known != id,
            now - message.firstSentAt < deduplicationPeriod
        else { return }
        report(.messageTwice, "\(body) is stored as both \(known) and \(id)")
    }

    // MARK: Consumers

    private static func attempt(of message: ReceivedMessage) -> AttemptID {
        guard let lease = WorkerLease(String(message.handle.dropFirst(16))) else {
            preconditionFailure("a receipt handle contains a lease")
        }
        return lease.attempt
    }

    func recordReceive(
        of message: ReceivedMessage, from queue: SQSClients.Queue, requestedAt: Instant, visibility: Duration
    ) {
        receiveCount += 1
        if sent[message.body] == nil { report(.falsePayload, "a consumer received \(message.body), which nobody sent") }
        let attempt = Self.attempt(of: message)
        let earlier = deliveries[attempt.id]
        // A paused node may return a delivery after a later one.
        if let earlier, earlier.attempt.token > attempt.token { return }
        if let earlier, now + clockMargin < earlier.deadline {
            report(
                .visibleTooEarly,
                "\(message.body) was received under \(attempt.token) although \(earlier.attempt.token) lasts until \(earlier.deadline)"
            )
        }
        deliveries[attempt.id] = Delivery(
            attempt: attempt, limitedKey: queue == .limited ? message.group : nil,
            deadline: requestedAt + visibility * 0.98, count: (earlier?.count ?? 0) + 1,
            isDeleteRequested: earlier?.isDeleteRequested == true)
        if message.receiveCount <= earlier?.count ?? 0 {
            report(
                .changeLost,
                "\(message.body) has a receive count of \(message.receiveCount), but was delivered more often")
        }
        switch queue {
        case .plain: break
        case .recovered:
            sent[message.body]?.movedCopies.insert(attempt.id)
            if let original = sent[message.body], original.movedCopies.count > original.requests {
                report(.messageTwice, "\(message.body) was moved as \(original.movedCopies.sorted())")
            }
        case .fifo: checkOrder(of: message)
        case .limited: checkKeyLimits(for: message, attempt: attempt)
        case .deadLetters:
            if let other = deadLetters.updateValue(attempt.id, forKey: message.id), other != attempt.id {
                report(.messageTwice, "\(message.body) is in the dead-letter queue as both \(other) and \(attempt.id)")
            }
        }
    }

    private func checkOrder(of message: ReceivedMessage) {
        checkIsNoDuplicate(message.body, id: message.id)
        guard message.group?.hasSuffix("-other") == false else { return }
        let first = sent[message.body]?.sequenceNumber ?? message.sequenceNumber
        sent[message.body]?.sequenceNumber = first
        guard let name = sent[message.body]?.predecessor, let predecessor = sent[name] else { return }
        if !predecessor.isDeleteRequested {
            report(.outOfOrder, "\(message.body) was received before \(name) was deleted")
        }
        // Sequence numbers follow the wall clock once a queue is empty, so only correct clocks keep them ascending.
        if groundTruth.clockError < .milliseconds(100), let before = predecessor.sequenceNumber, let first,
            first <= before
        {
            report(.outOfOrder, "the sequence number of \(message.body) is not greater than that of \(name)")
        }
    }

    private func checkKeyLimits(for message: ReceivedMessage, attempt: AttemptID) {
        let (concurrency, rate) = SQSClients.keyLimits
        let inFlight = deliveries.values.count {
            $0.limitedKey == message.group && !$0.isDeleteRequested && now + clockMargin < $0.deadline
        }
        if inFlight > concurrency {
            report(.concurrencyExceeded, "key \(message.group ?? "") has \(inFlight) messages in flight")
        }
        guard attempt.token.attempt == 1 else { return }
        let owner = "\(message.group ?? "") \(attempt.ledger) \(attempt.token.term)"
        let interval = Duration.seconds(1) / rate * 0.98 - clockMargin
        if starts[owner, default: []].contains(where: { .milliseconds(abs($0 - message.firstReceivedAt)) < interval }) {
            report(
                .rateExceeded,
                "key \(message.group ?? "") started \(message.body) within \(interval) of another message")
        }
        starts[owner, default: []].append(message.firstReceivedAt)
    }

    func recordDeleteRequest(for message: ReceivedMessage) {
        sent[message.body]?.isDeleteRequested = true
        deliveries[Self.attempt(of: message).id]?.isDeleteRequested = true
    }

    /// Shortens the delivery's deadline if the request could do so, and returns the deadline that a confirmation ensures.
    func recordVisibilityRequest(for message: ReceivedMessage, visibility: Duration) -> Instant {
        let (attempt, deadline) = (Self.attempt(of: message), now + visibility * 0.98)
        if let delivery = deliveries[attempt.id], delivery.attempt == attempt {
            deliveries[attempt.id]?.deadline = min(delivery.deadline, deadline)
        }
        return deadline
    }

    func recordConfirmedDeadline(_ deadline: Instant, of message: ReceivedMessage) {
        let attempt = Self.attempt(of: message)
        guard let delivery = deliveries[attempt.id] else { return }
        if delivery.attempt == attempt {
            deliveries[attempt.id]?.deadline = deadline
        } else if now + clockMargin < deadline {
            report(
                .visibleTooEarly,
                "\(message.body) was extended under \(attempt.token), but received under \(delivery.attempt.token)")
        }
    }

    /// Checks that a consumer has deleted every acknowledged message. Call this when no task is unfinished.
    func finalViolation() -> Violation? {
        if let body = sent.filter({ $0.value.id != nil && !$0.value.isDeleteRequested }).keys.min() {
            report(.lost, "message \(body) was acknowledged, but no consumer deleted it")
        }
        return firstViolation
    }
}
