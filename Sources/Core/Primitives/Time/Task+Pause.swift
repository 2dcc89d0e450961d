extension Task where Success == Never, Failure == Never {
    /// Sleeps for `duration`, or until the current task is cancelled.
    ///
    /// - Returns: False if the task was cancelled.
    @discardableResult
    public static func sleepUntilElapsedOrCancelled(for duration: Duration) async -> Bool {
        do {
            try await sleep(for: duration)
            return true
        } catch {
            return false
        }
    }
}
