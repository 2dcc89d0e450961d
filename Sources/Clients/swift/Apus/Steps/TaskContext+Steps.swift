/// Durable steps and sleep: parts of a handler that later attempts do not repeat.
///
///     let receipt = try await context.step("charge") { try await bank.charge(order, key: context.stepKey) }
///     try await context.sleep("cooling-off period", for: .seconds(14 * 86_400))
///     try await context.step("ship") { try await warehouse.ship(order, receipt) }
///
/// Every attempt runs the handler from the beginning, so put every side effect into a step. Steps are matched by name,
/// which must be unique within the task, including nested steps. Steps may run concurrently in child tasks.
extension TaskContext {
    /// Calls `body` and saves its result. Later attempts get the saved result without a call.
    ///
    /// A step runs at least once: if the worker dies before the result is saved, it runs again. See `stepKey`.
    ///
    /// If the handler catches the step's error and goes on to another step, sleep or wait, later attempts get a copy of
    /// the error without a call. If the error ends the attempt, the retry calls `body` again.
    ///
    /// - Parameters:
    ///   - name: The name of the step, 1 to 200 characters long.
    ///   - errorTypes: The errors of `body` that the handler catches by type. Any other error is thrown as
    ///     `StepFailed`, because a later attempt could not restore it. The errors of Apus need not be listed.
    ///   - isolation: The actor on which `body` runs.
    ///   - body: The work. Its result is converted to JSON and back, so that every attempt sees the same value. The
    ///     JSON is limited to 8 MiB.
    @discardableResult
    public func step<Value: Codable & Sendable>(
        _ name: String, throwing errorTypes: any (Error & Codable).Type...,
        isolation: isolated (any Actor)? = #isolation,
        body: () async throws -> Value
    ) async throws -> Value {
        try await runStep(RunningStep(name, errorTypes: errorTypes), isolation: isolation, body)
    }

    /// Calls `body` unless an earlier attempt has completed this step. It has the same rules as a step with a result.
    public func step(
        _ name: String, throwing errorTypes: any (Error & Codable).Type...,
        isolation: isolated (any Actor)? = #isolation,
        body: () async throws -> Void
    ) async throws {
        _ = try await runStep(RunningStep(name, errorTypes: errorTypes), isolation: isolation) {
            try await body()
            return NoOutput()
        }
    }

    /// Suspends the task without occupying a slot, until `duration` after the first attempt that reached this call.
    ///
    /// The attempt ends with `Later`, and uses no retry. The next attempt replays the steps and passes this call.
    /// Steps that are running concurrently finish first.
    ///
    /// - Parameters:
    ///   - name: A name that is unique among the task's steps and sleeps.
    ///   - duration: How long to sleep.
    public func sleep(_ name: String, for duration: Duration) async throws {
        try await state.sleep(RunningStep(name), for: duration)
    }

    /// `TASK_ID/STEP_NAME` inside a step, and the task's ID outside of one.
    ///
    /// It is the same in every attempt, so other systems can use it as an idempotency key.
    public var stepKey: String { RunningStep.current.map { "\(id)/\($0.name)" } ?? id }

    private func runStep<Value: Codable & Sendable>(
        _ step: RunningStep, isolation: isolated (any Actor)?, _ body: () async throws -> Value
    ) async throws -> Value {
        if let saved = try await state.reach(step) {
            do { return try saved.decode(Value.self) } catch {
                // Retryable, because during a deploy another worker may have the code that saved it.
                throw invalidResult(
                    "the saved result of step \"\(step.name)\" does not match \(Value.self)", error, isRetryable: true)
            }
        }
        do {
            try await state.prepareToRun(step)
            let (json, copy) = try convert(try await RunningStep.$current.withValue(step, operation: body), of: step)
            try await state.complete(step, result: json)
            return copy
        } catch {
            throw await state.fail(step, with: error)
        }
    }

    /// Returns the JSON to save, and the value that a replay will return.
    private func convert<Value: Codable>(_ value: Value, of step: RunningStep) throws -> (RawJSON, Value) {
        let (json, copy): (RawJSON, Value)
        do {
            json = try RawJSON(encoding: value)
            copy = try json.decode(Value.self)
        } catch {
            throw invalidResult("step \"\(step.name)\" cannot save its result", error, isRetryable: false)
        }
        guard json.data.count <= StepLog.maxEntryBytes else {
            throw AttemptFailure(
                type: "invalid_step_result",
                message: """
                    the result of step "\(step.name)" has \(json.data.count) bytes as JSON, and the limit is \
                    \(StepLog.maxEntryBytes): store it elsewhere and return its ID
                    """, isRetryable: false)
        }
        return (json, copy)
    }

    private func invalidResult(_ problem: String, _ error: any Error, isRetryable: Bool) -> AttemptFailure {
        let reason = client.redacting(
            (error as? DecodingError)?.description(root: "result") ?? "\(error)", logger: logger)
        return AttemptFailure(type: "invalid_step_result", message: "\(problem): \(reason)", isRetryable: isRetryable)
    }
}

/// One call of `step` or `sleep`.
struct RunningStep: Sendable {
    /// The innermost step whose body is running.
    @TaskLocal static var current: RunningStep?

    let name: String
    /// The names of the steps around it, from the outermost.
    let enclosing: [String]
    let errorTypes: [any (Error & Codable).Type]
    let startedAt = ContinuousClock.now

    init(_ name: String, errorTypes: [any (Error & Codable).Type] = []) {
        (self.name, self.errorTypes) = (name, errorTypes)
        enclosing = Self.current.map { $0.enclosing + [$0.name] } ?? []
    }
}
