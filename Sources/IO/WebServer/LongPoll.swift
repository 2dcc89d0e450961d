/// Runs `operation`, and cancels it when the client disconnects or the server shuts down. After cancellation, the
/// operation should promptly return its current result.
///
/// - Parameter executor: Where the operation runs. Nil means the global thread pool.
public func runUntilClientDisconnects<Value: Sendable>(
    _ client: ClientPresence, on executor: (any TaskExecutor)? = nil, _ operation: @escaping @Sendable () async -> Value
) async -> Value {
    let task = Task(executorPreference: executor) { await operation() }
    client.onDisconnect { task.cancel() }
    defer { client.onDisconnect(nil) }
    return await withTaskCancellationHandler {
        await task.value
    } onCancel: {
        task.cancel()
    }
}
