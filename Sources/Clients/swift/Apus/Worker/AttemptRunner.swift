package import Foundation
package import Logging

/// Runs leased tasks. Workers, embedded nodes and test clusters all use it, so that handlers behave alike in each.
package struct AttemptRunner: Sendable {
    /// A task whose payload and checkpoint have been decoded.
    private struct Invocation: Sendable {
        let parameters: any TaskParameters
        let registration: Handlers.Registration
        let checkpoint: Checkpoint
        /// Whether the result's dates must be RFC 3339 strings.
        let hasTextDates: Bool
    }

    private let handlers: Handlers
    private let logger: Logger
    package var client: Client
    /// Nil runs handlers on the executor of the caller.
    package let executor: HandlerExecutor?
    /// Set when the worker or node is shutting down.
    package let stopFlag = AtomicFlag()
    private let capturesLogs: Bool
    /// Returns whether a cancelled attempt was cancelled for its timeout. It is needed only to capture logs.
    package var hasTimedOut: (@Sendable () -> Bool)?

    package init(
        handlers: Handlers, client: Client, logger: Logger, executor: HandlerExecutor? = nil, capturesLogs: Bool = false
    ) {
        self.capturesLogs = capturesLogs
        (self.handlers, self.client, self.logger, self.executor) = (handlers, client, logger, executor)
    }

    /// Runs a task's handler and returns its outcome.
    func run(_ leased: GrantedLease) async -> HandlerOutcome {
        await run(leased, Result { try invocation(of: leased.task) }, batchPosition: nil)
    }

    /// Runs the tasks in a lease response, as a worker would.
    ///
    /// - Parameters:
    ///   - response: A response body of `POST /api/leases`.
    ///   - isLastBatch: True if no more tasks will follow, so a handler that takes tasks in chunks must not wait for a
    ///     full chunk.
    /// - Returns: The encoded outcome of each lease, as a worker would report it.
    package func runTasks(in response: Data, isLastBatch: Bool = false) async throws -> [Data] {
        let response = try LeaseResponseBody(response)
        let invocations = response.leases.map { leased in Result { try invocation(of: leased.task) } }
        let count = invocations.count { if case .success = $0 { true } else { false } }
        let outcomes = await withTaskGroup { group in
            for (index, leased) in response.leases.enumerated() {
                group.addTask(executorPreference: executor) {
                    let outcome = await run(
                        leased, invocations[index], batchPosition: isLastBatch ? (index, count) : nil)
                    return (index: index, json: outcome.encodedJSON(lease: leased.lease))
                }
            }
            return await group.reduce(into: invocations.map { _ in Data() }) { $0[$1.index] = $1.json }
        }
        return outcomes + response.unreadable.map { $0.outcome.encodedJSON(lease: $0.lease) }
    }

    private func run(
        _ leased: GrantedLease, _ invocation: Result<Invocation, any Error>, batchPosition: (place: Int, count: Int)?
    ) async -> HandlerOutcome {
        let task = leased.task
        let logs = capturesLogs ? LogBuffer() : nil
        let outcome = await LibraryMetrics.measureAttempt(ofType: task.taskType) {
            await TracePropagation.withHandlerSpan(for: task) {
                do {
                    let invocation = try invocation.get()
                    let output = try await ClusterRequest.$callerLease.withValue(leased.lease) {
                        try await call(
                            invocation,
                            context: context(of: leased, invocation, batchPosition: batchPosition, logs: logs))
                    }
                    return try .completion(with: output, hasTextDates: invocation.hasTextDates) {
                        try client.encoded($0, forType: task.taskType).data
                    }
                } catch is CancellationError where Task.isCancelled || stopFlag.isSet {
                    return .interruption(of: leased)
                } catch {
                    return HandlerOutcome(error, isFinal: handlers.registrations[task.taskType]?.isFinal)
                }
            }
        }
        return logs.map { attaching($0, to: outcome, of: task) } ?? outcome
    }

    /// Adds the log lines to the outcome of an attempt that has failed or timed out.
    private func attaching(_ logs: LogBuffer, to outcome: HandlerOutcome, of task: ReceivedTask) -> HandlerOutcome {
        switch outcome {
        case .failed(let type, let message, let isRetryable, let delay, _):
            return .failed(
                type: type, message: message, isRetryable: isRetryable, after: delay, logs: encoded(logs, of: task))
        case .released, .releasedAfterStart:
            guard hasTimedOut?() == true, let lines = encoded(logs, of: task) else { return outcome }
            return .failed(
                type: "timeout", message: "the attempt timed out", isRetryable: true, after: nil, logs: lines)
        case .completed, .suspended: return outcome
        }
    }

    /// Returns nil if there are no lines or the codec fails, because the attempt's own error must still be reported.
    private func encoded(_ logs: LogBuffer, of task: ReceivedTask) -> RawJSON? {
        guard let json = logs.json else { return nil }
        let reason: String
        do {
            let lines = try client.encoded(json, forType: task.taskType)
            if lines.data.count <= LogBuffer.maxEncodedBytes { return lines }
            reason = "the codec's output is too large"
        } catch {
            reason = "\(error)"
        }
        logger(for: task).warning("cannot report the attempt's log lines", metadata: ["reason": "\(reason)"])
        return nil
    }

    private func call(_ invocation: Invocation, context: TaskContext) async throws -> any Codable & Sendable {
        let handler = handlers.handlerWithMiddleware(for: invocation.registration)
        return try await context.state.run { try await handler(invocation.parameters, context) }
    }

    private func invocation(of task: ReceivedTask) throws -> Invocation {
        guard let registration = handlers.registrations[task.taskType] else {
            throw PermanentError("no handler is registered for task type \"\(task.taskType)\"")
        }
        let payload = try client.decoded(task.payload ?? .null, subject: "payload")
        let checkpoint = try Checkpoint(task.checkpoint.map { try client.decoded($0, subject: "checkpoint") })
        let textDateFlag = AtomicFlag()
        do {
            return Invocation(
                parameters: try registration.decode(payload, textDateFlag), registration: registration,
                checkpoint: checkpoint,
                hasTextDates: textDateFlag.isSet || registration.hasTextDates)
        } catch let error as DecodingError {
            let reason = client.redacting(error.description(root: "payload"), logger: logger(for: task))
            // It is retried, because a newer worker may be able to decode it.
            throw AttemptFailure(
                type: "invalid_payload",
                message: "cannot decode the payload of task type \"\(task.taskType)\": \(reason)",
                isRetryable: !registration.isFinal(error))
        }
    }

    private func logger(for task: ReceivedTask) -> Logger {
        var logger = logger
        logger[metadataKey: "task"] = "\(task.id)"
        logger[metadataKey: "type"] = "\(task.taskType)"
        logger[metadataKey: "attempt"] = "\(task.attempt)"
        return logger
    }

    private func context(
        of leased: GrantedLease, _ invocation: Invocation, batchPosition: (place: Int, count: Int)?, logs: LogBuffer?
    )
        -> TaskContext
    {
        let task = leased.task
        var logger = logger(for: task)
        if let logs { logger.captureBuffers = [logs] }
        let attempt = Attempt(
            leased: leased, registration: invocation.registration, deadline: .now + .seconds(task.timeout),
            client: client,
            logger: logger, executor: executor, stopFlag: stopFlag)
        return TaskContext(
            id: task.id, taskType: task.taskType, queue: task.queue, attempt: task.attempt, token: task.token,
            deadline: attempt.deadline, metadata: task.metadata,
            parents: task.parents.map { Parent($0, client: client) },
            logger: attempt.logger, client: client, checkpoint: invocation.checkpoint.saved,
            hasPagedParents: task.hasPagedParents,
            progressReporter: ProgressReporter(leased.lease, at: client.cluster), batchPosition: batchPosition,
            stopFlag: stopFlag,
            state: AttemptState(attempt, checkpoint: invocation.checkpoint))
    }
}

extension Client {
    /// Returns the text to report to nodes for an error message that may quote a value.
    func redacting(_ reason: String, logger: Logger) -> String {
        guard codec != nil else { return reason }
        logger.warning("a value does not match its type", metadata: ["reason": "\(reason)"])
        return "see the worker's log, because a codec hides values from nodes"
    }
}
