import ApusPrimitives
import ApusTaskExecution
import ApusTaskLedger

extension SlotPool {
    /// Calls the handler on the current thread, and converts its result or error to an outcome.
    ///
    /// - Parameter isSuspect: See `Assignment.isSuspect`.
    nonisolated func runHandler(
        _ handler: any TaskHandler, _ input: TaskAttempt, _ attempt: AttemptID, isSuspect: Bool
    ) async -> AttemptOutcome {
        do {
            let result =
                if let suspects = node.platform.suspects {
                    try await suspects.run(handler, input, isSuspect: isSuspect)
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
            guard result.count > node.configuration.inlineResultBytes else { return .completed(.inline(result)) }
            if let detached = await LargeResultClient(node: node).storeLargeResult(result, of: attempt) {
                return .completed(.detached(detached))
            }
            return .failed(
                TaskFailure(
                    type: "result_not_kept",
                    message:
                        "no node has enough disk space for a result of \(result.count) bytes; see `apus status`",
                    isRetryable: true))
        } catch let suspended as AttemptSuspended {
            // The attempt keeps its slot until the cluster responds or the attempt times out.
            let resolver = DependencyResolver(node: node)
            while !Task.isCancelled {
                if let outcome = await resolver.attemptOutcome(for: suspended.suspension) { return outcome }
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
                    }))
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
