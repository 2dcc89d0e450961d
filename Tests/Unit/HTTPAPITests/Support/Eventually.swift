import Testing

/// Polls `condition` until it returns a value. Records an issue and throws after `timeout`.
func eventually<Value: Sendable>(
    within timeout: Duration = .seconds(60), sourceLocation: SourceLocation = #_sourceLocation,
    _ condition: @Sendable () async throws -> Value?
) async throws -> Value {
    let clock = ContinuousClock()
    let deadline = clock.now + timeout
    while clock.now < deadline {
        if let value = try await condition() { return value }
        try await Task.sleep(for: .milliseconds(2))
    }
    Issue.record("timed out after \(timeout)", sourceLocation: sourceLocation)
    throw WaitTimeoutError()
}

struct WaitTimeoutError: Error {}
