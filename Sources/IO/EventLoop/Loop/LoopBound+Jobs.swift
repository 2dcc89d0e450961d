extension LoopBound {
    /// Calls `job` with the value on the loop, after all previously submitted jobs. Thread-safe.
    @inlinable public func execute(_ job: @escaping @Sendable (Value) -> Void) {
        scheduler.execute { job(self.value) }
    }

    /// Like `execute(_:)`, but waits for the job and returns its result.
    public func run<Output: Sendable>(_ job: @escaping @Sendable (Value) -> Output) async -> Output {
        await withCheckedContinuation { continuation in execute { continuation.resume(returning: job($0)) } }
    }
}
