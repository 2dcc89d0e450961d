import ApusTaskExecution

extension CrashSuspects {
    /// Runs an attempt. The attempt runs in a subprocess if its task is suspected of crashing nodes and the handler
    /// supports subprocesses.
    ///
    /// - Parameter isCrashSuspect: Whether the node that owns the task has marked it as a suspect.
    func runAttempt(handler: any TaskHandler, attempt: TaskAttempt, isCrashSuspect: Bool) async throws -> [UInt8] {
        // Skip crash tracking if the handler cannot run in a subprocess, because a suspect could not be isolated
        // anyway.
        guard let subprocessHandler = handler.subprocessHandler else { return try await handler.run(attempt) }
        let digest = WorkDigest.compute(attempt.spec)
        if isCrashSuspect || isSuspect(taskDigest: digest) {
            do {
                let result = try await subprocessHandler.run(attempt)
                clearSuspect(taskDigest: digest)
                return result
            } catch {
                let hasCrashed = (error as? HandlerError)?.type == HandlerError.processEnded
                if hasCrashed {
                    addSuspects(taskDigests: [digest])
                } else if !(error is CancellationError) {
                    clearSuspect(taskDigest: digest)
                }
                throw error
            }
        }
        let index = await recordTaskStart(digest: digest)
        defer { recordTaskEnd(wordIndex: index) }
        return try await handler.run(attempt)
    }
}
