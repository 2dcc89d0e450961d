import Foundation

/// The course of a step: `reach`, and unless the step is replayed, `prepareToRun` and then `complete` or `fail`.
extension AttemptState {
    private static let maxNameLength = 200
    /// A longer sleep is split, because a wait and the lifetime of a file are limited to a year.
    private static let maxSleep = Duration.seconds(300 * 86_400)
    /// How much later than in the original attempt the cancellation of a replayed step may arrive.
    private static let cancellationGrace = Duration.seconds(2)
    /// How long concurrent child tasks get to catch up with each other, in one round and in total.
    private static let catchUpInterval = Duration.milliseconds(10), maxCatchUpTime = Duration.seconds(1)

    /// Returns the step's saved result or throws its saved error. Returns nil if the step must run.
    func reach(_ step: RunningStep) async throws -> RawJSON? {
        try claimName(of: step)
        try await loadAndPlace(step)
        // A cancelled step does not run, so it cannot be the fallback for a failure.
        if !Task.isCancelled { steps?.follow(with: .step) }
        if let record = steps?.log.failure(of: step.name) { try await replay(record, of: step) }
        if let result = steps?.log.result(of: step.name) {
            try steps?.claimNames(inside: step.name)
            return result
        }
        try checkAttemptContinues()
        if attempt.stopFlag.isSet, attempt.task.isRepeatable, step.enclosing.isEmpty {
            // Moving to another worker between steps is safe, while being killed inside a step would repeat it.
            await waitForRunningSteps()
            if steps?.running.isEmpty == false { throw CancellationError() }
            throw suspend(Later(.zero), isBinding: true)
        }
        steps?.running.insert(step.name)
        return nil
    }

    func prepareToRun(_ step: RunningStep) async throws {
        try Task.checkCancellation()
        guard steps?.log.hasUnsavedFailures == true else { return }
        // This step may replace one that failed, which must not run again even if the worker dies inside this one.
        try await saveSteps(subject: "the failures before step \"\(step.name)\"")
        try checkAttemptContinues()
    }

    func complete(_ step: RunningStep, result: RawJSON) async throws {
        await recordTimes(of: step)
        waits.forget(steps?.waitKeys.removeValue(forKey: step.name) ?? [])
        steps?.settle(after: nil, inside: step.name)
        steps?.log.setResult(result, of: step.name)
        try await saveSteps(subject: "the result of step \"\(step.name)\"")
        // If a timeout has expired meanwhile, it must also expire in a replay, in which the result is there at once.
        try Task.checkCancellation()
        steps?.running.remove(step.name)
    }

    /// Records a failure, and returns the error to throw.
    func fail(_ step: RunningStep, with error: any Error) async -> any Error {
        defer { steps?.running.remove(step.name) }
        await recordTimes(of: step)
        guard !isInterruption(error), let stepsStart = steps?.startedAt else { return error }
        steps?.settle(after: error, inside: step.name)
        var (record, thrown): (StepFailureRecord, any Error) = (StepFailureRecord(), CancellationError())
        let isFinal = HandlerOutcome(error, isFinal: attempt.registration.isFinal).isFinalFailure
        let (saved, copy) = SavedError.converting(error, of: step, isFinal: isFinal)
        // Libraries report a cancellation with errors of their own.
        if Task.isCancelled, copy is StepFailed {
            // A timeout may also cover earlier steps, which take no time in a replay.
            record.cancelledAfter = ((.now - stepsStart).seconds * 1000).rounded() / 1000
        } else {
            if isInChildTask { await letSiblingsReachTheirSteps() }
            (record.exception, thrown) = (saved, copy)
            let inner = steps?.log.innerNames(of: step.name) ?? []
            let previous = steps?.failures.last { $0.record.exception != nil }
            if let previous, previous.thrownAt > step.startedAt, !inner.contains(previous.name) {
                record.after = previous.name
            }
        }
        if steps?.log.result(of: step.name) != nil { record.hasResult = true }
        record.waits = steps?.waitKeys.removeValue(forKey: step.name).flatMap { $0.isEmpty ? nil : $0 }
        steps?.add(record, of: step, error: thrown)
        return thrown
    }

    private func recordTimes(of step: RunningStep) async {
        let duration = Int64(((.now - step.startedAt).seconds * 1000).rounded())
        let start = await attempt.client.cluster.unixMilliseconds - duration
        steps?.log.pendingTimes[step.name] = RawJSON(unchecked: Data("[\(start),\(duration)]".utf8))
    }

    func sleep(_ step: RunningStep, for duration: Duration) async throws {
        try claimName(of: step)
        steps?.follow(with: .sleep)
        try await loadAndPlace(step)
        let end = try await endOfSleep(step.name, duration: duration)
        guard await end > attempt.client.cluster.unixMilliseconds else { return }
        steps?.sleepEnds.append(end)
        await letSiblingsReachTheirSteps()
        // A sleep inside a step would wait for that step.
        if step.enclosing.isEmpty { await waitForRunningSteps() }
        // Of several concurrent sleeps, the one that ends first wakes the task.
        let now = await attempt.client.cluster.unixMilliseconds
        throw suspend(Later(min(.milliseconds((steps?.sleepEnds.min() ?? end) - now), Self.maxSleep)), isBinding: true)
    }

    /// Lets the steps of other child tasks finish before the task is suspended, which would interrupt them.
    private func waitForRunningSteps() async {
        while steps?.running.isEmpty == false, !Task.isCancelled {
            await Task.sleepUnlessCancelled(for: Self.catchUpInterval)
        }
    }

    /// Decides which failures the next attempt replays.
    func settleStepFailures(after error: any Error) {
        if let later = error as? Later {
            // `catch RateLimited { throw Later(.seconds(60)) }` asks for another call of the step.
            guard later.isFromLibrary || !later.tasks.isEmpty else { return steps?.settle(after: later) ?? () }
            if !later.isFromLibrary { steps?.follow(with: .step) }
            steps?.keepAllFailures()
        } else if error is CancellationError, attempt.stopFlag.isSet {
            steps?.keepAllFailures()
        } else {
            let isFinal = HandlerOutcome(error, isFinal: attempt.registration.isFinal).isFinalFailure
            steps?.settle(after: error, isFinal: isFinal || attempt.task.isLastAttempt == true)
        }
    }

    // MARK: Before a step

    private func claimName(of step: RunningStep) throws {
        let problem: String? =
            if !(1...Self.maxNameLength).contains(step.name.unicodeScalars.count) {
                "a name must have 1 to \(Self.maxNameLength) characters"
            } else if attempt.registration.takesChunks {
                "a chunk handler runs several tasks at once: use steps in an ordinary handler"
            } else if saved != nil {
                "steps and sleeps cannot be combined with save, which uses the task's checkpoint"
            } else {
                nil
            }
        if let problem {
            throw AttemptFailure(type: "invalid_step", message: "step \"\(step.name.prefix(80))\": \(problem)")
        }
        if steps == nil { steps = AttemptSteps(log: StepLog()) }
        try steps?.claim(step.name)
    }

    private func loadAndPlace(_ step: RunningStep) async throws {
        steps?.running.insert(step.name)
        defer { steps?.running.remove(step.name) }
        try await loadSteps(for: step.name)
        try steps?.place(step)
    }

    /// Keeps `catch` blocks and leftover Swift tasks from causing effects that could not be saved.
    private func checkAttemptContinues() throws {
        if attempt.abandonedFlag.isSet { throw CancellationError() }
        if let suspension { throw suspend(suspension.later, isBinding: true) }
        if hasEnded { throw CancellationError() }
    }

    /// Returns the end of a sleep in Unix milliseconds, and saves it if the sleep is new.
    private func endOfSleep(_ name: String, duration: Duration) async throws -> Int64 {
        if let saved = steps?.log.result(of: name) {
            guard let end = Int64(saved.description) else {
                throw AttemptFailure(
                    type: "invalid_step_result",
                    message: "sleep \"\(name)\": an earlier attempt saved a step under this name: rename the sleep")
            }
            return end
        }
        try checkAttemptContinues()
        steps?.running.insert(name)
        defer { steps?.running.remove(name) }
        let start = await attempt.client.cluster.unixMilliseconds
        steps?.log.pendingTimes[name] = try RawJSON(encoding: [start])
        let end = start + Int64((min(max(duration.seconds, 0), 1e12) * 1000).rounded())
        steps?.log.setResult(try RawJSON(encoding: end), of: name)
        try await saveSteps(subject: "the end of sleep \"\(name)\"")
        return end
    }

    // MARK: Failures

    /// Whether an error interrupts a step, as opposed to being its outcome.
    private func isInterruption(_ error: any Error) -> Bool {
        if attempt.abandonedFlag.isSet || hasEnded || error.wraps(Later.self) { return true }
        return suspension != nil && Task.isCancelled
            || attempt.stopFlag.isSet && error is CancellationError && !Task.isCancelled
    }

    /// Waits until no child task has reached a step for a moment.
    ///
    /// A step that starts after a failure counts as its fallback. Without this delay, the members of a fan-out that
    /// fail at once would count as fallbacks of each other, and each would need a retry of its own.
    private func letSiblingsReachTheirSteps() async {
        let limit = ContinuousClock.now + Self.maxCatchUpTime
        var count: Int?
        while count != steps?.usedNames.count, .now < limit {
            count = steps?.usedNames.count
            await Task.sleepUnlessCancelled(for: Self.catchUpInterval)
        }
    }

    /// Throws the error of an earlier attempt. Returns if the step was cancelled then, and is not cancelled now.
    private func replay(_ record: StepFailureRecord, of step: RunningStep) async throws {
        var (error, isStandIn): (any Error, Bool) = (CancellationError(), false)
        if let saved = record.exception {
            if let earlier = record.after { await waitForReplay(ofFailure: earlier) }
            (error, isStandIn) = saved.restored(for: step)
        } else {
            // Throwing at once would not do: a timeout throws its own error only when it expires.
            await Task.sleepUnlessCancelled(
                for: min(.seconds(record.cancelledAfter ?? 0) + Self.cancellationGrace, (attempt.deadline - .now) * 0.9)
            )
            guard Task.isCancelled else { return steps?.log.setFailure(nil, of: step.name) ?? () }
        }
        try steps?.claimNames(inside: step.name)
        waits.skip(record.waits ?? [])
        steps?.add(record, of: step, error: error, isStandIn: isStandIn)
        throw error
    }

    /// Keeps concurrent failures in their original order, because a task group throws the first one.
    private func waitForReplay(ofFailure name: String) async {
        // A deploy may have removed that step.
        let limit = ContinuousClock.now + Self.maxCatchUpTime
        while steps?.log.failure(of: name) != nil, steps?.failures.contains(where: { $0.name == name }) == false,
            .now < limit, !Task.isCancelled
        {
            await Task.sleepUnlessCancelled(for: Self.catchUpInterval / 10)
        }
        await Task.sleepUnlessCancelled(for: Self.catchUpInterval / 10)
    }
}
