import ApusPrimitives
import ApusTaskExecution
import ApusTaskLedger

extension AttemptRunner {
    /// Calls the handler on the current thread, and converts its result or error to an outcome.
    ///
    /// - Parameter isCrashSuspect: Whether the task may have crashed a node, and should therefore run in a subprocess.
    nonisolated func runHandler(
        _ handler: any TaskHandler, input: TaskAttempt, attemptID: AttemptID, isCrashSuspect: Bool
    ) async -> AttemptOutcome {
        do {
            let result =
                if let suspects = node.platform.suspects {
                    try await suspects.runAttempt(handler: handler, attempt: input, isCrashSuspect: isCrashSuspect)
                } else {
                    try await handler.run(input)
                }
            guard result.count <= Limits.resultBytes else {
                return .failed(
                    TaskFailure(
                        type: "result_too_large",
                        message:
                            "the result is \(result.count) bytes, which exceeds the limit of \(Limits.resultBytes)",
                        isRetryable: false))
            }
            guard result.count > node.inlineResultBytes else { return .completed(.inline(result)) }
            if let detached = await node.largeResults.storeLargeResult(result, of: attemptID) {
                return .completed(.detached(detached))
            }
            return .failed(
                TaskFailure(
                    type: "result_not_kept",
                    message:
                        "no node has enough disk space for a result of \(result.count) bytes; see `apus status`",
                    isRetryable: true))
        } catch let suspended as AttemptSuspended {
            // The handler suspended the attempt to wait for other tasks, which must be looked up first. Retry that
            // lookup until it succeeds or the attempt times out. The attempt keeps its execution slot in the meantime.
            let resolver = node.dependencyResolver
            while !Task.isCancelled {
                if let outcome = await resolver.attemptOutcome(for: suspended.suspension, of: attemptID.id) {
                    return outcome
                }
                await node.scheduler.sleep(for: Limits.changeInterval)
            }
            return .stopped
        } catch let error as HandlerError {
            return .failed(
                TaskFailure(
                    type: error.type.truncatedPrefix(maxBytes: Limits.nameBytes),
                    message: error.message.truncatedPrefix(maxBytes: Limits.errorBytes),
                    isRetryable: error.isRetryable,
                    retryAfter: error.retryAfter.map { delay in
                        UInt32(clamping: min(delay.milliseconds, Int64(Limits.retryAfterMilliseconds)))
                    }, logs: error.logs.count <= Limits.attemptLogBytes ? error.logs : []))
        } catch is CancellationError {
            return .stopped
        } catch {
            return .failed(
                TaskFailure(
                    type: "handler_error", message: "\(error)".truncatedPrefix(maxBytes: Limits.errorBytes),
                    isRetryable: true))
        }
    }
}
