import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// The record of subscription changes and published messages, and of the responses.
///
/// One client manages each subscription, and requests the next change only after the previous response. The state of a
/// subscription at a given time is therefore known, unless a change is pending then, or the latest change or one
/// shortly before it was never confirmed.
///
/// - A message has one task for each matching subscription that existed from the request until the response. A message
///   has no task for a subscription that does not match, or that did not exist in that period. For other subscriptions,
///   a task is optional.
/// - An idempotency key has one message, even if the topic has no subscribers.
///
/// `@unchecked`: used only on the simulation thread.
final class SubmittedTopics: @unchecked Sendable {
    struct Subscribed: Equatable {
        let pattern: TopicPattern
        /// An identifier of this version of the subscription, unique within the run.
        let version: String
    }

    private struct Change {
        let requestedAt: Instant
        var respondedAt: Instant?
        /// The subscription after the change. Nil if the change deletes the subscription.
        let subscribed: Subscribed?
        /// Whether the change was confirmed.
        var isCertain = false
    }

    struct Message {
        let isKeyed: Bool
        let script: HandlerScript
        let sentAt: Instant
        var id: TaskID?
        /// The message's task for each subscription name, as the response listed them. Nil until the message is
        /// acknowledged.
        var tasks: [String: TaskID]?
    }

    /// The metadata key that records which version of a subscription created a task.
    static let versionKey = "version"

    /// The changes of each subscription, by name, in the order of their requests.
    private var changes: [String: [Change]] = [:]
    /// The messages by topic. Each message has a unique topic.
    private var messages: [String: Message] = [:]
    /// The topics of all messages, in the order in which they were sent.
    private(set) var topics: [String] = []
    private var topicOf: [TaskID: String] = [:]
    /// The time at which each message was first seen in a ledger, by the ID of its workflow.
    private var seen: [TaskID: Instant] = [:]

    var taskCount: Int { topics.reduce(0) { $0 + (messages[$1]?.tasks?.count ?? 0) } }

    subscript(topic: String) -> Message? { messages[topic] }

    /// Returns when a message was sent, given the ID of the message or of one of its tasks. Returns nil if the ID is
    /// unknown.
    func firstSendTime(of id: TaskID) -> Instant? { topicOf[id].flatMap { messages[$0]?.sentAt } }

    func firstSeenTime(of id: TaskID) -> Instant? { seen[id] }

    // MARK: Subscriptions

    func hasPendingChange(toSubscription name: String) -> Bool {
        changes[name]?.last.map { $0.respondedAt == nil } ?? false
    }

    func recordSubscriptionRequest(name: String, newState subscribed: Subscribed?, at now: Instant) {
        changes[name, default: []].append(Change(requestedAt: now, subscribed: subscribed))
    }

    func recordSubscriptionResponse(name: String, outcome: SettingsOutcome?, at now: Instant) {
        guard var all = changes[name], var last = all.popLast() else { return }
        switch outcome {
        case .rejected, .unavailable: break
        case .applied:
            last.isCertain = true
            fallthrough
        case .unconfirmed, nil:
            last.respondedAt = now
            all.append(last)
        }
        changes[name] = all
    }

    private enum SubscriptionState {
        case known(Subscribed?)
        case uncertain
    }

    /// Returns the state that a subscription had throughout the period, or `.uncertain` if the state may have changed.
    private func subscriptionState(named name: String, from begin: Instant, to end: Instant) -> SubscriptionState {
        var state = SubscriptionState.known(nil)
        var uncertainUntil = Instant.zero
        for change in changes[name] ?? [] where change.requestedAt <= end {
            guard change.isCertain, let at = change.respondedAt, at < begin else {
                state = .uncertain
                uncertainUntil = (change.respondedAt ?? end) + Submissions.unconfirmedChangeWindow
                continue
            }
            state = change.requestedAt < uncertainUntil ? .uncertain : .known(change.subscribed)
        }
        return state
    }

    /// Checks that a message created tasks for the right subscriptions. Returns a description of the problem, or nil if
    /// the tasks are valid.
    ///
    /// - Parameters:
    ///   - versions: The subscription version of each of the message's tasks, by subscription name.
    ///   - exemptUntil: The time up to which confirmed subscription changes may have been lost, or nil if none was
    ///     lost.
    func fanOutProblem(
        ofTopic topic: String, subscriptionVersions versions: [String: String?], from begin: Instant, to end: Instant,
        exemptUntil: Instant?
    ) -> String? {
        if let unknownName = versions.keys.sorted().first(where: { changes[$0] == nil }) {
            return "has a task for the unknown subscription \(unknownName)"
        }
        for name in changes.keys.sorted() {
            if let exemptUntil, changes[name]?.contains(where: { $0.requestedAt <= exemptUntil }) == true { continue }
            guard case .known(let subscribed) = subscriptionState(named: name, from: begin, to: end) else { continue }
            let wanted = subscribed.flatMap { $0.pattern.matches(topic: topic) ? $0 : nil }
            switch (wanted, versions[name]) {
            case (nil, nil): continue
            case (let wanted?, let version??) where wanted.version == version: continue
            case (let wanted?, nil): return "has no task for \(name), which subscribes to \(wanted.pattern.text)"
            case (let wanted?, let version?):
                return
                    "has a task for version \(version ?? "none") of \(name), which is now at version \(wanted.version)"
            case (nil, _?):
                return "has a task for \(name), which is "
                    + (subscribed.map { "subscribed to \($0.pattern.text)" } ?? "not subscribed")
            }
        }
        return nil
    }

    static func subscriptionVersion(of spec: TaskSpec) -> String? {
        spec.metadata.first { $0.key == versionKey }?.value
    }

    // MARK: Messages

    /// Records a message that a client is about to send. Resending a message that has a key keeps the first record.
    func recordSentMessage(topic: String, isKeyed: Bool, script: HandlerScript, at now: Instant) {
        guard messages[topic] == nil else { return }
        messages[topic] = Message(isKeyed: isKeyed, script: script, sentAt: now)
        topics.append(topic)
    }

    /// Associates a workflow or step that was found in a ledger with its message, if it belongs to one.
    func recordLedgerTask(_ id: TaskID, _ spec: TaskSpec, at now: Instant) {
        guard let topic = Self.topic(of: spec), messages[topic] != nil else { return }
        topicOf[id] = topic
        if spec.kind == .workflow, seen[id] == nil { seen[id] = now }
    }

    /// Returns the topic of the published message that created this task or workflow. A message's workflow is named
    /// after its topic. Returns nil if the metadata has no topic or workflow name.
    static func topic(of spec: TaskSpec) -> String? {
        let key = spec.kind == .workflow ? WorkflowDraft.nameLabel : TopicMessage.topicLabel
        return spec.metadata.first { $0.key == key }?.value
    }

    /// Records and checks the response to a publish request.
    func checkPublication(
        _ publication: PublishOutcome, topic: String, fromNode node: Int, sentAt sent: Instant, at now: Instant,
        exemptUntil: Instant?,
        isExempt: (TaskID, Instant?) -> Bool
    ) -> Violation? {
        guard let message = messages[topic] else { return nil }
        func duplicateKeyViolation(_ reportedMessage: String) -> Violation? {
            guard let first = message.id, reportedMessage != "\(first)", !isExempt(first, message.sentAt) else {
                return nil
            }
            return Violation(
                .keyTwice, "\(topic) was published as \(first), but node \(node) reports \(reportedMessage)", at: now)
        }
        switch publication {
        case .noSubscribers:
            if message.isKeyed {
                return duplicateKeyViolation("no subscribers") ?? lostKeyViolation(topic: topic, onNode: node, at: now)
            }
            return checkFanOut(
                ofTopic: topic, subscriptionVersions: [:], fromNode: node, sentAt: sent, at: now,
                exemptUntil: exemptUntil)
        case .repeated(let id):
            if message.id != nil { return duplicateKeyViolation("\(id)") }
            messages[topic]?.id = id
            topicOf[id] = topic
            return nil
        case .accepted(let accepted, let draft):
            guard let id = accepted.first?.id, accepted.count == draft.steps.count + 1 else {
                return Violation(
                    .falseMessage, "\(topic) has \(draft.steps.count) tasks, but \(accepted.count) acknowledgments",
                    at: now)
            }
            if let violation = duplicateKeyViolation("\(id)") { return violation }
            let tasks = zip(draft.steps.map(\.ref), accepted.dropFirst().map(\.id))
            messages[topic]?.id = id
            messages[topic]?.tasks = Dictionary(tasks, uniquingKeysWith: { first, _ in first })
            for task in accepted { topicOf[task.id] = topic }
            let versions = draft.steps.map { ($0.ref, Self.subscriptionVersion(of: $0.spec)) }
            return checkFanOut(
                ofTopic: topic, subscriptionVersions: Dictionary(versions, uniquingKeysWith: { first, _ in first }),
                fromNode: node, sentAt: sent, at: now,
                exemptUntil: exemptUntil)
        case .unreadable, .payloadTooLarge, .invalidKey, .tooLarge, .unknownTaskTypes:
            return Violation(.falseMessage, "\(topic) was rejected at node \(node): \(publication)", at: now)
        case .rejected, .unavailable: return nil
        }
    }

    private func lostKeyViolation(topic: String, onNode node: Int, at now: Instant) -> Violation {
        Violation(.falseMessage, "\(topic) has an idempotency key that node \(node) did not retain", at: now)
    }

    private func checkFanOut(
        ofTopic topic: String, subscriptionVersions versions: [String: String?], fromNode node: Int, sentAt: Instant,
        at now: Instant,
        exemptUntil: Instant?
    ) -> Violation? {
        fanOutProblem(ofTopic: topic, subscriptionVersions: versions, from: sentAt, to: now, exemptUntil: exemptUntil)
            .map { problem in
                Violation(.falseMessage, "\(topic), published at node \(node), \(problem)", at: now)
            }
    }
}
