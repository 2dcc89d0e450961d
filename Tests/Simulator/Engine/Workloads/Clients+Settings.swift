import ApusPrimitives
import ApusService
import ApusViews

/// Clients that change queue settings through any node. A client that pauses or limits a queue reverts the change after
/// a while. The client retries until the revert succeeds, because the tasks of a paused queue would never finish.
extension Clients {
    func changeSettings(_ operation: Operation) {
        var draw = SeededGenerator(seed: operation.salt)
        let queue = PlannedTask.queueName(operation.queue ?? 0)
        switch operation.kind {
        case .pause:
            let end = Duration.milliseconds(Int64(draw.drawLogUniform(in: 200...20_000)))
            changeQueueTemporarily(
                queue, .isPaused(true), revertingTo: .isPaused(false), after: end, at: operation.node)
        case .limit where draw.drawBool(percent: 30): limitTypeTemporarily(&draw, at: operation.node)
        case .limit:
            let isRate = draw.drawBool(percent: 50)
            let field: QueueField =
                isRate
                ? .rate(UInt32(draw.drawLogUniform(in: 10_000...1_000_000)))
                : .concurrency(UInt32(draw.drawLogUniform(in: 1...5)))
            let end = Duration.milliseconds(Int64(draw.drawLogUniform(in: 2000...60_000)))
            changeQueueTemporarily(
                queue, field, revertingTo: isRate ? .rate(nil) : .concurrency(nil), after: end, at: operation.node)
        case _ where operation.salt % 4 == 0: addAndRevokeToken(operation)
        default:
            let field: QueueField =
                switch Int.random(in: 0..<5, using: &draw) {
                case 0: .weight(draw.drawBool(percent: 30) ? nil : UInt16(draw.drawLogUniform(in: 1...20)))
                // A size limit causes some rejections, but must not lose tasks.
                case 1: .maxLength(draw.drawBool(percent: 60) ? nil : UInt32(draw.drawLogUniform(in: 20...500)))
                case 2:
                    .maxBytes(draw.drawBool(percent: 60) ? nil : UInt64(draw.drawLogUniform(in: 10_000...1_000_000)))
                case 3: .timeout(draw.drawBool(percent: 50) ? nil : 5000)
                default: .maxRetries(draw.drawBool(percent: 50) ? nil : 1)
                }
            changeQueueSetting(queue, field, at: operation.node) {}
        }
    }

    /// Adds an API token, and revokes it through the next node. Once the revocation is confirmed, no node with a permit
    /// may accept the token.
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
    private func limitTypeTemporarily(_ draw: inout SeededGenerator, at node: Int) {
        let types = [SimulatedHandler.taskType, SimulatedHandler.rareType, SimulatedWorkers.taskType]
        let type = types[Int.random(in: types.indices, using: &draw)]
        let isBreaker = draw.drawBool(percent: 50)
        let breaker = TypeSettings.Breaker(
            failures: UInt32(draw.drawLogUniform(in: 1...5)), cooldown: UInt32(draw.drawLogUniform(in: 100...5000)))
        let field: TypeField = isBreaker ? .breaker(breaker) : .concurrency(UInt32(draw.drawLogUniform(in: 1...5)))
        let end = Duration.milliseconds(Int64(draw.drawLogUniform(in: 2000...60_000)))
        guard isReachable(node) else { return }
        counters.settings += 1
        callService("a settings change", at: node) {
            await $0.settings.changeSettings(.type(type, [field]))
        } _: { [self] outcome in
            if case .applied? = outcome { counters.settingsDone += 1 }
            world.schedule(after: end) { [self] in
                revertTypeSetting(type, isBreaker ? .breaker(nil) : .concurrency(nil), at: node)
            }
        }
    }

    /// Reverts a task type's setting, and tries one node after another until the change succeeds.
    private func revertTypeSetting(_ type: String, _ field: TypeField, at node: Int) {
        let next = (node + 1) % world.nodes.count
        let retry: @Sendable () -> Void = { [self] in
            world.schedule(after: Self.retryDelay) { [self] in revertTypeSetting(type, field, at: next) }
        }
        guard isReachable(node) else { return retry() }
        callService("a settings reset", at: node) {
            await $0.settings.changeSettings(.type(type, [field]))
        } _: { outcome in
            if case .applied? = outcome { return }
            retry()
        }
    }

    /// Changes a queue setting, and reverts it `delay` after the call ends. The revert waits for the call, because a
    /// pending change could still be applied.
    private func changeQueueTemporarily(
        _ queue: String, _ field: QueueField, revertingTo old: QueueField, after delay: Duration, at node: Int
    ) {
        changeQueueSetting(queue, field, at: node) { [self] in
            world.schedule(after: delay) { [self] in revertQueueSetting(queue, old, at: node) }
        }
    }

    private func changeQueueSetting(
        _ queue: String, _ field: QueueField, at node: Int, _ completion: @escaping @Sendable () -> Void
    ) {
        guard isReachable(node) else { return }
        counters.settings += 1
        let pauseRequest = recordPauseRequest(queue, field)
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
    private func recordPauseRequest(_ queue: String, _ field: QueueField) -> @Sendable (SettingsOutcome?) -> Void {
        guard case .isPaused(let isPaused) = field else { return { _ in } }
        let pauseRequest = submissions.pauses.recordRequest(queue, isPaused: isPaused, at: world.now)
        return { [self] in submissions.pauses.recordResponse(queue, pauseRequest, $0, at: world.now) }
    }

    /// Reverts a queue's setting, and tries one node after another until the change succeeds.
    private func revertQueueSetting(_ queue: String, _ field: QueueField, at node: Int) {
        let next = (node + 1) % world.nodes.count
        guard isReachable(node) else {
            world.schedule(after: Self.retryDelay) { [self] in revertQueueSetting(queue, field, at: next) }
            return
        }
        let pauseRequest = recordPauseRequest(queue, field)
        callService("a settings reset", at: node) {
            await $0.settings.changeSettings(.queue(queue, [field]))
        } _: { [self] outcome in
            pauseRequest(outcome)
            // Verify the result, because the same view may also have applied an earlier, unconfirmed change.
            if case .applied(let settings)? = outcome, settings.queue(queue).withField(field) == settings.queue(queue) {
                return
            }
            world.schedule(after: Self.retryDelay) { [self] in revertQueueSetting(queue, field, at: next) }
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
