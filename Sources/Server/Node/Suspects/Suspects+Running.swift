import ApusTaskExecution

extension Suspects {
    /// Runs an attempt; in a process of its own, if this one might end with it.
    ///
    /// - Parameter isSuspect: its owner says so.
    func run(_ handler: any TaskHandler, _ attempt: TaskAttempt, isSuspect: Bool) async throws -> [UInt8] {
        // Recording a task only helps if its next attempt can be isolated.
        guard let outside = handler.outside else { return try await handler.run(attempt) }
        let digest = WorkDigest.of(attempt.spec)
        if isSuspect || contains(digest) {
            do {
                let result = try await outside.run(attempt)
                acquit(digest)
                return result
            } catch {
                let hasEnded = (error as? HandlerError)?.type == HandlerError.processEnded
                if hasEnded { add([digest]) } else if !(error is CancellationError) { acquit(digest) }
                throw error
            }
        }
        let place = await begin(digest)
        defer { end(place) }
        return try await handler.run(attempt)
    }
}
