import ApusEventLoop
import ApusPrimitives

/// Runs `body` with a started event loop, and shuts the loop down afterwards even if `body` throws.
func withLoop(_ body: (EventLoop) async throws -> Void) async throws {
    let loop = try EventLoop(name: "test")
    loop.start()
    let result: Result<Void, any Error>
    do { result = .success(try await body(loop)) } catch { result = .failure(error) }
    await loop.shutdown()
    return try result.get()
}

extension EventLoop {
    /// Runs `body` on the loop and returns its result.
    func run<Value: Sendable>(_ body: @escaping @Sendable () throws -> Value) async throws -> Value {
        try await withCheckedThrowingContinuation { continuation in
            execute { continuation.resume(with: Result { try body() }) }
        }
    }

    /// Runs `body` at the end of a turn, so that the first job that it submits runs before any timer. After an ordinary
    /// job that has used up the time slice for jobs, due timers run first.
    func executeAtEndOfTurn(_ body: @escaping @Sendable () -> Void) {
        execute { self.execute(in: .write, body) }
    }
}

let loopback = Address(host: "127.0.0.1", port: 0)
