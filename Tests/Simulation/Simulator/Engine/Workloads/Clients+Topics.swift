import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Clients that subscribe to topics and publish messages through any node. Half of the messages have an idempotency
/// key, and may be sent to two nodes at once or again later.
extension Clients {
    private static let subscriptionCount = 5
    private static let topicSegments = [["a", "b"], ["c", "d"]]

    // MARK: Subscriptions

    /// Creates, changes or deletes a random subscription. Skipped while another change to that subscription is pending.
    func changeSubscription(_ operation: Operation) {
        var generator = SeededGenerator(seed: operation.salt)
        let name = "subscription-\(Int.random(in: 0..<Self.subscriptionCount, using: &generator))"
        guard isReachable(operation.node), !submissions.topics.hasPendingChange(toSubscription: name) else { return }
        counters.subscriptions += 1
        let version = "\(operation.number)"
        var change = SettingsOperation.unsubscribe(name)
        var subscribed: SubmittedTopics.Subscribed?
        if !generator.drawBool(percent: 25), let pattern = TopicPattern(drawTopicPattern(using: &generator)) {
            subscribed = SubmittedTopics.Subscribed(pattern: pattern, version: version)
            let task = makeSubscriptionTask(subscriptionName: name, version: version, using: &generator)
            // The cluster view stores the subscription's task template as opaque bytes. Any encoding works, provided
            // that the subscribing and publishing code use the same one.
            change = .subscribe(Subscription(name: name, pattern: pattern, task: task.encoded))
        }
        submissions.topics.recordSubscriptionRequest(name: name, newState: subscribed, at: world.now)
        callService("a subscription", at: operation.node) { [change] in
            await $0.settings.changeSettings(change)
        } _: { [self, subscribed] outcome in
            submissions.topics.recordSubscriptionResponse(name: name, outcome: outcome, at: world.now)
            guard case .applied? = outcome else { return }
            eventLog.record(
                world.now,
                "node \(operation.node): \(name) is "
                    + (subscribed.map { "subscribed to \($0.pattern.text), version \(version)" } ?? "ended"))
        }
    }

    private func drawTopicPattern(using generator: inout SeededGenerator) -> String {
        let (first, second) = (
            Self.topicSegments[0].randomElement(using: &generator) ?? "",
            Self.topicSegments[1].randomElement(using: &generator) ?? ""
        )
        // No pattern may match the topics of `TenantClients`, which have one segment.
        return generator.pickWeighted([
            (value: plan.hasTenants ? "*.*.#" : "#", weight: 2), ("\(first).#", 3), ("\(first).\(second).*", 2),
            ("*.\(second).*", 3),
            ("\(first).*", 1), ("#.\(second).#", 1),
        ])
    }

    /// Returns the task template of a subscription, with a random retry limit, delay, queue and callback URL.
    private func makeSubscriptionTask(
        subscriptionName name: String, version: String, using generator: inout SeededGenerator
    ) -> TaskSpec {
        var spec = TaskSpec(
            type: SimulatedHandler.taskType,
            retry: RetryPolicy(maxRetries: UInt16.random(in: 0...3, using: &generator), base: 100, maximum: 500),
            delay: generator.drawBool(percent: 40) ? UInt64(generator.drawLogUniform(in: 10...5000)) : 0,
            metadata: [TaskSpec.Label(key: SubmittedTopics.versionKey, value: version)])
        if plan.options["queues"] > 1 {
            spec.queue = PlannedTask.queueName(Int.random(in: 0..<plan.options["queues"], using: &generator))
        }
        if generator.drawBool(percent: 30) { spec.callbackURL = "https://receiver.example/\(name)/\(version)" }
        return spec
    }

    // MARK: Messages

    func publishMessage(_ operation: Operation) {
        var generator = SeededGenerator(seed: operation.salt, for: "how a message is sent")
        let isKeyed = generator.drawBool(percent: 50)
        publishMessage(operation, hasIdempotencyKey: isKeyed, at: operation.node, attempt: 0)
        guard isKeyed else { return }
        for chance in [40, 30] where generator.drawBool(percent: chance) {
            let other = Int.random(in: world.nodes.indices, using: &generator)
            let later = generator.drawBool(percent: 40) ? 0 : generator.drawLogUniform(in: 1...60_000)
            world.schedule(after: .milliseconds(Int64(later))) { [self] in
                publishMessage(operation, hasIdempotencyKey: isKeyed, at: other, attempt: 0)
            }
        }
    }

    /// Publishes a message, and retries after a rejection. With an idempotency key, every attempt sends the same
    /// message. Without one, each attempt is a new message with its own topic.
    private func publishMessage(_ operation: Operation, hasIdempotencyKey isKeyed: Bool, at node: Int, attempt: Int) {
        let node = node % world.nodes.count
        guard attempt < Self.maxAttempts else { return }
        let retry: @Sendable () -> Void = { [self] in
            world.schedule(after: Self.retryDelay) { [self] in
                publishMessage(operation, hasIdempotencyKey: isKeyed, at: node + 1, attempt: attempt + 1)
            }
        }
        guard isReachable(node) else { return retry() }
        let (message, script) = makeMessage(for: operation, unkeyedAttempt: isKeyed ? nil : attempt)
        let topic = message.topic
        submissions.topics.recordSentMessage(topic: topic, isKeyed: isKeyed, script: script, at: world.now)
        let sent = world.now
        callService("a message", at: node) {
            // Dropped: a decoding error yields `.unreadable`, which the checker reports as a violation.
            await $0.publish(message) { subscription, _ in try? TaskSpec(encoded: subscription.task) }
        } _: { [self] publication in
            guard let publication else { return isKeyed ? retry() : () }
            if case .accepted(let tasks, let draft) = publication, let id = tasks.first?.id {
                eventLog.record(world.now, "node \(node) publishes \(topic) as \(id): \(draft.steps.map(\.ref))")
                if submissions.topics[topic]?.tasks == nil {
                    counters.messages += 1
                    submissions.workflows.recordSent(draft, at: sent)
                    submissions.workflows.recordResponse(draft, .accepted(tasks), at: world.now)
                    scheduleMessageLookup(of: id, seed: operation.salt)
                }
            }
            report(.message(topic, publication, by: node, sent: sent))
            switch publication {
            case .rejected(.unconfirmed) where !isKeyed: break
            case .rejected, .unavailable: retry()
            case .accepted, .repeated, .noSubscribers, .unreadable, .payloadTooLarge, .invalidKey, .tooLarge,
                .unknownTaskTypes:
                break
            }
        }
    }

    private func makeMessage(for operation: Operation, unkeyedAttempt attempt: Int?) -> (TopicMessage, HandlerScript) {
        var generator = SeededGenerator(seed: operation.salt)
        let topicSegments = Self.topicSegments.map { $0.randomElement(using: &generator) ?? "" }
        let number = "m\(operation.number)" + (attempt.map { "-\($0)" } ?? "")
        let length = max(1, UInt32(generator.drawLogUniform(in: 1...500)) * UInt32(plan.workPercent) / 100)
        let script = HandlerScript(
            milliseconds: length, outcome: generator.drawBool(percent: 10) ? .failsPermanently : .completes,
            failures: generator.drawBool(percent: 40) ? UInt32.random(in: 1...2, using: &generator) : 0)
        var message = TopicMessage(
            topic: (topicSegments + [number]).joined(separator: "."), payload: script.payload,
            priority: generator.drawBool(percent: 30) ? .high : nil)
        if attempt == nil {
            message.idempotency = TaskSpec.Idempotency(
                key: "message \(number)", body: BodyDigest(high: operation.salt, low: 3), window: 86_400_000)
        }
        return (message, script)
    }

    /// Schedules a lookup of the message's workflow for 30% of messages. The API performs the same lookup when a
    /// message is published twice.
    private func scheduleMessageLookup(of id: TaskID, seed salt: UInt64) {
        var generator = SeededGenerator(seed: salt &+ 1)
        guard generator.drawBool(percent: 30) else { return }
        let node = Int.random(in: world.nodes.indices, using: &generator)
        world.schedule(after: .milliseconds(Int64(generator.drawLogUniform(in: 10...60_000)))) { [self] in
            guard isReachable(node) else { return }
            let requestedAt = world.now
            callService("a lookup of the message \(id)", at: node) {
                await $0.captureResult { try await $0.workflows.workflow(id) }
            } _: { [self] lookup in
                if let lookup { report(.workflow(id, lookup, by: node, requestedAt: requestedAt)) }
            }
        }
    }
}
