extension Task where Success == Never, Failure == Never {
    /// Waits for so long, or until the Swift task is cancelled.
    ///
    /// - Returns: false: it is cancelled.
    @discardableResult
    public static func pause(for duration: Duration) async -> Bool {
        do {
            try await sleep(for: duration)
            return true
        } catch {
            return false
        }
    }
}
