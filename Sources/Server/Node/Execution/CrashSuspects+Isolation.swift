import ApusTaskExecution

extension CrashSuspects {
    /// Runs an attempt, in a subprocess if it is suspected of crashing nodes.
    ///
    /// - Parameter isSuspect: Whether the task's owner has marked the task as a suspect.
    func run(_ handler: any TaskHandler, _ attempt: TaskAttempt, isSuspect: Bool) async throws -> [UInt8] {
        // Recording a task only helps if its next attempt can be isolated.
        guard let subprocessHandler = handler.subprocessHandler else { return try await handler.run(attempt) }
        let digest = WorkDigest.compute(attempt.spec)
        if isSuspect || contains(digest) {
            do {
                let result = try await subprocessHandler.run(attempt)
                remove(digest)
                return result
            } catch {
                let hasCrashed = (error as? HandlerError)?.type == HandlerError.processEnded
                if hasCrashed { add([digest]) } else if !(error is CancellationError) { remove(digest) }
                throw error
            }
        }
        let index = await recordTaskStart(digest)
        defer { recordTaskEnd(index) }
        return try await handler.run(attempt)
    }
}
