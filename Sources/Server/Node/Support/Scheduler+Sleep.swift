import ApusEventLoop

extension Scheduler {
    /// Sleeps on this scheduler's clock, which may be simulated. Cancellation does not end the sleep early.
    func sleep(for duration: Duration) async {
        // The continuation is unchecked because a node that stops never resumes it.
        await withUnsafeContinuation { continuation in
            execute { _ = self.schedule(after: duration) { continuation.resume() } }
        }
    }
}
