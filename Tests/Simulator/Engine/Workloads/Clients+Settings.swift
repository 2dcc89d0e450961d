import ApusPrimitives
import ApusService
import ApusViews

/// Settings of queues, changed by clients of any node. A client that has paused a queue, or limited it, ends that after a
/// while, and goes on asking until it is done: a task of a paused queue never ends.
extension Clients {
    func changeSettings(_ operation: Operation) {
        var draw = SeededGenerator(seed: operation.salt)
        let queue = PlannedTask.queueName(operation.queue ?? 0)
        switch operation.kind {
        case .pause:
            let end = Duration.milliseconds(Int64(draw.logUniform(200...20_000)))
            changeQueueTemporarily(
                queue, .isPaused(true), revertingTo: .isPaused(false), after: end, at: operation.node)
        case .limit where draw.chance(30): limitTypeTemporarily(&draw, at: operation.node)
        case .limit:
            let isRate = draw.chance(50)
            let field: QueueField =
                isRate
                ? .rate(UInt32(draw.logUniform(10_000...1_000_000))) : .concurrency(UInt32(draw.logUniform(1...5)))
            let end = Duration.milliseconds(Int64(draw.logUniform(2000...60_000)))
            changeQueueTemporarily(
                queue, field, revertingTo: isRate ? .rate(nil) : .concurrency(nil), after: end, at: operation.node)
        case _ where operation.salt % 4 == 0: addAndRevokeToken(operation)
        default:
            let field: QueueField =
                switch Int.random(in: 0..<5, using: &draw) {
                case 0: .weight(draw.chance(30) ? nil : UInt16(draw.logUniform(1...20)))
                // Nothing may be lost by it; clients are refused now and then.
                case 1: .maxLength(draw.chance(60) ? nil : UInt32(draw.logUniform(20...500)))
                case 2: .maxBytes(draw.chance(60) ? nil : UInt64(draw.logUniform(10_000...1_000_000)))
                case 3: .timeout(draw.chance(50) ? nil : 5000)
                default: .maxRetries(draw.chance(50) ? nil : 1)
                }
            changeQueue(queue, field, at: operation.node) {}
        }
    }

    /// Adds a token, and revokes it at the next node. Once that is answered, no node with a permit may have it.
    private func addAndRevokeToken(_ operation: Operation) {
        let (node, next) = (operation.node, (operation.node + 1) % world.nodes.count)
        let digest = (0..<Limits.tokenDigestBytes).map { UInt8(truncatingIfNeeded: operation.salt >> (2 * $0)) }
        let token = APITokenSettings(
            name: "t\(operation.salt)", digest: digest, scopes: .read, createdAt: Timestamp(milliseconds: 0))
        guard isReachable(node) else { return }
        counters.settings += 1
        call("a new token", at: node) {
            await $0.changeSettings(.addToken(token))
        } _: { [self] outcome in
            guard case .applied? = outcome, isReachable(next) else { return }
            call("a revocation", at: next) {
                await $0.changeSettings(.revokeToken(token.name))
            } _: { [self] outcome in
                guard case .applied? = outcome else { return }
                counters.settingsDone += 1
                report(.revoked(token.digest))
            }
        }
    }

    /// A limit of a type of tasks, or a circuit breaker, for a while.
    private func limitTypeTemporarily(_ draw: inout SeededGenerator, at node: Int) {
        let types = [SimulatedHandler.taskType, SimulatedHandler.rareType, SimulatedWorkers.taskType]
        let type = types[Int.random(in: types.indices, using: &draw)]
        let isBreaker = draw.chance(50)
        let breaker = TypeSettings.Breaker(
            failures: UInt32(draw.logUniform(1...5)), cooldown: UInt32(draw.logUniform(100...5000)))
        let field: TypeField = isBreaker ? .breaker(breaker) : .concurrency(UInt32(draw.logUniform(1...5)))
        let end = Duration.milliseconds(Int64(draw.logUniform(2000...60_000)))
        guard isReachable(node) else { return }
        counters.settings += 1
        call("a change of settings", at: node) {
            await $0.changeSettings(.type(type, [field]))
        } _: { [self] outcome in
            if case .applied? = outcome { counters.settingsDone += 1 }
            world.after(end) { [self] in
                revertTypeSetting(type, isBreaker ? .breaker(nil) : .concurrency(nil), at: node)
            }
        }
    }

    /// One node after the other.
    private func revertTypeSetting(_ type: String, _ field: TypeField, at node: Int) {
        let next = (node + 1) % world.nodes.count
        let retry: @Sendable () -> Void = { [self] in
            world.after(Self.retryDelay) { [self] in revertTypeSetting(type, field, at: next) }
        }
        guard isReachable(node) else { return retry() }
        call("the end of a setting", at: node) {
            await $0.changeSettings(.type(type, [field]))
        } _: { outcome in
            if case .applied? = outcome { return }
            retry()
        }
    }

    /// What is asked for may be done as long as it is not answered: it is taken back some time after that.
    private func changeQueueTemporarily(
        _ queue: String, _ field: QueueField, revertingTo old: QueueField, after delay: Duration, at node: Int
    ) {
        changeQueue(queue, field, at: node) { [self] in
            world.after(delay) { [self] in revertQueueSetting(queue, old, at: node) }
        }
    }

    private func changeQueue(
        _ queue: String, _ field: QueueField, at node: Int, _ completion: @escaping @Sendable () -> Void
    ) {
        guard isReachable(node) else { return }
        counters.settings += 1
        let pauseRequest = recordPauseRequest(queue, field)
        call("a change of settings", at: node) {
            await $0.changeSettings(.queue(queue, [field]))
        } _: { [self] outcome in
            pauseRequest(outcome)
            if case .applied? = outcome { counters.settingsDone += 1 }
            completion()
        }
    }

    /// - Returns: to be called with the answer.
    private func recordPauseRequest(_ queue: String, _ field: QueueField) -> @Sendable (SettingsOutcome?) -> Void {
        guard case .isPaused(let isPaused) = field else { return { _ in } }
        let pauseRequest = submissions.pauses.recordRequest(queue, isPaused: isPaused, at: world.now)
        return { [self] in submissions.pauses.recordResponse(queue, pauseRequest, $0, at: world.now) }
    }

    /// One node after the other.
    private func revertQueueSetting(_ queue: String, _ field: QueueField, at node: Int) {
        let next = (node + 1) % world.nodes.count
        guard isReachable(node) else {
            world.after(Self.retryDelay) { [self] in revertQueueSetting(queue, field, at: next) }
            return
        }
        let pauseRequest = recordPauseRequest(queue, field)
        call("the end of a setting", at: node) {
            await $0.changeSettings(.queue(queue, [field]))
        } _: { [self] outcome in
            pauseRequest(outcome)
            // What an earlier client was told may still be done may have come in the same view.
            if case .applied(let settings)? = outcome, settings.queue(queue).withField(field) == settings.queue(queue) {
                return
            }
            world.after(Self.retryDelay) { [self] in revertQueueSetting(queue, field, at: next) }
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
