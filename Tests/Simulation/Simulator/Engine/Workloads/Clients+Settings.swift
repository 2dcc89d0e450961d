import ApusPrimitives
import ApusService
import ApusViews

/// Clients that change queue settings through any node. A client that pauses or limits a queue reverts the change after
/// a while. The client retries until the revert succeeds, because the tasks of a paused queue would never finish.
extension Clients {
    func changeSettings(_ operation: Operation) {
        var generator = SeededGenerator(seed: operation.salt)
        let queue = PlannedTask.queueName(operation.queue ?? 0)
        switch operation.kind {
        case .pause:
            let end = Duration.milliseconds(Int64(generator.drawLogUniform(in: 200...20_000)))
            changeQueueTemporarily(
                queue, setting: .isPaused(true), revertingTo: .isPaused(false), after: end, at: operation.node)
        case .limit where generator.drawBool(percent: 30):
            limitTaskTypeTemporarily(using: &generator, at: operation.node)
        case .limit:
            let isRate = generator.drawBool(percent: 50)
            let field: QueueField =
                isRate
                ? .rate(UInt32(generator.drawLogUniform(in: 10_000...1_000_000)))
                : .concurrency(UInt32(generator.drawLogUniform(in: 1...5)))
            let end = Duration.milliseconds(Int64(generator.drawLogUniform(in: 2000...60_000)))
            changeQueueTemporarily(
                queue, setting: field, revertingTo: isRate ? .rate(nil) : .concurrency(nil), after: end,
                at: operation.node)
        case _ where operation.salt % 4 == 0: addAndRevokeToken(operation)
        default:
            let field: QueueField =
                switch Int.random(in: 0..<5, using: &generator) {
                case 0: .weight(generator.drawBool(percent: 30) ? nil : UInt16(generator.drawLogUniform(in: 1...20)))
                // A size limit causes some rejections, but must not lose tasks.
                case 1:
                    .maxLength(generator.drawBool(percent: 60) ? nil : UInt32(generator.drawLogUniform(in: 20...500)))
                case 2:
                    .maxBytes(
                        generator.drawBool(percent: 60) ? nil : UInt64(generator.drawLogUniform(in: 10_000...1_000_000))
                    )
                case 3: .timeout(generator.drawBool(percent: 50) ? nil : 5000)
                default: .maxRetries(generator.drawBool(percent: 50) ? nil : 1)
                }
            changeQueueSetting(of: queue, to: field, at: operation.node) {}
        }
    }

    /// Called after a forced recovery, which discards the settings that only the missing nodes knew.
    func repeatReverts() {
        let reverts = confirmedReverts
        confirmedReverts = []
        for revert in reverts { revert() }
    }

    /// Adds an API token, and revokes it through another node. Once the revocation is confirmed, every node with
    /// up-to-date settings must reject the token.
    private func addAndRevokeToken(_ operation: Operation) {
        let (node, next) = (operation.node, (operation.node + 1) % world.nodes.count)
        let digest = (0..<Limits.tokenDigestBytes).map { UInt8(truncatingIfNeeded: operation.salt >> (2 * $0)) }
        let token = APITokenSettings(
            name: "t\(operation.salt)", digest: digest, scopes: .read, createdAt: Timestamp(milliseconds: 0))
        guard isReachable(node) else { return }
        counters.settings += 1
        callService("an API token creation", at: node) {
            await $0.settings.changeSettings(.addToken(token))
        } _: { [self] outcome in
            guard case .applied? = outcome, isReachable(next) else { return }
            callService("an API token revocation", at: next) {
                await $0.settings.changeSettings(.revokeToken(token.name))
            } _: { [self] outcome in
                guard case .applied? = outcome else { return }
                counters.settingsDone += 1
                report(.revoked(token.digest))
            }
        }
    }

    /// Temporarily sets a concurrency limit or a circuit breaker on a task type.
    private func limitTaskTypeTemporarily(using generator: inout SeededGenerator, at node: Int) {
        let types = [SimulatedHandler.taskType, SimulatedHandler.rareType, SimulatedWorkers.taskType]
        let type = types[Int.random(in: types.indices, using: &generator)]
        let isBreaker = generator.drawBool(percent: 50)
        let breaker = TypeSettings.Breaker(
            failures: UInt32(generator.drawLogUniform(in: 1...5)),
            cooldown: UInt32(generator.drawLogUniform(in: 100...5000)))
        let field: TypeField = isBreaker ? .breaker(breaker) : .concurrency(UInt32(generator.drawLogUniform(in: 1...5)))
        let end = Duration.milliseconds(Int64(generator.drawLogUniform(in: 2000...60_000)))
        guard isReachable(node) else { return }
        counters.settings += 1
        callService("a settings change", at: node) {
            await $0.settings.changeSettings(.type(type, [field]))
        } _: { [self] outcome in
            if case .applied? = outcome { counters.settingsDone += 1 }
            world.schedule(after: end) { [self] in
                revertTaskTypeSetting(of: type, to: isBreaker ? .breaker(nil) : .concurrency(nil), at: node)
            }
        }
    }

    /// Reverts a task type's setting, and tries one node after another until the change succeeds.
    private func revertTaskTypeSetting(of type: String, to field: TypeField, at node: Int) {
        let next = (node + 1) % world.nodes.count
        let retry: @Sendable () -> Void = { [self] in
            world.schedule(after: Self.retryDelay) { [self] in revertTaskTypeSetting(of: type, to: field, at: next) }
        }
        guard isReachable(node) else { return retry() }
        callService("a settings reset", at: node) {
            await $0.settings.changeSettings(.type(type, [field]))
        } _: { [self] outcome in
            guard case .applied? = outcome else { return retry() }
            confirmedReverts.append { [unowned self] in revertTaskTypeSetting(of: type, to: field, at: node) }
        }
    }

    /// Changes a queue setting, and reverts the change `delay` after the request has ended. Reverting earlier would be
    /// unsafe, because the pending change could be applied after the revert.
    private func changeQueueTemporarily(
        _ queue: String, setting field: QueueField, revertingTo originalField: QueueField, after delay: Duration,
        at node: Int
    ) {
        changeQueueSetting(of: queue, to: field, at: node) { [self] in
            world.schedule(after: delay) { [self] in revertQueueSetting(of: queue, to: originalField, at: node) }
        }
    }

    private func changeQueueSetting(
        of queue: String, to field: QueueField, at node: Int, _ completion: @escaping @Sendable () -> Void
    ) {
        guard isReachable(node) else { return }
        counters.settings += 1
        let pauseRequest = recordPauseRequest(forQueue: queue, field: field)
        callService("a settings change", at: node) {
            await $0.settings.changeSettings(.queue(queue, [field]))
        } _: { [self] outcome in
            pauseRequest(outcome)
            if case .applied? = outcome { counters.settingsDone += 1 }
            completion()
        }
    }

    /// Records a pause or resume request for the checkers. Does nothing for other settings.
    /// - Returns: A closure that the caller must call with the response.
    private func recordPauseRequest(forQueue queue: String, field: QueueField) -> @Sendable (SettingsOutcome?) -> Void {
        guard case .isPaused(let isPaused) = field else { return { _ in } }
        let pauseRequest = submissions.pauses.recordRequest(forQueue: queue, isPaused: isPaused, at: world.now)
        return { [self] in
            submissions.pauses.recordResponse(forQueue: queue, requestIndex: pauseRequest, outcome: $0, at: world.now)
        }
    }

    /// Reverts a queue's setting, and tries one node after another until the change succeeds.
    private func revertQueueSetting(of queue: String, to field: QueueField, at node: Int) {
        let next = (node + 1) % world.nodes.count
        guard isReachable(node) else {
            world.schedule(after: Self.retryDelay) { [self] in revertQueueSetting(of: queue, to: field, at: next) }
            return
        }
        let pauseRequest = recordPauseRequest(forQueue: queue, field: field)
        callService("a settings reset", at: node) {
            await $0.settings.changeSettings(.queue(queue, [field]))
        } _: { [self] outcome in
            pauseRequest(outcome)
            // Check that the setting really has the reverted value, and retry otherwise. The view that applied the
            // revert may also have applied an earlier, unconfirmed change.
            if case .applied(let settings)? = outcome,
                settings.queueSettings(named: queue).withField(field) == settings.queueSettings(named: queue)
            {
                return confirmedReverts.append { [unowned self] in revertQueueSetting(of: queue, to: field, at: node) }
            }
            world.schedule(after: Self.retryDelay) { [self] in revertQueueSetting(of: queue, to: field, at: next) }
        }
    }
}

extension QueueSettings {
    fileprivate func withField(_ field: QueueField) -> QueueSettings {
        var queue = self
        queue.set(field)
        return queue
    }
}
