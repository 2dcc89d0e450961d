import Foundation
import Logging

/// The constant facts about a running attempt.
struct Attempt: Sendable {
    let leased: GrantedLease
    let registration: Handlers.Registration
    let deadline: ContinuousClock.Instant
    let client: Client
    let logger: Logger
    let executor: HandlerExecutor?
    /// Set when the worker or node is shutting down.
    let stopFlag: AtomicFlag
    /// Set when the attempt's result is no longer needed. In contrast, the Swift task of a step is also cancelled by
    /// the handler's own timeouts and task groups.
    let abandonedFlag = AtomicFlag()

    var task: ReceivedTask { leased.task }
}

/// What changes while a handler runs: its checkpoint, its waits and its steps. Child tasks of the handler share it.
///
/// A wait or a sleep ends the attempt by throwing `Later`. Once a task uses steps, that is *binding*: no step starts
/// afterward, and the task is suspended even if the handler catches the error.
actor AttemptState {
    let attempt: Attempt
    var waits: WaitCounter
    /// Nil until the attempt reaches a step or sleep, unless its checkpoint has steps.
    var steps: AttemptSteps?
    /// The latest value of `save`, or else the one that the attempt started with.
    private(set) var saved: RawJSON?
    private(set) var suspension: (later: Later, isBinding: Bool)?
    /// The handler has returned, although Swift tasks that it started may still be running.
    private(set) var hasEnded = false
    /// The last entry of `awaited` for each wait key that has an outcome.
    private var resolved: [String: Parent.Summary] = [:]
    private let hasStoredWaitCounts: Bool
    /// The Swift task that runs the handler.
    private var rootTask: Int?
    /// The latest request for the checkpoint. Each waits for the one before it.
    private var lastRequest: Task<Void, Never>?
    /// Numbers the checkpoints, because a request that has timed out can still arrive after a later one.
    private var checkpointCount = 0

    init(_ attempt: Attempt, checkpoint: Checkpoint) {
        var unresolved: [String] = []
        for entry in attempt.task.awaited {
            let key = entry.signal.map(WaitCounter.key(signal:)) ?? WaitCounter.key(task: entry.id)
            if entry.status == nil { unresolved.append(key) } else { resolved[key] = entry }
        }
        self.attempt = attempt
        waits = WaitCounter(unresolved: unresolved, stored: checkpoint.waitCounts)
        (saved, hasStoredWaitCounts) = (checkpoint.saved, !checkpoint.waitCounts.isEmpty)
        steps = checkpoint.steps.map { AttemptSteps(log: $0) }
    }

    /// Whether the caller is a child task of the handler, and so probably runs concurrently with others.
    var isInChildTask: Bool { withUnsafeCurrentTask { $0?.hashValue } != rootTask }

    // MARK: The start and the end

    /// Calls the handler. If the task is to be suspended, it throws a `SuspensionBody`.
    nonisolated func run<Output>(_ handler: () async throws -> Output) async throws -> Output {
        await begin()
        let result = await withTaskCancellationHandler { () -> Result<Output, any Error> in
            // In a test cluster, a task can run inside a step of another task that waits for its result.
            do { return .success(try await RunningStep.$current.withValue(nil, operation: handler)) } catch {
                return .failure(error)
            }
        } onCancel: {
            attempt.abandonedFlag.set()
        }
        if case .failure(let error) = result { try await end(with: error) } else { try await end(with: nil) }
        return try result.get()
    }

    private func begin() async {
        rootTask = withUnsafeCurrentTask { $0?.hashValue }
        // A replayed step must not wait for a download, during which a timeout of the handler could expire.
        try? await loadSteps(for: "")  // Dropped: the first step tries again, and reports the error.
    }

    private func end(with error: (any Error)?) async throws {
        hasEnded = true
        let later = error as? Later ?? bindingSuspension(hiddenBy: error)
        if steps != nil, !attempt.abandonedFlag.isSet, let cause = later ?? error {
            settleStepFailures(after: cause)
            if later == nil { await saveStepFailuresAtEnd() }
        }
        guard let later else { return }
        throw SuspensionBody(later, checkpoint: try await checkpoint(forSuspension: later))
    }

    /// The suspension that the handler has swallowed, wrapped, or turned into the cancellation of a child task.
    private func bindingSuspension(hiddenBy error: (any Error)?) -> Later? {
        guard let suspension, suspension.isBinding, !attempt.abandonedFlag.isSet else { return nil }
        guard let error else { return suspension.later }
        return error is CancellationError || error.wraps(Later.self) ? suspension.later : nil
    }

    private func checkpoint(forSuspension later: Later) async throws -> RawJSON? {
        if steps != nil {
            return try await stepsCheckpoint(forSuspensionOf: later.delay, waitCounts: later.waitCounts)
        }
        guard hasStoredWaitCounts || !waits.countsToStore(with: later.waitCounts).isEmpty else { return nil }
        return try storedForm(of: saved ?? .null, waitCounts: later.waitCounts)
    }

    // MARK: Waiting

    /// Returns the outcome of a signal or task, or nil if this call has timed out. Otherwise it throws `later`.
    func wait(for key: String, or later: Later) throws -> Parent.Summary? {
        steps?.follow(with: .step)
        if let outcome = resolved[key] { return outcome }
        // Without steps, even a call without a limit can be a replay: after `Later(isAny: true)`, handlers call `wait`
        // to see which signal has arrived.
        if later.delay != nil || steps == nil, waits.replay(key) {
            if let step = RunningStep.current?.name { steps?.waitKeys[step, default: []].append(key) }
            return nil
        }
        var later = later
        if later.delay != nil {
            later.waitCounts = waits.countsAfterSuspending(on: key)
        } else if steps?.log.hasExpiringFiles == true {
            // The task wakes up in time to renew the files of its steps, and then waits again.
            later = Later(StepFiles.lifetime, signals: later.signals, tasks: later.tasks)
        }
        throw suspend(later, isBinding: steps != nil)
    }

    func suspend(_ later: Later, isBinding: Bool) -> Later {
        var later = later
        later.isFromLibrary = true
        suspension = (later, isBinding || suspension?.isBinding == true)
        return later
    }

    // MARK: Saving

    func save(_ value: RawJSON) async throws {
        guard steps == nil else {
            throw AttemptFailure(
                type: "invalid_step",
                message:
                    "save cannot be combined with steps or sleeps, which use the task's checkpoint: return the value from a step instead"
            )
        }
        try await store(storedForm(of: value, waitCounts: [:]))
        saved = value == .null ? nil : value
    }

    /// Adds the wait counts, and applies the codec.
    func storedForm(of value: RawJSON, waitCounts changes: [String: Int]) throws -> RawJSON {
        let checkpoint = try Checkpoint.attaching(waitCounts: waits.countsToStore(with: changes), to: value)
        return try attempt.client.encoded(checkpoint.data, forType: attempt.task.taskType)
    }

    func store(_ checkpoint: RawJSON) async throws {
        let body = try RawJSON.object([("checkpoint", checkpoint)])
        checkpointCount += 1
        _ = try await attempt.send(
            ClusterRequest(
                "POST", "/api/leases/\(attempt.leased.lease)/progress", body.data,
                headers: ["Apus-Sequence": "\(checkpointCount)"]))
    }

    /// Runs requests after all earlier ones, and does not let the caller's cancellation interrupt them: a task group
    /// cancels its members when one fails, but the retry must not repeat a step that had already finished.
    func inOrder<Value: Sendable>(_ requests: @escaping @Sendable (isolated AttemptState) async throws -> Value)
        async throws -> Value
    {
        let task = Task(executorPreference: attempt.executor) { @Sendable [previous = lastRequest] in
            await previous?.value
            if self.attempt.abandonedFlag.isSet { throw CancellationError() }
            return try await requests(self)
        }
        lastRequest = Task(executorPreference: attempt.executor) { @Sendable in _ = await task.result }
        return try await task.value
    }
}

extension Attempt {
    /// Sends a request that needs the attempt's lease. Throws `CancellationError` if that is no longer valid.
    func send(_ request: ClusterRequest) async throws -> Data {
        do {
            return try await client.send(request)
        } catch let error as Refused where error.status == 410 {
            abandonedFlag.set()
            throw CancellationError()
        }
    }
}
